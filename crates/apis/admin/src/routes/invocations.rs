//! Invocations: lists, details, and operations on one of them.

use std::sync::Arc;

use abide_access::Sender;
use abide_admin_types::invocations::RestartAsNewInvocationResponse;
use abide_journal_check::UNSEEN_EDITS;
use abide_partition_client::api::{
    DeploymentChoice, InvocationFilter, InvocationInfo, InvocationStatus, OperateOutcome, Operation, RestartOptions,
    RestartOutcome, ResumeError, Unsuitable,
};
use abide_types::{HandlerKind, IdError, InvocationId};
use axum::Extension;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, patch};
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::doubts::{Asked, audit, parse_accepted};
use super::invocation_bodies::InvocationBody;
use super::large_failures::LargeFailures;
use super::planner::{planner, planner_for};
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::parameters::{DeleteModeName, StatusName};
use crate::openapi::responses::{
    BadRequest, Conflict, Gone, NotFound, ServerError, ServiceUnavailable, TooEarly, UnprocessableEntity,
};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query, Warnings};

/// Maximum number of invocations in one list.
const LIST_MAX: usize = 10_000;
/// Number of invocations in a list for which the client sets no limit.
const LIST_DEFAULT: usize = 1_000;

#[derive(OpenApi)]
#[openapi(paths(list, get_one, delete, cancel, kill, pause, resume, purge, purge_journal, dismiss, restart_as_new))]
pub(super) struct Api;

#[expect(deprecated, reason = "deprecated routes keep working")]
pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/invocations", Policy::Operate(Subject::Listed), get(list))
        .route("/invocations/{invocation_id}", Policy::Operate(Subject::Invocation), get(get_one).delete(delete))
        .route("/invocations/{invocation_id}/cancel", Policy::Operate(Subject::Invocation), patch(cancel))
        .route("/invocations/{invocation_id}/kill", Policy::Operate(Subject::Invocation), patch(kill))
        .route("/invocations/{invocation_id}/pause", Policy::Operate(Subject::Invocation), patch(pause))
        .route("/invocations/{invocation_id}/resume", Policy::Operate(Subject::Invocation), patch(resume))
        .route("/invocations/{invocation_id}/purge", Policy::Operate(Subject::Invocation), patch(purge))
        .route("/invocations/{invocation_id}/purge-journal", Policy::Operate(Subject::Invocation), patch(purge_journal))
        .route("/invocations/{invocation_id}/dismiss", Policy::Operate(Subject::Invocation), patch(dismiss))
        .route(
            "/invocations/{invocation_id}/restart-as-new",
            Policy::Operate(Subject::Invocation),
            patch(restart_as_new),
        )
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ListQuery {
    /// Filter by service.
    service: Option<String>,
    /// Filter by key.
    key: Option<String>,
    /// Filter by scope.
    scope: Option<String>,
    /// Filter by status.
    #[param(value_type = Option<StatusName>, inline)]
    status: Option<String>,
    /// Maximum number of invocations.
    limit: Option<usize>,
}

#[derive(Serialize, ToSchema)]
struct ListInvocationsResponse {
    invocations: Vec<InvocationBody>,
    /// False if more invocations match than the limit allows.
    complete: bool,
}

/// List invocations
#[utoipa::path(
    get, path = "/invocations", operation_id = "list_invocations", tag = "invocation",
    params(ListQuery),
    responses(
        (status = 200, description = "The matching invocations.", body = ListInvocationsResponse),
        BadRequest, ServerError,
    ),
)]
async fn list(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<ListQuery>,
) -> Result<Response, AdminError> {
    let limit = query.limit.filter(|limit| *limit > 0).unwrap_or(LIST_DEFAULT).min(LIST_MAX);
    let filter = InvocationFilter {
        service: query.service,
        key: query.key,
        scope: query.scope,
        status: query.status.as_deref().map(parse_status).transpose()?,
        limit: limit + 1,
    };
    let may_read = |info: &InvocationInfo| visible.covers_invocation(&info.target, info.tenant.as_deref());
    let mut found = context.engine.list(filter, &may_read).await?;
    let complete = found.len() <= limit;
    found.truncate(limit);
    let large = LargeFailures::of(&found);
    let response =
        ListInvocationsResponse { complete, invocations: found.into_iter().map(InvocationBody::from).collect() };
    Ok(large.respond(context, response, "invocations"))
}

pub(super) fn parse_status(text: &str) -> Result<InvocationStatus, AdminError> {
    let mut statuses = InvocationStatus::ALL.into_iter();
    let known = statuses.find(|status| status.name() == text);
    known.ok_or_else(|| AdminError::Parameter {
        parameter: "status",
        reason: format!(
            "invalid status '{text}', use one of {}",
            InvocationStatus::ALL.map(InvocationStatus::name).join(", ")
        ),
    })
}

/// Get an invocation
#[utoipa::path(
    get, path = "/invocations/{invocation_id}", operation_id = "get_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The invocation.", body = InvocationBody),
        BadRequest, NotFound, ServiceUnavailable,
    ),
)]
async fn get_one(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = parse_id(&id)?;
    let info = context.engine.get(id).await?;
    let mut info = info.ok_or(AdminError::InvocationNotFound(id))?;
    if !info.may_lack_failure_text() {
        return Ok(Json(InvocationBody::from(info)).into_response());
    }
    let whole = context.engine.partitions().whole_failure(id).await?;
    let (failure, memory) = whole.ok_or(AdminError::InvocationNotFound(id))?;
    info.outcome = Some(failure.into());
    let body = serde_json::to_vec(&InvocationBody::from(info)).expect("the body is valid JSON");
    let headers = [(header::CONTENT_TYPE, "application/json")];
    Ok((headers, memory.attach_to(body.into())).into_response())
}

pub(super) fn parse_id(id: &str) -> Result<InvocationId, AdminError> {
    id.parse().map_err(|error: IdError| AdminError::Field { field: "invocation_id", reason: error.to_string() })
}

/// The HTTP status of an operation, or the error: see `docs/reference/admin-api.md`, "Operations on invocations".
pub(super) fn operation_status(
    id: InvocationId,
    operation: Operation,
    operated: OperateOutcome,
) -> Result<StatusCode, AdminError> {
    match (operated, operation) {
        (OperateOutcome::Done, _) => Ok(StatusCode::OK),
        (OperateOutcome::Appended, Operation::Cancel | Operation::Pause) => Ok(StatusCode::ACCEPTED),
        (OperateOutcome::Appended | OperateOutcome::Spared, _) => Ok(StatusCode::OK),
        (OperateOutcome::CannotMove, _) => Err(AdminError::CannotMove(id)),
        (OperateOutcome::NotFound, _) => Err(AdminError::InvocationNotFound(id)),
        (OperateOutcome::AlreadyCompleted | OperateOutcome::WrongState, Operation::Pause) => {
            Err(AdminError::NotRunning(id))
        }
        (OperateOutcome::AlreadyCompleted, Operation::Resume) => Err(AdminError::CompletedCannotResume(id)),
        (OperateOutcome::WrongState, Operation::Resume) => Err(AdminError::NotStarted(id)),
        (OperateOutcome::WrongState, Operation::Dismiss) => Err(AdminError::Unchanged(format!(
            "{id} has no failure to dismiss: it has succeeded, or was cancelled, killed or restarted"
        ))),
        (OperateOutcome::WrongState, Operation::KillAsFailure) => {
            Err(AdminError::Unchanged(format!("{id} has no error to fail with: it is neither paused nor retrying")))
        }
        (OperateOutcome::NotCompleted, _)
        | (OperateOutcome::WrongState, Operation::Purge | Operation::PurgeJournal) => Err(AdminError::NotCompleted(id)),
        (OperateOutcome::AlreadyCompleted, _)
        | (OperateOutcome::WrongState, Operation::Cancel | Operation::CancelInBulk | Operation::Kill) => {
            Err(AdminError::AlreadyCompleted(id))
        }
    }
}

async fn operate(context: &Context, id: InvocationId, operation: Operation) -> Result<StatusCode, AdminError> {
    operation_status(id, operation, context.engine.operate(id, operation).await?)
}

/// Cancel an invocation
///
/// Signals the handler, which can clean up.
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/cancel", operation_id = "cancel_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        (status = 202, description = "Accepted."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn cancel(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    let id = parse_id(&id)?;
    operation_status(id, Operation::Cancel, cancel_one(&context, &sender, id).await?)
}

/// A late cancellation dismisses a failure although its status is 409, so the audit log needs an entry for that.
async fn cancel_one(context: &Context, sender: &Sender, id: InvocationId) -> Result<OperateOutcome, AdminError> {
    let outcome = context.engine.operate(id, Operation::Cancel).await?;
    if outcome == OperateOutcome::AlreadyCompleted
        && let Some(last) = planner(context, &|_| true).latest(id).await?
        && last.row.is_dismissed
    {
        context.access.record_decision(sender, format!("dismissed {}", last.info.id));
    }
    Ok(outcome)
}

/// Kill an invocation
///
/// Ends the invocation at once, without involving its handler.
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/kill", operation_id = "kill_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn kill(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    operate(&context, parse_id(&id)?, Operation::Kill).await
}

/// Pause an invocation
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/pause", operation_id = "pause_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        (status = 202, description = "Accepted."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn pause(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    operate(&context, parse_id(&id)?, Operation::Pause).await
}

/// Purge a completed invocation
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/purge", operation_id = "purge_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn purge(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    operate(&context, parse_id(&id)?, Operation::Purge).await
}

/// Dismiss a failure
///
/// Takes a failed invocation out of its incident, so that no repair restarts it. Its result stays.
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/dismiss", operation_id = "dismiss_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn dismiss(
    State(context): State<Arc<Context>>,
    Extension(sender): Extension<Sender>,
    Path(id): Path<String>,
) -> Result<(), AdminError> {
    dismiss_one(&context, &sender, parse_id(&id)?).await
}

pub(super) async fn dismiss_one(context: &Context, sender: &Sender, id: InvocationId) -> Result<(), AdminError> {
    operate(context, id, Operation::Dismiss).await?;
    context.access.record_decision(sender, format!("dismissed {id}"));
    Ok(())
}

/// Purge the journal of a completed invocation
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/purge-journal", operation_id = "purge_journal", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        BadRequest, NotFound, Conflict, ServiceUnavailable,
    ),
)]
async fn purge_journal(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<StatusCode, AdminError> {
    operate(&context, parse_id(&id)?, Operation::PurgeJournal).await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ResumeQuery {
    /// Deployment that continues the invocation: `keep`, `latest` or an id. The default is `keep`.
    deployment: Option<String>,
}

/// Resume an invocation
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/resume", operation_id = "resume_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
        ResumeQuery,
    ),
    responses(
        (status = 200, description = "The operation is complete."),
        BadRequest, NotFound, Conflict, TooEarly, ServiceUnavailable,
    ),
)]
async fn resume(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Query(query): Query<ResumeQuery>,
) -> Result<StatusCode, AdminError> {
    let id = parse_id(&id)?;
    let deployment = in_query(query.deployment.as_deref(), DeploymentChoice::Keep)?;
    if changes_deployment(&context, id, deployment).await {
        warnings.add(UNSEEN_EDITS);
    }
    resume_one(&context, id, deployment).await
}

/// Whether an invocation would continue on another deployment than its own. True if that cannot be ruled out.
pub(super) async fn changes_deployment(context: &Context, id: InvocationId, deployment: DeploymentChoice) -> bool {
    if deployment == DeploymentChoice::Keep {
        return false;
    }
    let planner = planner_for(context, &|_| true, Asked { deployment, accepted: Vec::new() });
    match planner.read(id).await {
        Ok(Some(stored)) => stored.deployment().is_some_and(|own| planner.destination(&stored) != Some(own)),
        _ => true,
    }
}

pub(super) async fn resume_one(
    context: &Context,
    id: InvocationId,
    deployment: DeploymentChoice,
) -> Result<StatusCode, AdminError> {
    match context.engine.resume(id, deployment).await {
        Ok(operated) => operation_status(id, Operation::Resume, operated),
        Err(ResumeError::Unsuitable(why)) => Err(protocol_outside(id, why)),
        Err(ResumeError::Route(error)) => Err(error.into()),
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct RestartQuery {
    /// Last journal entry to copy. The default is 0, the input. A failed workflow restarts only with this parameter, and
    /// keeps its id.
    from: Option<u32>,
    /// Deployment that runs the new invocation: `keep`, `latest` or an id. The default is `latest`.
    deployment: Option<String>,
    /// Restart although an awakeable was answered after `from` and may belong to the copied entries. It needs a new
    /// answer then.
    #[serde(default)]
    force: bool,
    /// The doubts that a person has accepted, separated by commas. This route only records them in the audit log.
    accept: Option<String>,
}

/// Restart a completed invocation as a new one
#[utoipa::path(
    patch, path = "/invocations/{invocation_id}/restart-as-new",
    operation_id = "restart_as_new_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
        RestartQuery,
    ),
    responses(
        (status = 200, description = "The new invocation.", body = RestartAsNewInvocationResponse),
        BadRequest, NotFound, Conflict, Gone, UnprocessableEntity, TooEarly, ServiceUnavailable,
    ),
)]
async fn restart_as_new(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Extension(sender): Extension<Sender>,
    Query(query): Query<RestartQuery>,
) -> Result<Response, AdminError> {
    let id = parse_id(&id)?;
    let deployment = in_query(query.deployment.as_deref(), DeploymentChoice::Latest)?;
    let accepted = parse_accepted(query.accept.as_deref())?;
    let mut options =
        RestartOptions { from: query.from.unwrap_or(0), force: query.force, ..RestartOptions::on(deployment) };
    let planner = planner(&context, &|_| true);
    let mut keeps_id = false;
    if query.from.is_some()
        && let Some(stored) = planner.read(id).await?
    {
        keeps_id = stored.info.target.handler_kind == HandlerKind::Workflow;
        options.continuation = planner.continuation(stored, options.from).await?;
    }
    // Only a restart that copies steps keeps the random seed.
    let needs_warning = query.from > Some(0) && changes_deployment(&context, id, deployment).await;
    let new = restart_one(&context, id, options).await?;
    audit(&context, &sender, id, &accepted);
    if needs_warning {
        warnings.add(UNSEEN_EDITS);
    }
    let new_invocation_id = if keeps_id { id } else { new }.to_string();
    Ok(Json(RestartAsNewInvocationResponse { new_invocation_id }).into_response())
}

pub(super) async fn restart_one(
    context: &Context,
    id: InvocationId,
    options: RestartOptions,
) -> Result<InvocationId, AdminError> {
    restart_result(id, context.engine.restart(id, options).await)
}

pub(super) fn restart_result<T>(
    id: InvocationId,
    result: Result<(T, RestartOutcome), ResumeError>,
) -> Result<T, AdminError> {
    let (new, restarted) = match result {
        Ok(restarted) => restarted,
        Err(ResumeError::Unsuitable(Unsuitable::Unknown)) => {
            return Err(AdminError::NoDeploymentToRestart(id));
        }
        Err(ResumeError::Unsuitable(why)) => return Err(protocol_outside(id, why)),
        Err(ResumeError::Route(error)) => return Err(error.into()),
    };
    match restarted {
        RestartOutcome::Done => Ok(new),
        RestartOutcome::NotFound => Err(AdminError::InvocationNotFound(id)),
        RestartOutcome::StillRunning => Err(AdminError::StillRunning(id)),
        RestartOutcome::NotStarted => Err(AdminError::RestartTooEarly(id)),
        RestartOutcome::NoInput => Err(AdminError::NoInput(id)),
        RestartOutcome::Unsupported => Err(AdminError::CannotRestart(id)),
        RestartOutcome::Incomplete => Err(AdminError::IncompletePrefix(id)),
        RestartOutcome::UnclearAnswer(awakeable) => Err(AdminError::UnclearAnswer(id, awakeable)),
    }
}

/// The error for a deployment that is unknown or does not support the protocol version of the invocation.
fn protocol_outside(id: InvocationId, why: Unsuitable) -> AdminError {
    match why {
        Unsuitable::Unknown => AdminError::NoDeploymentToResume(id),
        Unsuitable::Protocol { deployment, bound, min, max } => {
            AdminError::ProtocolOutside { id, bound, deployment, min, max }
        }
    }
}

/// Parses the deployment on which an invocation continues: `keep`, `latest` or an id.
fn deployment(text: Option<&str>, default: DeploymentChoice) -> Result<DeploymentChoice, IdError> {
    match text {
        None => Ok(default),
        Some(text) if text.eq_ignore_ascii_case("keep") => Ok(DeploymentChoice::Keep),
        Some(text) if text.eq_ignore_ascii_case("latest") => Ok(DeploymentChoice::Latest),
        // Clients expect the error of an id that is too short, not of one with a bad format.
        Some("") => Err(IdError::BadLength { expected: DEPLOYMENT_ID_LENGTH, actual: 0 }),
        Some(id) => id.parse().map(DeploymentChoice::Deployment),
    }
}

/// Length of a deployment id in characters.
const DEPLOYMENT_ID_LENGTH: usize = 26;

fn in_query(text: Option<&str>, default: DeploymentChoice) -> Result<DeploymentChoice, AdminError> {
    deployment(text, default)
        .map_err(|error| AdminError::Parameter { parameter: "deployment", reason: error.to_string() })
}

pub(super) fn in_body(text: Option<&str>, default: DeploymentChoice) -> Result<DeploymentChoice, AdminError> {
    deployment(text, default).map_err(|error| AdminError::Field { field: "deployment", reason: error.to_string() })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeleteQuery {
    /// The operation.
    #[serde(default)]
    #[param(value_type = DeleteModeName, inline)]
    mode: DeleteMode,
}

#[derive(Deserialize, Default, Clone, Copy)]
enum DeleteMode {
    #[default]
    #[serde(alias = "cancel")]
    Cancel,
    #[serde(alias = "kill")]
    Kill,
    #[serde(alias = "purge")]
    Purge,
}

/// Cancel, kill or purge an invocation
#[utoipa::path(
    delete, path = "/invocations/{invocation_id}", operation_id = "delete_invocation", tag = "invocation",
    params(
        ("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz"),
        DeleteQuery,
    ),
    responses((status = 202, description = "Accepted, whatever the outcome."), BadRequest, ServiceUnavailable),
)]
#[deprecated]
async fn delete(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(sender): Extension<Sender>,
    Query(query): Query<DeleteQuery>,
) -> Result<StatusCode, AdminError> {
    let id = parse_id(&id)?;
    match query.mode {
        DeleteMode::Cancel => cancel_one(&context, &sender, id).await?,
        DeleteMode::Kill => context.engine.operate(id, Operation::Kill).await?,
        DeleteMode::Purge => context.engine.operate(id, Operation::Purge).await?,
    };
    Ok(StatusCode::ACCEPTED)
}
