//! Replaces the state of virtual objects and workflows. [`entries`] has the routes for parts of a state.

mod entries;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use abide_access::{Action, Sender};
use abide_partition_client::ObjectId;
use abide_partition_client::api::StateChange;
use axum::Extension;
use axum::extract::{Path, State};
use axum::routing::post;
use bytes::Bytes;
use http::StatusCode;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use utoipa::openapi::{ArrayBuilder, ObjectBuilder, Type};
use utoipa::{OpenApi, ToSchema};

pub(crate) use self::entries::is_value;
use self::entries::keyed_kind;
use super::table::RouteTable;
use crate::authorize::allow_object;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Json;

#[derive(OpenApi)]
#[openapi(paths(change, entries::page, entries::value, entries::set, entries::remove))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/services/{service}/state", Policy::Operate(Subject::State), post(change))
        .merge(entries::router())
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ModifyServiceStateRequest)]
struct ChangeBody {
    object_key: String,
    /// The whole new state of the key. Entries that are absent here are removed.
    #[schema(schema_with = state_schema)]
    new_state: BTreeMap<String, Value>,
    /// Apply the change only if the current state has this version.
    version: Option<String>,
    /// The scope of the object or workflow. Without it, the request means the one outside all scopes.
    scope: Option<String>,
}

fn state_schema() -> ObjectBuilder {
    let byte = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(0)).maximum(Some(255));
    ObjectBuilder::new()
        .description(Some("The whole new state: a value, as an array of bytes, for each key."))
        .additional_properties(Some(ArrayBuilder::new().items(byte)))
}

/// A value, written as an array of bytes or as a string.
struct Value(Bytes);

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("byte array")
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        Ok(Value(Bytes::copy_from_slice(bytes)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Value, A::Error> {
        let mut value = Vec::new();
        while let Some(byte) = bytes.next_element::<u8>()? {
            value.push(byte);
        }
        Ok(Value(value.into()))
    }
}

/// Replace the state of a key
#[utoipa::path(
    post, path = "/services/{service}/state", operation_id = "modify_service_state", tag = "service",
    params(("service" = String, Path, description = "Name of the service.", example = "Greeter")),
    request_body = ChangeBody,
    responses(
        (
            status = 202,
            description = "Accepted. The change is applied in order with the exclusive invocations of the key.",
        ),
        BadRequest, NotFound, InvalidJson, ServerError,
    ),
)]
async fn change(
    State(context): State<Arc<Context>>,
    Path(service): Path<String>,
    Extension(sender): Extension<Sender>,
    Json(body): Json<ChangeBody>,
) -> Result<StatusCode, AdminError> {
    // The state of a longer key can still be cleared.
    for key in body.new_state.keys().flat_map(|name| [name, &body.object_key]) {
        abide_types::call_limits::check_key(key).map_err(|error| AdminError::Body(error.to_string()))?;
    }
    let object = ObjectId { scope: body.scope, service, key: body.object_key };
    let object = allow_object(&context, &sender, Action::Operate, object)?;
    let service_kind = keyed_kind(&context, &object, body.new_state.is_empty())?;
    let entries = body.new_state.into_iter();
    context
        .engine
        .change_state(StateChange {
            object,
            service_kind,
            entries: entries.map(|(key, Value(value))| (key, value)).collect(),
            version: body.version,
        })
        .await?;
    Ok(StatusCode::ACCEPTED)
}
