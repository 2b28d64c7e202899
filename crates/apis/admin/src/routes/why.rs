//! Says why an invocation waits, and which action will work.

use std::sync::Arc;

use abide_partition_client::Blocked;
use abide_partition_client::api::{InvocationInfo, InvocationStatus};
use abide_partition_client::explain::{Cause, ChainEnd};
use abide_partition_client::inspect::Inspected;
use abide_schema::Schema;
use abide_types::{DeploymentId, ServiceKind};
use axum::extract::{Path, State};
use axum::routing::get;
use serde::Serialize;
use utoipa::{OpenApi, ToSchema};

use super::bodies::time;
use super::invocations::parse_id;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, NotFound, ServerError};
use crate::request::Json;

#[derive(OpenApi)]
#[openapi(paths(why))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/invocations/{invocation_id}/why", get(why))
}

#[derive(Serialize, ToSchema)]
#[schema(as = WaitingChain)]
struct ChainBody {
    /// The invocation, the one for which it waits, and so on.
    links: Vec<LinkBody>,
    /// `cause`, `deadlock`, or `cut` if there are further links.
    end: &'static str,
    /// False if it awaits more than 500 invocations, so that a deadlock can be among those that were not read.
    complete: bool,
    /// What to do with the last link.
    #[schema(inline, required = true)]
    advice: Option<Advice>,
}

#[derive(Serialize, Default, ToSchema)]
#[schema(as = WaitingInvocation)]
struct LinkBody {
    id: String,
    target: String,
    /// `key`, `queue`, `limit`, `call`, `sleep`, `schedule`, `promise`, `signal`, `step`, `run`, `retry`, `paused`, `running`,
    /// `ready` or `completed`.
    waits_for: &'static str,
    /// The holder of its key, or its callee.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The invocations before it in the queue, up to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    ahead: Option<usize>,
    /// Why its next attempt does not start: `cluster-paused`, `queue-paused`, `rule`, `back-off`, `retry-budget`, `service`,
    /// `capacity`, `slots` or `commit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked_by: Option<&'static str>,
    /// The pattern of the rule that holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    /// Of the promise or step.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The end of its sleep, delay or back-off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime)]
    until: Option<String>,
    /// The first line of its last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    /// Whether its next attempt can be late, because many invocations of the handler fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    retries_limited: Option<bool>,
    /// Where it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    deployment: Option<String>,
    /// The current deployment of its service, if it is pinned to another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    latest_deployment: Option<String>,
    /// The ids of the awakeables for which it is known to wait.
    awakeables: Vec<String>,
    /// The actions that its state allows.
    #[schema(inline)]
    actions: Vec<Action>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Action {
    Resume,
    ResumeOnLatest,
    Wake,
    CompleteAwakeable,
    Pause,
    Cancel,
    Kill,
    Restart,
    Purge,
}

/// `release` means that the deployment fails and no other one is current, so that only fixed code or a rollback helps.
/// `start-service` means that the deployment is unreachable.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Advice {
    Resume,
    ResumeOnLatest,
    Release,
    StartService,
    Wake,
    CompleteAwakeable,
    Cancel,
    Kill,
    ChangeRule,
}

/// Explain what an invocation waits for
#[utoipa::path(
    get, path = "/api/v1/invocations/{invocation_id}/why", operation_id = "explain_invocation", tag = "invocation",
    params(("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz")),
    responses((status = 200, description = "The chain of causes.", body = ChainBody), BadRequest, NotFound, ServerError),
)]
async fn why(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(id): Path<String>,
) -> Result<Json<ChainBody>, AdminError> {
    let id = parse_id(&id)?;
    let mut chain = context.engine.partitions().explain(id).await?;
    let is_hidden = |info: &InvocationInfo| !visible.covers_invocation(info.id, &info.target);
    if let Some(hidden) = chain
        .links
        .iter()
        .position(|(it, _)| is_hidden(&it.stored.info))
    {
        chain.links.truncate(hidden);
        chain.end = ChainEnd::Cause;
    }
    let (last, cause) = chain
        .links
        .last()
        .ok_or(AdminError::InvocationNotFound(id))?;
    let schema = context.schema();
    let (end, advice) = match chain.end {
        ChainEnd::Cause => ("cause", advice(&schema, last, cause)),
        // Its compensation is part of the deadlock.
        ChainEnd::Deadlock if last.is_cancelled() => ("deadlock", Some(Advice::Kill)),
        ChainEnd::Deadlock => ("deadlock", Some(Advice::Cancel)),
        ChainEnd::Cut => ("cut", None),
    };
    let links = chain
        .links
        .iter()
        .map(|(it, cause)| link(&schema, it, cause));
    Ok(Json(ChainBody {
        links: links.collect(),
        end,
        complete: chain.is_complete,
        advice,
    }))
}

fn link(schema: &Schema, inspected: &Inspected, cause: &Cause) -> LinkBody {
    let info = &inspected.stored.info;
    let mut link = LinkBody {
        id: info.id.to_string(),
        target: info.target.to_string(),
        blocked_by: inspected.stored.attempt.blocked.map(Blocked::name),
        next: cause.next().map(|id| id.to_string()),
        deployment: inspected.stored.deployment().map(|id| id.to_string()),
        latest_deployment: other_deployment(schema, info).map(|id| id.to_string()),
        awakeables: inspected
            .awakeables()
            .iter()
            .map(ToString::to_string)
            .collect(),
        actions: actions(schema, inspected),
        ..LinkBody::default()
    };
    match cause {
        Cause::Holder(_) => link.key = info.target.key.clone(),
        Cause::Queue(ahead) => (link.key, link.ahead) = (info.target.key.clone(), Some(*ahead)),
        Cause::Limit(rule) => link.rule = rule.clone(),
        Cause::Sleep(until) => link.until = Some(time(*until)),
        Cause::Scheduled => link.until = info.execute_at.map(time),
        Cause::Promise(name) | Cause::Step(name) | Cause::Working(name) => {
            link.name = Some(name.clone())
        }
        Cause::Retry { is_limited } => {
            (link.until, link.retries_limited) = (info.next_retry_at.map(time), Some(*is_limited));
        }
        _ => {}
    }
    if let (Cause::Retry { .. } | Cause::Paused, Some((code, message, _))) =
        (cause, &info.last_failure)
    {
        link.failure = Some(format!(
            "[{code}] {}",
            message.lines().next().unwrap_or_default()
        ));
    }
    link.waits_for = name(cause);
    link
}

fn name(cause: &Cause) -> &'static str {
    match cause {
        Cause::Holder(_) => "key",
        Cause::Queue(_) => "queue",
        Cause::Limit(_) => "limit",
        Cause::Callee(_) => "call",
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
    let current = schema
        .resolve_retained(&info.target.service, &info.target.handler)
        .ok()?;
    (info.deployment? != current.deployment).then_some(current.deployment)
}

fn actions(schema: &Schema, inspected: &Inspected) -> Vec<Action> {
    use InvocationStatus::{BackingOff, Completed, Paused, Running, Suspended};
    let info = &inspected.stored.info;
    let is_completed = info.status == Completed;
    let can_move =
        other_deployment(schema, info).is_some() && matches!(info.status, Paused | BackingOff);
    let can_restart = info.target.service_kind != ServiceKind::Workflow && 0 < info.journal_length;
    let actions = [
        (Action::Resume, matches!(info.status, Paused | BackingOff)),
        (Action::ResumeOnLatest, can_move),
        (Action::Wake, inspected.can_wake()),
        (
            Action::CompleteAwakeable,
            !inspected.awakeables().is_empty(),
        ),
        (
            Action::Pause,
            matches!(info.status, Running | BackingOff | Suspended),
        ),
        (Action::Cancel, !is_completed),
        (Action::Kill, !is_completed),
        (Action::Restart, is_completed && can_restart),
        (Action::Purge, is_completed),
    ];
    actions
        .into_iter()
        .filter_map(|(action, is_allowed)| is_allowed.then_some(action))
        .collect()
}

fn advice(schema: &Schema, inspected: &Inspected, cause: &Cause) -> Option<Advice> {
    let info = &inspected.stored.info;
    let current = schema
        .resolve_retained(&info.target.service, &info.target.handler)
        .ok();
    // Its next attempt goes to the current deployment.
    let has_left = info.deployment.is_none()
        && inspected.stored.deployment() != current.map(|it| it.deployment);
    Some(match (cause, &info.last_failure) {
        (Cause::Paused, None) => Advice::Resume,
        (Cause::Paused | Cause::Retry { .. }, _) if other_deployment(schema, info).is_some() => {
            Advice::ResumeOnLatest
        }
        (Cause::Retry { .. }, _) if has_left => Advice::Resume,
        (Cause::Paused | Cause::Retry { .. }, Some((_, _, Some(code)))) if code == "RT0010" => {
            Advice::StartService
        }
        (Cause::Paused | Cause::Retry { .. }, _) => Advice::Release,
        (Cause::Sleep(_) | Cause::Scheduled, _) => Advice::Wake,
        (Cause::Signal, _) if !inspected.awakeables().is_empty() => Advice::CompleteAwakeable,
        (Cause::Limit(Some(_)), _) => Advice::ChangeRule,
        _ => return None,
    })
}
