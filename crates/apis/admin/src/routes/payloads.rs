//! Payloads as bytes, for downloads and for values that are too large or binary for JSON.

use std::sync::Arc;

use abide_access::{Action, Sender};
use abide_admin_types::state::{StateEntry, StateSummary};
use abide_partition_client::ObjectId;
use abide_partition_client::rows::JournalPayload;
use axum::Extension;
use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use http::header;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi};

use super::invocations::parse_id;
use super::table::RouteTable;
use crate::authorize::allow_object;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::parameters::PayloadName;
use crate::openapi::responses::{BadRequest, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Query;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ScopeQuery {
    /// The scope of the object or workflow. Without it, the request means the one outside all scopes.
    pub(super) scope: Option<String>,
}

#[derive(OpenApi)]
#[openapi(paths(journal_payload, state))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route(
            "/api/v1/invocations/{invocation_id}/journal/{index}/{payload}",
            Policy::Operate(Subject::Invocation),
            get(journal_payload),
        )
        .route("/api/v1/state/{service}/{key}", Policy::Operate(Subject::State), get(state))
}

/// Download a payload of a journal entry
///
/// The input is what the entry passes on, such as the argument of a call. The output is the result. For a command, it
/// comes from the notification that completes it.
#[utoipa::path(
    get, path = "/api/v1/invocations/{invocation_id}/journal/{index}/{payload}",
    operation_id = "get_journal_payload", tag = "payload",
    params(
        ("invocation_id" = String, Path),
        ("index" = u32, Path, description = "Index in the journal."),
        ("payload" = inline(PayloadName), Path),
    ),
    responses(
        (
            status = 200,
            description = "The bytes. `content-disposition` and `x-content-type-options` keep browsers from \
                interpreting them.",
            content(("application/octet-stream")),
        ),
        BadRequest, NotFound, ServerError,
    ),
)]
async fn journal_payload(
    State(context): State<Arc<Context>>,
    Path((id, index, payload)): Path<(String, u32, String)>,
) -> Result<Response, AdminError> {
    let id = parse_id(&id)?;
    let which = match payload.as_str() {
        "input" => JournalPayload::Input,
        "output" => JournalPayload::Output,
        _ => return Err(AdminError::PayloadNotFound(payload)),
    };
    let read = || context.engine.journal_payload(id, index, which);
    let found = context.value_reads.download(read).await?;
    let missing = || AdminError::PayloadNotFound(format!("{payload} of entry {index} of {id}"));
    Ok(download(found.ok_or_else(missing)?))
}

/// List the state of a key
#[utoipa::path(
    get, path = "/api/v1/state/{service}/{key}", operation_id = "get_state", tag = "payload",
    params(("service" = String, Path), ("key" = String, Path), ScopeQuery),
    responses(
        (
            status = 200,
            description = "The names and sizes of the values. An unknown key has no entries.",
            body = StateSummary,
        ),
        BadRequest, ServerError,
    ),
)]
async fn state(
    State(context): State<Arc<Context>>,
    Path((service, key)): Path<(String, String)>,
    Extension(sender): Extension<Sender>,
    Query(query): Query<ScopeQuery>,
) -> Result<Response, AdminError> {
    let object = allow_object(&context, &sender, Action::View, ObjectId { scope: query.scope, service, key })?;
    let _memory = context.value_reads.reserve().await;
    let state = context.engine.state(&object).await?;
    let entries = state.entries.into_iter();
    let body = StateSummary {
        version: state.version,
        entries: entries.map(|(name, size)| StateEntry { name, size }).collect(),
    };
    Ok(Json(body).into_response())
}

/// A browser must save the bytes, which come from handlers and their callers, and never interpret them.
pub(super) fn download(bytes: Bytes) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_DISPOSITION, "attachment"),
    ];
    (headers, bytes).into_response()
}
