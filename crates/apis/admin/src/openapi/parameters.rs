//! The values of parameters that handlers parse themselves, because clients expect particular errors.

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
    BatchOperation = [
        "cancel", "kill", "pause", "resume", "purge", "purge-journal", "restart-as-new", "repair", "dismiss",
        "resume-checked", "kill-as-failure", "answer",
    ];
    PlannedOperation = [
        "cancel", "kill", "pause", "resume", "purge", "restart-as-new", "repair", "dismiss", "resume-checked",
        "kill-as-failure",
    ];
    DeleteModeName = ["Cancel", "Kill", "Purge", "cancel", "kill", "purge"], default "Cancel";
    PayloadName = ["input", "output"];
    SerdesDirection = ["decode", "encode"];
    StatusName = InvocationStatus::ALL.map(InvocationStatus::name);
}
