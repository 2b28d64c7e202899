//! Says why an invocation waits, and which action will work.

use std::sync::Arc;

use abide_admin_types::waiting::{Action, Advice, Chain, Link};
use abide_inspection::explain::{Cause, ChainEnd, explain};
use abide_inspection::incidents::incident_of;
use abide_inspection::inspect::Inspected;
use abide_inspection::mismatch::{differing_step, has_mismatch};
use abide_partition_client::Blocked;
use abide_partition_client::api::{InvocationInfo, InvocationStatus, Outcome};
use abide_partition_client::caller_of;
use abide_partition_client::troubles::{Trouble, TroubleKind};
use abide_schema::{Schema, can_roll_back};
use abide_service_protocol::legacy::{is_abort_timeout, is_missed_ping};
use abide_types::{DeploymentId, HandlerKind, ServiceKind};
use axum::extract::{Path, State};
use axum::routing::get;
use utoipa::OpenApi;

use super::bodies::time_of;
use super::invocations::parse_id;
use super::planner::planner;
use super::runners;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Json;

#[derive(OpenApi)]
#[openapi(paths(why))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route(
        "/api/v1/invocations/{invocation_id}/why",
        Policy::Operate(Subject::Invocation),
        get(why),
    )
}

/// Explain what an invocation waits for
#[utoipa::path(
    get, path = "/api/v1/invocations/{invocation_id}/why", operation_id = "explain_invocation", tag = "invocation",
    params(("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz")),
    responses((status = 200, description = "The chain of causes.", body = Chain), BadRequest, NotFound, ServerError),
)]
async fn why(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(id): Path<String>,
) -> Result<Json<Chain>, AdminError> {
    let id = parse_id(&id)?;
    let mut chain = explain(context.engine.partitions(), id).await?;
    let is_hidden = |info: &InvocationInfo| !visible.covers_invocation(&info.target, info.tenant.as_deref());
    if let Some(hidden) = chain.links.iter().position(|(inspected, _)| is_hidden(&inspected.stored.info)) {
        chain.links.truncate(hidden);
        chain.end = ChainEnd::Cause;
    }
    let (last, cause) = chain.links.last().ok_or(AdminError::InvocationNotFound(id))?;
    let schema = context.schema();
    let (end, mut advice) = match chain.end {
        ChainEnd::Cause => ("cause", advice(&schema, last, cause)),
        // Its compensation is part of the deadlock.
        ChainEnd::Deadlock if last.is_cancelled() => ("deadlock", Some(Advice::Kill)),
        ChainEnd::Deadlock => ("deadlock", Some(Advice::Cancel)),
        ChainEnd::Cut => ("cut", None),
    };
    let mut links: Vec<_> = chain.links.iter().map(|(inspected, cause)| link(&schema, inspected, cause)).collect();
    if let Some((name, link)) = awaited_runners(&schema, last, cause).zip(links.last_mut()) {
        link.runners = Some(runners::awaited(&context.engine.runners().await, name));
        advice = Some(Advice::StartRunner);
    }
    if let Some(link) = links.last_mut().filter(|_| last.stored.row.is_restarted) {
        add_successor(&context, &last.stored.info, link).await?;
    }
    if let Some(link) = links.last_mut().filter(|_| incident_of(&last.stored).is_some()) {
        link.abandoned = planner(&context, &|_| true).abandonment(&last.stored).await?.map(|_| true);
    }
    if let Some(link) = links.last_mut().filter(|_| cause.needs_repair(last) && has_mismatch(&last.stored)) {
        link.mismatch = Some(match differing_step(context.engine.partitions(), &last.stored).await {
            Some(difference) => difference.to_string(),
            None => "the handler does not take its recorded steps".to_owned(),
        });
    }
    if let Some(link) = links.last_mut().filter(|_| advice == Some(Advice::Release)) {
        let deployment = last.stored.deployment().and_then(|id| schema.deployment(id));
        let service = &last.stored.info.target.service;
        link.can_roll_back = deployment.map(|deployment| can_roll_back(&schema, deployment, service));
    }
    Ok(Json(Chain { links, end: end.to_owned(), complete: chain.is_complete, advice }))
}

/// The name of the runners for which an invocation waits.
fn awaited_runners<'a>(schema: &'a Schema, inspected: &Inspected, cause: &Cause) -> Option<&'a String> {
    let info = &inspected.stored.info;
    let blocked = inspected.stored.attempt.blocked;
    let caller = caller_of(&inspected.stored.row);
    let deployment = info.deployment.or_else(|| schema.deployment_for(&info.id, &info.target, caller))?;
    schema.runners().get(&deployment).filter(|_| matches!(cause, Cause::Limit(_)) && blocked == Some(Blocked::Runner))
}

async fn add_successor(context: &Context, original: &InvocationInfo, link: &mut Link) -> Result<(), AdminError> {
    let has_failed = |info: &InvocationInfo| matches!(info.outcome, Some(Outcome::Failure(_)));
    if let Some(last) = planner(context, &|_| true).latest(original.id).await? {
        // The last restart can have been purged.
        let successor = last.info.restarted_as.unwrap_or(last.info.id);
        if successor != original.id {
            link.restarted_as = Some(successor.to_string());
            link.superseded =
                (has_failed(original) && (last.row.is_restarted || !has_failed(&last.info))).then_some(true);
        }
    }
    Ok(())
}

fn link(schema: &Schema, inspected: &Inspected, cause: &Cause) -> Link {
    let info = &inspected.stored.info;
    let mut link = Link {
        id: info.id.to_string(),
        target: info.target.to_string(),
        waits_for: name(cause).to_owned(),
        blocked_by: inspected.stored.attempt.blocked.map(|blocked| blocked.name().to_owned()),
        next: cause.next().map(|id| id.to_string()),
        deployment: inspected.stored.deployment().map(|id| id.to_string()),
        latest_deployment: other_deployment(schema, info).map(|id| id.to_string()),
        awakeables: inspected.awakeables().iter().map(ToString::to_string).collect(),
        failure: open_failure(inspected),
        actions: actions(schema, inspected),
        dismissed: inspected.stored.row.is_dismissed.then_some(true),
        cancelled: inspected.stored.row.cancelled.then_some(true),
        held: inspected.stored.attempt.is_held.then_some(true),
        awaits_connection: inspected.stored.attempt.awaits_connection.then_some(true),
        cancelling: (needs_handler(cause) && inspected.has_unanswered_cancellation()).then_some(true),
        ..Link::default()
    };
    match cause {
        Cause::Holder(_) => link.key = info.target.key.clone(),
        Cause::Queue(ahead) => {
            link.key = info.target.key.clone();
            link.ahead = Some(*ahead);
        }
        Cause::LostCallee(callee) => {
            link.next = Some(callee.to_string());
            link.result_lost = Some(true);
        }
        Cause::Limit(rule) => link.rule = rule.clone(),
        Cause::Sleep(until) => {
            link.until = Some(time_of(*until));
            link.may_be_timeout = inspected.may_sleep_as_timeout().then_some(true);
        }
        Cause::Scheduled => link.until = info.execute_at.map(time_of),
        Cause::Promise(name) | Cause::Step(name) | Cause::Working(name) => link.name = Some(name.clone()),
        Cause::Retry { is_limited } => {
            link.until = info.next_retry_at.map(time_of);
            link.retries_limited = Some(*is_limited);
        }
        _ => {}
    }
    if matches!(cause, Cause::Callee(_) | Cause::Promise(_) | Cause::Signal | Cause::Step(_) | Cause::Working(_)) {
        link.timeout_at = inspected.timeout().map(time_of);
    }
    if cause.needs_repair(inspected)
        && let Some((code, message, _)) = &info.last_failure
    {
        link.failed_attempts = (info.retry_count > 0).then_some(info.retry_count);
        link.failure = Some(format!("[{code}] {}", message.lines().next().unwrap_or_default()));
    }
    link
}

/// Whether the invocation runs or waits for an attempt, so that only its handler can end it.
fn needs_handler(cause: &Cause) -> bool {
    matches!(cause, Cause::Working(_) | Cause::Running | Cause::Retry { .. } | Cause::Paused | Cause::Limit(_))
}

/// The failure with which the invocation has completed, unless it was cancelled, killed or restarted.
fn open_failure(inspected: &Inspected) -> Option<String> {
    let (code, message) =
        Trouble::of(&inspected.stored.row).filter(|trouble| trouble.kind == TroubleKind::Failed)?.failure?;
    // A handler can answer its cancellation with a failure of its own.
    (!inspected.is_cancelled()).then(|| format!("[{code}] {message}"))
}

fn name(cause: &Cause) -> &'static str {
    match cause {
        Cause::Holder(_) => "key",
        Cause::Queue(_) => "queue",
        Cause::Limit(_) => "limit",
        Cause::Callee(_) | Cause::LostCallee(_) => "call",
        Cause::Sleep(_) => "sleep",
        Cause::Scheduled => "schedule",
        Cause::Promise(_) => "promise",
        Cause::Signal => "signal",
        Cause::Step(_) => "step",
        Cause::Working(_) => "run",
        Cause::Retry { .. } => "retry",
        Cause::Paused => "paused",
        Cause::Running => "running",
        Cause::Ready => "ready",
        Cause::Completed => "completed",
    }
}

/// The current deployment of its handler, if the invocation is pinned to another one.
fn other_deployment(schema: &Schema, info: &InvocationInfo) -> Option<DeploymentId> {
    let current = schema.resolve_retained(&info.target.service, &info.target.handler).ok()?;
    (info.deployment? != current.deployment).then_some(current.deployment)
}

fn actions(schema: &Schema, inspected: &Inspected) -> Vec<Action> {
    use InvocationStatus::{BackingOff, Completed, Paused, Running, Suspended};
    let info = &inspected.stored.info;
    let is_completed = info.status == Completed;
    let can_move = other_deployment(schema, info).is_some() && matches!(info.status, Paused | BackingOff);
    let is_failed_run = info.target.handler_kind == HandlerKind::Workflow && open_failure(inspected).is_some();
    let can_restart = (info.target.service_kind != ServiceKind::Workflow || is_failed_run) && info.journal_length > 0;
    let actions = [
        (Action::Resume, matches!(info.status, Paused | BackingOff)),
        (Action::ResumeOnLatest, can_move),
        (Action::Wake, inspected.can_wake()),
        (Action::CompleteAwakeable, !inspected.awakeables().is_empty()),
        (Action::Pause, matches!(info.status, Running | BackingOff | Suspended)),
        (Action::Cancel, !is_completed),
        (Action::Kill, !is_completed),
        (Action::Restart, is_completed && can_restart),
        (Action::Purge, is_completed),
    ];
    actions.into_iter().filter_map(|(action, is_allowed)| is_allowed.then_some(action)).collect()
}

fn advice(schema: &Schema, inspected: &Inspected, cause: &Cause) -> Option<Advice> {
    let info = &inspected.stored.info;
    let current = schema.resolve_retained(&info.target.service, &info.target.handler).ok();
    // Its next attempt goes to the current deployment.
    let has_left =
        info.deployment.is_none() && inspected.stored.deployment() != current.map(|current| current.deployment);
    Some(match (cause, &info.last_failure) {
        (Cause::LostCallee(_), _) if inspected.is_cancelled() => Advice::Kill,
        (Cause::LostCallee(_), _) => Advice::Cancel,
        (Cause::Paused, None) => Advice::Resume,
        (_, Some((_, message, Some(code)))) if cause.needs_repair(inspected) && is_abort_timeout(code, message) => {
            Advice::RaiseTimeout
        }
        (_, Some((_, message, Some(code)))) if cause.needs_repair(inspected) && is_missed_ping(code, message) => {
            Advice::RaiseKeepAlive
        }
        (Cause::Paused | Cause::Retry { .. }, _) if other_deployment(schema, info).is_some() => Advice::ResumeOnLatest,
        // A handler notices its cancellation only at a step. This one has none, and so nothing to compensate.
        (Cause::Paused | Cause::Retry { .. }, _)
            if inspected.is_cancelled() && inspected.stored.row.command_count <= 1 =>
        {
            Advice::Kill
        }
        (Cause::Retry { .. }, _) if has_left => Advice::Resume,
        (Cause::Paused | Cause::Retry { .. }, Some((_, _, Some(code)))) if code == "RT0010" => Advice::StartService,
        (Cause::Paused | Cause::Retry { .. }, _) => Advice::Release,
        (Cause::Sleep(_), _) if inspected.may_sleep_as_timeout() => return None,
        (Cause::Sleep(_) | Cause::Scheduled, _) => Advice::Wake,
        (Cause::Signal, _) if !inspected.awakeables().is_empty() => Advice::CompleteAwakeable,
        (Cause::Limit(Some(_)), _) => Advice::ChangeRule,
        (Cause::Completed, _)
            if open_failure(inspected).is_some() && actions(schema, inspected).contains(&Action::Restart) =>
        {
            Advice::Restart
        }
        _ => return None,
    })
}
