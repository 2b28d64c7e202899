//! Ends the wait of an invocation: its sleep, or an awakeable.

use std::sync::Arc;

use abide_inspection::inspect::{Detail, Inspected, inspect};
use abide_partition_client::Stored;
use abide_partition_client::api::{InvocationStatus, Outcome};
use abide_service_protocol::{Failure, NotificationId};
use abide_types::{AwakeableId, InvocationId};
use axum::extract::{Path, State};
use axum::routing::post;
use bytes::Bytes;
use http::StatusCode;
use utoipa::OpenApi;

use super::invocations::parse_id;
use super::table::RouteTable;
use crate::context::Context;
use crate::error::{AdminError, ReleaseError};
use crate::openapi::responses::{BadRequest, Conflict, NotFound, ServerError};
use crate::permission::{Policy, Subject};

#[derive(OpenApi)]
#[openapi(paths(wake, resolve, reject))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/api/v1/invocations/{invocation_id}/wake", Policy::Operate(Subject::Invocation), post(wake))
        .route(
            "/api/v1/invocations/{invocation_id}/awakeables/{awakeable_id}/resolve",
            Policy::Operate(Subject::Invocation),
            post(resolve),
        )
        .route(
            "/api/v1/invocations/{invocation_id}/awakeables/{awakeable_id}/reject",
            Policy::Operate(Subject::Invocation),
            post(reject),
        )
}

/// End a sleep early
///
/// Ends the first of the sleeps that the handler awaits, or starts a scheduled invocation.
#[utoipa::path(
    post, path = "/api/v1/invocations/{invocation_id}/wake", operation_id = "wake_invocation", tag = "invocation",
    params(("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz")),
    responses((status = 200, description = "The wait has ended."), BadRequest, NotFound, Conflict, ServerError),
)]
async fn wake(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    let id = parse_id(&id)?;
    let inspected = unfinished(&context, id).await?;
    if abide_inspection::inspect::wake(context.engine.partitions(), &inspected).await? {
        Ok(StatusCode::OK)
    } else {
        Err(ReleaseError::NotSleeping(id).into())
    }
}

/// Resolve an awakeable
#[utoipa::path(
    post, path = "/api/v1/invocations/{invocation_id}/awakeables/{awakeable_id}/resolve",
    operation_id = "resolve_awakeable", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
        ("awakeable_id" = String, Path, description = "Id of one of its awakeables."),
    ),
    request_body(description = "The value, which the handler receives unchanged.", content(("application/octet-stream"))),
    responses((status = 200, description = "The value is stored."), BadRequest, NotFound, Conflict, ServerError),
)]
async fn resolve(
    State(context): State<Arc<Context>>,
    Path(ids): Path<(String, String)>,
    value: Bytes,
) -> Result<StatusCode, AdminError> {
    complete(&context, ids, Outcome::Value(value)).await
}

/// Reject an awakeable
#[utoipa::path(
    post, path = "/api/v1/invocations/{invocation_id}/awakeables/{awakeable_id}/reject",
    operation_id = "reject_awakeable", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
        ("awakeable_id" = String, Path, description = "Id of one of its awakeables."),
    ),
    request_body(description = "The message of the failure.", content((String = "text/plain"))),
    responses((status = 200, description = "The failure is stored."), BadRequest, NotFound, Conflict, ServerError),
)]
async fn reject(
    State(context): State<Arc<Context>>,
    Path(ids): Path<(String, String)>,
    reason: Bytes,
) -> Result<StatusCode, AdminError> {
    let failure = Failure::new(500, String::from_utf8_lossy(&reason));
    complete(&context, ids, Outcome::Failure(failure)).await
}

async fn complete(
    context: &Context,
    (id, awakeable): (String, String),
    outcome: Outcome,
) -> Result<StatusCode, AdminError> {
    let id = parse_id(&id)?;
    let invalid = |reason| AdminError::Field { field: "awakeable_id", reason };
    let foreign = || invalid(format!("use the id of an awakeable of {id}, which starts with sign_"));
    // Other signals include the cancellation.
    let is_awakeable = |id: &AwakeableId| NotificationId::Signal(id.signal).awakeable().is_some();
    let awakeable = awakeable.parse().ok().filter(is_awakeable).ok_or_else(foreign)?;
    let inspected = inspect(context.engine.partitions(), id, Detail::Waits).await?;
    let inspected = inspected.ok_or(AdminError::InvocationNotFound(id))?;
    let own = AwakeableId { invocation: id, run: inspected.run(), signal: awakeable.signal };
    // The grant covers only the invocation of the path. A restart has the awakeables of its original.
    if awakeable != own && awakeable != inspected.awakeable(awakeable.signal) {
        return Err(if awakeable.invocation == id {
            invalid(format!("it belongs to an earlier run of {id}, or its secret is wrong"))
        } else {
            foreign()
        });
    }
    // The restarts of a completed invocation receive its answers.
    let Stored { info, row, .. } = &inspected.stored;
    if info.status == InvocationStatus::Completed && !row.is_restarted {
        return Err(AdminError::AlreadyCompleted(id));
    }
    if inspected.has_result(&NotificationId::Signal(awakeable.signal)) {
        return Err(ReleaseError::AwakeableCompleted(awakeable).into());
    }
    let partitions = context.engine.partitions();
    partitions.complete_awakeable(own, outcome).await?;
    Ok(StatusCode::OK)
}

async fn unfinished(context: &Context, id: InvocationId) -> Result<Inspected, AdminError> {
    match inspect(context.engine.partitions(), id, Detail::Waits).await? {
        None => Err(AdminError::InvocationNotFound(id)),
        Some(inspected) if inspected.stored.info.status == InvocationStatus::Completed => {
            Err(AdminError::AlreadyCompleted(id))
        }
        Some(inspected) => Ok(inspected),
    }
}
