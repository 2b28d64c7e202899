//! The values of parameters that handlers parse themselves, because clients expect particular errors.

use abide_admin_types::batches::BatchOperation;
use abide_partition_client::api::InvocationStatus;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

macro_rules! names {
    ($($name:ident = $values:expr $(, default $default:literal)?;)*) => {
        $(pub(crate) struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                let text = ObjectBuilder::new().schema_type(Type::String);
                text.enum_values(Some($values))$(.default(Some($default.into())))?.into()
            }
        }

        impl ToSchema for $name {})*
    };
}

names! {
    BatchOperationName = BatchOperation::ALL.map(BatchOperation::name);
    PlannedOperationName = BatchOperation::ALL.into_iter().filter(|operation| operation.has_plan()).map(BatchOperation::name);
    DeleteModeName = ["Cancel", "Kill", "Purge", "cancel", "kill", "purge"], default "Cancel";
    PayloadName = ["input", "output"];
    SerdesDirection = ["decode", "encode"];
    StatusName = InvocationStatus::ALL.map(InvocationStatus::name);
}
