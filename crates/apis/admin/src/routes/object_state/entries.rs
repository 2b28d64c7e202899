//! Reads a state in pages, and reads and changes one entry of it. Start at [`page`] and [`change`].

use std::num::NonZeroUsize;
use std::sync::Arc;

use abide_access::{Action, Sender};
use abide_admin_types::state::{StateEntryChange, StatePage, StatePageEntry};
use abide_input::text::excerpt;
use abide_partition_client::entries::{EntryChange, EntryOutcome, EntryRange};
use abide_partition_client::{ObjectId, entry_version};
use abide_types::ServiceKind;
use axum::Extension;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode, header};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::authorize::allow_object;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, Conflict, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};
use crate::routes::payloads::{ScopeQuery, download};
use crate::routes::table::RouteTable;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

pub(super) fn router() -> RouteTable {
    // The server has limited the body already: see `is_value`.
    let entry = get(value).put(set).delete(remove).layer(DefaultBodyLimit::disable());
    RouteTable::default()
        .route("/api/v1/state-entries/{service}/{key}", Policy::Operate(Subject::State), get(page))
        .route("/api/v1/state/{service}/{key}/{name}", Policy::Operate(Subject::State), entry)
}

/// Whether the body of a request is a value, which can be as large as those that handlers write.
pub(crate) fn is_value(request: &Parts) -> bool {
    request.method == Method::PUT && request.uri.path().contains("/api/v1/state/")
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct PageQuery {
    /// The scope of the object or workflow. Without it, the request means the one outside all scopes.
    scope: Option<String>,
    /// The maximum number of entries. The default is 100, and values above 1000 count as 1000.
    #[param(value_type = Option<usize>, minimum = 1)]
    limit: Option<NonZeroUsize>,
    /// The `next` of the previous page.
    cursor: Option<String>,
    /// Only names that begin with this text.
    prefix: Option<String>,
    /// Return at most this many bytes of each value.
    value_bytes: Option<usize>,
}

fn entry(name: &[u8], value: &[u8], bytes_max: usize) -> StatePageEntry {
    let text = std::str::from_utf8(value).ok();
    let end = bytes_max.min(value.len());
    StatePageEntry {
        name: String::from_utf8_lossy(name).into_owned(),
        size: value.len(),
        version: entry_version(name, Some(value)),
        value: text.map(|text| text[..text.floor_char_boundary(end)].to_owned()),
        value_base64: text.is_none().then(|| BASE64_STANDARD.encode(&value[..end])),
        is_cut: end < value.len(),
    }
}

/// Read a page of a key's state
///
/// A page also ends after about 1 MiB. Handlers can change the state between two pages.
#[utoipa::path(
    get, path = "/api/v1/state-entries/{service}/{key}", operation_id = "list_state_entries", tag = "payload",
    params(("service" = String, Path), ("key" = String, Path), PageQuery),
    responses(
        (status = 200, description = "The entries. An unknown key has none.", body = StatePage),
        BadRequest, ServerError,
    ),
)]
pub(super) async fn page(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path((service, key)): Path<(String, String)>,
    Query(query): Query<PageQuery>,
) -> Result<Json<StatePage>, AdminError> {
    let object = allow_object(&context, &sender, Action::View, ObjectId { scope: query.scope, service, key })?;
    let from = BASE64_URL_SAFE_NO_PAD.decode(query.cursor.unwrap_or_default());
    let from = from.map_err(|_| AdminError::Parameter {
        parameter: "cursor",
        reason: "use the `next` of the previous page".to_owned(),
    })?;
    let range = EntryRange {
        prefix: query.prefix.as_deref().unwrap_or_default(),
        from: &from,
        limit: query.limit.map_or(LIMIT_DEFAULT, |limit| limit.get().min(LIMIT_MAX)),
    };
    let partitions = context.engine.partitions();
    let _memory = context.value_reads.reserve().await;
    let page = partitions.state_page(&object, range).await?;
    let bytes_max = query.value_bytes.unwrap_or(usize::MAX);
    let entries = page.entries.iter().map(|(name, value)| entry(name, value, bytes_max));
    Ok(Json(StatePage { entries: entries.collect(), next: page.next.map(|name| BASE64_URL_SAFE_NO_PAD.encode(name)) }))
}

/// Download a value of a key's state
#[utoipa::path(
    get, path = "/api/v1/state/{service}/{key}/{name}", operation_id = "get_state_value", tag = "payload",
    params(("service" = String, Path), ("key" = String, Path), ("name" = String, Path), ScopeQuery),
    responses(
        (
            status = 200,
            description = "The bytes. `content-disposition` and `x-content-type-options` keep browsers from \
                interpreting them.",
            content(("application/octet-stream")),
            headers(("etag" = String, description = "The version of the entry, in quotes.")),
        ),
        BadRequest, NotFound, ServerError,
    ),
)]
pub(super) async fn value(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path((service, key, name)): Path<(String, String, String)>,
    Query(query): Query<ScopeQuery>,
) -> Result<Response, AdminError> {
    let object = allow_object(&context, &sender, Action::View, ObjectId { scope: query.scope, service, key })?;
    let read = || context.engine.state_value(&object, &name);
    let found = context.value_reads.download(read).await?;
    let missing = || AdminError::PayloadNotFound(format!("state '{name}' of {object}"));
    let value = found.ok_or_else(missing)?;
    let tag = format!("\"{}\"", entry_version(name.as_bytes(), Some(&value)));
    Ok(([(header::ETAG, tag)], download(value)).into_response())
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangeQuery {
    /// The scope of the object or workflow. Without it, the request means the one outside all scopes.
    scope: Option<String>,
    /// Change the entry only if it has this version. `none`: only if it does not exist.
    version: Option<String>,
}

/// Set one entry of a key's state
///
/// While an invocation holds the key, the change waits in its queue. It is dropped if the entry then has another
/// version.
#[utoipa::path(
    put, path = "/api/v1/state/{service}/{key}/{name}", operation_id = "set_state_value", tag = "payload",
    params(("service" = String, Path), ("key" = String, Path), ("name" = String, Path), ChangeQuery),
    request_body(description = "The value.", content(("application/octet-stream"))),
    responses(
        (status = 200, description = "Applied.", body = StateEntryChange),
        (status = 202, description = "Queued.", body = StateEntryChange),
        BadRequest, NotFound, Conflict, ServerError,
    ),
)]
pub(super) async fn set(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path(entry): Path<(String, String, String)>,
    Query(query): Query<ChangeQuery>,
    value: Bytes,
) -> Result<Response, AdminError> {
    change(&context, &sender, entry, query, Some(value)).await
}

/// Delete one entry of a key's state
///
/// While an invocation holds the key, the change waits in its queue. It is dropped if the entry then has another
/// version.
#[utoipa::path(
    delete, path = "/api/v1/state/{service}/{key}/{name}", operation_id = "delete_state_value", tag = "payload",
    params(("service" = String, Path), ("key" = String, Path), ("name" = String, Path), ChangeQuery),
    responses(
        (status = 200, description = "Applied.", body = StateEntryChange),
        (status = 202, description = "Queued.", body = StateEntryChange),
        BadRequest, Conflict, ServerError,
    ),
)]
pub(super) async fn remove(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path(entry): Path<(String, String, String)>,
    Query(query): Query<ChangeQuery>,
) -> Result<Response, AdminError> {
    change(&context, &sender, entry, query, None).await
}

async fn change(
    context: &Context,
    sender: &Sender,
    (service, key, name): (String, String, String),
    query: ChangeQuery,
    value: Option<Bytes>,
) -> Result<Response, AdminError> {
    let object = allow_object(context, sender, Action::Operate, ObjectId { scope: query.scope, service, key })?;
    let service_kind = keyed_kind(context, &object, value.is_none())?;
    let version = entry_version(name.as_bytes(), value.as_deref());
    let conflict = AdminError::EntryChanged(excerpt(&name));
    let change = EntryChange {
        object,
        service_kind,
        name,
        value,
        version: query.version.map(|version| version.trim_matches('"').to_owned()),
    };
    let outcome = context.engine.partitions().change_entry(change).await?;
    let (code, status) = match outcome {
        EntryOutcome::Applied => (StatusCode::OK, "applied"),
        EntryOutcome::Queued => (StatusCode::ACCEPTED, "queued"),
        EntryOutcome::Conflict => return Err(conflict),
    };
    let status = status.to_owned();
    Ok((code, Json(StateEntryChange { status, version })).into_response())
}

/// The kind of a service whose state a request changes. Fails if the change is impossible.
pub(super) fn keyed_kind(context: &Context, object: &ObjectId, deletes: bool) -> Result<ServiceKind, AdminError> {
    let service = object.service.as_str();
    match context.schema().service(service) {
        Ok(view) if view.kind.is_keyed() => Ok(view.kind),
        Ok(_) => Err(AdminError::NoState("Service")),
        // An operator can clear the state that a removed service left behind.
        Err(_) if deletes => Ok(ServiceKind::VirtualObject),
        Err(_) => Err(AdminError::ServiceNotFound(service.to_owned())),
    }
}
