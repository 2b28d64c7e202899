//! Sets, shows and removes the handler that is told of incidents. [`crate::notices`] calls it.

use std::sync::Arc;

use abide_admin_types::incidents::{IncidentHandlerResponse, IncidentTarget};
use abide_metadata::{IncidentHandler, keys};
use abide_partition_client::schedules::{Run, RunError, ScheduleDefinition, handler_of};
use abide_types::call_limits;
use axum::extract::State;
use axum::routing::get;
use utoipa::OpenApi;

use super::table::RouteTable;
use crate::context::Context;
use crate::engine::StoreError;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, InvalidJson, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Json;

/// The type of the handler's input.
pub(crate) const CONTENT_TYPE: &str = "application/json";

#[derive(OpenApi)]
#[openapi(paths(show, set, remove))]
pub(super) struct Api;

/// The handler learns the failures of all services and tenants, so only an unlimited grant can choose it.
pub(crate) fn router() -> RouteTable {
    let methods = get(show).put(set).delete(remove);
    RouteTable::default().route("/api/v1/incidents/handler", Policy::Operate(Subject::Cluster), methods)
}

/// Show the incident handler
#[utoipa::path(
    get, path = "/api/v1/incidents/handler", operation_id = "get_incident_handler", tag = "invocation",
    responses((status = 200, description = "The handler.", body = IncidentHandlerResponse), ServerError),
)]
async fn show(State(context): State<Arc<Context>>) -> Result<Json<IncidentHandlerResponse>, AdminError> {
    let (_, document) = context.engine.read_document(keys::INCIDENT_HANDLER).await?;
    Ok(body(decode(&document)?))
}

/// Set the incident handler
///
/// Abide calls it with the incidents that open. A new handler is first told of those that are open already.
#[utoipa::path(
    put, path = "/api/v1/incidents/handler", operation_id = "set_incident_handler", tag = "invocation",
    request_body = IncidentTarget,
    responses(
        (status = 200, description = "The handler.", body = IncidentHandlerResponse),
        BadRequest, InvalidJson, ServerError,
    ),
)]
async fn set(
    State(context): State<Arc<Context>>,
    Json(IncidentTarget { service, key, handler }): Json<IncidentTarget>,
) -> Result<Json<IncidentHandlerResponse>, AdminError> {
    let new = IncidentHandler { service, key, handler, ..IncidentHandler::default() };
    check(&context, &new).await?;
    let changed = context.change_document(keys::INCIDENT_HANDLER, |stored| {
        // A damaged document is replaced.
        let same = decode(&stored.value).ok().flatten().filter(|old| old.target() == new.target());
        let document = same.is_none().then(|| IncidentHandler::to_json(Some(&new)));
        Ok((document, same.unwrap_or_else(|| new.clone())))
    });
    Ok(body(Some(changed.await?)))
}

/// Remove the incident handler
#[utoipa::path(
    delete, path = "/api/v1/incidents/handler", operation_id = "remove_incident_handler", tag = "invocation",
    responses((status = 200, description = "No handler is set.", body = IncidentHandlerResponse), ServerError),
)]
async fn remove(State(context): State<Arc<Context>>) -> Result<Json<IncidentHandlerResponse>, AdminError> {
    context.change_document(keys::INCIDENT_HANDLER, |_| Ok((Some(IncidentHandler::to_json(None)), ()))).await?;
    Ok(body(None))
}

pub(crate) fn decode(document: &[u8]) -> Result<Option<IncidentHandler>, StoreError> {
    let damaged = |error| StoreError::Broken(format!("cannot read the incident handler: {error}; set it again"));
    IncidentHandler::from_json(document).map_err(damaged)
}

/// The invocation for the pending call. Like a run of a schedule, a call of a workflow gets a key of its own.
pub(crate) fn run_of(context: &Context, stored: &IncidentHandler) -> Result<Run, RunError> {
    let unique = stored.pending.as_ref().map_or("", |pending| &pending.unique);
    Run::new(&context.schema(), context.engine.service_keys(), "incidents", &definition_of(stored), unique)
}

/// Fails unless the handler is registered, and takes JSON.
async fn check(context: &Context, new: &IncidentHandler) -> Result<(), AdminError> {
    let invalid = |field, reason: String| AdminError::Field { field, reason };
    if let Some(key) = &new.key {
        call_limits::check_key(key).map_err(|error| invalid("key", error.to_string()))?;
    }
    let schema = context.stored_schema().await?;
    let handler = handler_of(&schema, &definition_of(new)).map_err(|error| invalid("handler", error.to_string()))?;
    let checked = handler.input.check(Some(CONTENT_TYPE), br#"{"incidents":[]}"#);
    checked.map_err(|error| invalid("handler", format!("it must take JSON as its input: {error}")))
}

fn definition_of(stored: &IncidentHandler) -> ScheduleDefinition {
    let IncidentHandler { service, key, handler, .. } = stored;
    ScheduleDefinition { service: service.clone(), key: key.clone(), handler: handler.clone(), ..Default::default() }
}

fn body(stored: Option<IncidentHandler>) -> Json<IncidentHandlerResponse> {
    let response = stored.map(|IncidentHandler { service, key, handler, problem, .. }| IncidentHandlerResponse {
        target: Some(IncidentTarget { service, key, handler }),
        problem,
    });
    Json(response.unwrap_or_default())
}
