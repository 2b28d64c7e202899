//! Which deployments get new invocations: promotions, rollbacks and ramps.

use std::sync::Arc;
use std::time::Duration;

use abide_access::Visible;
use abide_admin_types::traffic::{
    DeploymentTraffic, RampHandler, RampStatus, RampTotals, Release, ServiceTraffic, Traffic, TrafficState,
};
use abide_figures::{Collected, Query as FiguresQuery};
use abide_input::duration;
use abide_metadata::keys;
use abide_schema::{
    Comparison, Deployment, Judgement, Ramp, RampCounts, RampPlan, ReleaseKind, RuleBook, Schema, promote, roll_back,
    start_ramp,
};
use abide_supervisor::may_block;
use abide_types::{DeploymentId, Timestamp};
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, put};
use serde::Deserialize;
use utoipa::{OpenApi, ToSchema};

use super::bodies::{id_in_path, time_of};
use super::deployment_warnings::{warn_of_losses, warn_of_settings};
use super::table::RouteTable;
use super::values::Span;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::{AdminError, ReleaseError};
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Warnings};

const EVERY_DEFAULT: Duration = Duration::from_secs(600);
/// A stage without a success says nothing about its candidate.
const INVOCATIONS_MIN_DEFAULT: u64 = 1;
/// The time that a deployment has to answer before its ramp, and after a change that must not wait for it.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(OpenApi)]
#[openapi(paths(show, change))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/traffic", Policy::Operate(Subject::Listed), get(show)).route(
        "/api/v1/deployments/{deployment}/traffic",
        Policy::Deploy(Subject::Cluster),
        put(change),
    )
}

/// Show the traffic of all deployments
#[utoipa::path(
    get, path = "/api/v1/traffic", operation_id = "get_traffic", tag = "deployment",
    responses((status = 200, description = "The shares of new invocations, and their last changes.", body = Traffic)),
)]
async fn show(State(context): State<Arc<Context>>, Readable(visible): Readable) -> Response {
    let schema = context.schema();
    let figures = figures_of_ramps(&context, &schema).await;
    let _turn = context.deployment_list.lock().await;
    let shares = schema.deployments().map(|deployment| share(&schema, deployment, &figures, &visible));
    may_block(|| {
        let traffic = Traffic {
            deployments: shares.filter(|share| !visible.is_limited() || !share.services.is_empty()).collect(),
            releases: releases(&schema, Timestamp(0), |service| visible.covers_service(service)),
        };
        Json(traffic).into_response()
    })
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ChangeTrafficRequest)]
struct ChangeBody {
    /// 100 promotes the deployment. 0 rolls it back.
    percent: Option<u64>,
    /// The ascending percentages of a ramp, in place of `percent`.
    steps: Option<Vec<i64>>,
    /// The minimum duration of each stage. The default is 10 minutes.
    #[schema(value_type = Option<String>)]
    every: Option<Span>,
    /// The invocations that must succeed at the candidate in each stage. The default is 1.
    min_invocations: Option<u64>,
}

enum Change {
    Promote,
    RollBack,
    Ramp(RampPlan),
}

impl TryFrom<ChangeBody> for Change {
    type Error = AdminError;

    fn try_from(body: ChangeBody) -> Result<Self, AdminError> {
        let invalid = |field, reason: &str| Err(AdminError::Field { field, reason: reason.to_owned() });
        let has_stages = body.steps.as_deref().is_some_and(|steps| steps != [100]);
        let invocations_min = body.min_invocations.unwrap_or(if has_stages { INVOCATIONS_MIN_DEFAULT } else { 0 });
        if invocations_min > 0 && !has_stages {
            return invalid("min_invocations", "use it with `steps` that begin below 100");
        }
        match (body.percent, body.steps, body.every.map(Span::duration)) {
            (Some(100), None, None) => Ok(Self::Promote),
            (Some(0), None, None) => Ok(Self::RollBack),
            (None, Some(_), Some(every)) if every < Duration::from_secs(1) => invalid("every", "use at least 1s"),
            (None, Some(steps), every) => {
                // The schema rejects 0.
                let steps = steps.into_iter().map(|step| u8::try_from(step).unwrap_or(0));
                Ok(Self::Ramp(RampPlan {
                    steps: steps.collect(),
                    every: every.unwrap_or(EVERY_DEFAULT),
                    invocations_min,
                }))
            }
            _ => invalid("percent", "use 100 to promote, 0 to roll back, or only `steps` and `every` for a ramp"),
        }
    }
}

/// Promote, roll back or ramp a deployment
///
/// Affects invocations that are not pinned yet. Private services stay private. A ramp begins only if the deployment
/// answers.
#[utoipa::path(
    put, path = "/api/v1/deployments/{deployment}/traffic", operation_id = "change_traffic", tag = "deployment",
    params(("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr")),
    request_body = ChangeBody,
    responses(
        (status = 200, description = "The new traffic of the deployment.", body = DeploymentTraffic),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn change(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(body): Json<ChangeBody>,
) -> Result<Json<DeploymentTraffic>, AdminError> {
    let id = id_in_path("deployment", id)?;
    let change = Change::try_from(body)?;
    let before = context.stored_schema().await?;
    if let Change::Ramp(plan) = &change {
        check_ramp(&context, &before, id, plan).await?;
    }
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let changed = context.change_schema(|schema| {
        Ok(match &change {
            Change::Promote => promote(schema, id, now),
            Change::RollBack => roll_back(schema, id, now, ""),
            Change::Ramp(plan) => start_ramp(schema, id, plan, now),
        }?)
    });
    let schema = changed.await?;
    tracing::info!(deployment = %id, "traffic changed");
    let gains = |deployment: &&Deployment| {
        deployment
            .services
            .keys()
            .any(|name| schema.is_current(deployment.id, name) && !before.is_current(deployment.id, name))
    };
    if !schema.deployments().any(|deployment| gains(&deployment)) && schema.ramps().eq(before.ramps()) {
        warnings.add("the traffic has not changed: new invocations go to the same deployments as before");
    }
    if schema.ramp(id).is_some() {
        // No request waits for the end of a ramp, so this is the only chance to warn.
        warn_of_settings(&warnings, "with the candidate, ", &before, &promote(&schema, id, now)?);
    } else {
        warn_of_settings(&warnings, "", &before, &schema);
        warn_of_losses(&context, &warnings, [&before, &schema], id).await;
    }
    for deployment in schema.deployments().filter(gains) {
        if is_paused(&context, deployment.id, now).await {
            let id = deployment.id;
            warnings.add(&format!(
                "the traffic has changed, but a rule pauses {id}; run `abide limits resume deployment:{id}`"
            ));
        }
        if let Err(cause) = contact(&context, deployment, WARNING_TIMEOUT).await {
            warnings.add(&format!("the traffic has changed, but {cause}"));
        }
    }
    let deployment = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    let figures = figures_of_ramps(&context, &schema).await;
    Ok(Json(share(&schema, deployment, &figures, &Visible::everything())))
}

/// Fails unless a ramp is valid and its candidate answers.
async fn check_ramp(context: &Context, schema: &Schema, id: DeploymentId, plan: &RampPlan) -> Result<(), AdminError> {
    start_ramp(schema, id, plan, Timestamp(0))?;
    let candidate = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    let answer = contact(context, candidate, CONTACT_TIMEOUT).await;
    answer.map_err(|cause| ReleaseError::Unanswered(id, cause).into())
}

/// Whether a rule is known to prevent all attempts at a deployment.
async fn is_paused(context: &Context, id: DeploymentId, now: Timestamp) -> bool {
    let stored = context.engine.read_document(keys::LIMITS).await.ok();
    let rules = stored.and_then(|(_, json)| RuleBook::from_json(&json).ok());
    rules.is_some_and(|rules| rules.pauses_deployment(id, now))
}

/// Fails with the cause unless a deployment answers a discovery.
async fn contact(context: &Context, deployment: &Deployment, within: Duration) -> Result<(), String> {
    let id = deployment.id.to_string();
    match tokio::time::timeout(within, context.engine.discover(deployment.into())).await {
        Ok(Ok(_)) => Ok(()),
        // The address can contain credentials.
        Ok(Err(error)) => Err(error.to_string().replace(&deployment.uri, &id)),
        Err(_) => Err(format!("the endpoint {id} has not answered within {within:?}")),
    }
}

async fn figures_of_ramps(context: &Context, schema: &Schema) -> Collected {
    match schema.ramps().count() {
        0 => Collected::default(),
        _ => abide_figures::collect(context.engine.partitions(), &FiguresQuery::default()).await,
    }
}

fn share(schema: &Schema, deployment: &Deployment, figures: &Collected, visible: &Visible) -> DeploymentTraffic {
    let id = deployment.id;
    let services = deployment.services.values().filter(|service| visible.covers_service(&service.name));
    let services = services.map(|service| ServiceTraffic {
        name: service.name.clone(),
        revision: service.revision,
        percent: match schema.candidate_of(&service.name) {
            Some((candidate, ramp)) if candidate == id => ramp.percent(),
            ramp if schema.is_current(id, &service.name) => 100 - ramp.map_or(0, |(_, ramp)| ramp.percent()),
            _ => 0,
        },
    });
    let mut address = deployment.uri.clone();
    visible.mask_credentials(&mut address, &mut Default::default());
    DeploymentTraffic {
        id: id.to_string(),
        address,
        created_at: time_of(deployment.created_at),
        state: match schema.ramp(id) {
            Some(_) => TrafficState::Candidate,
            None if deployment.services.keys().any(|service| schema.is_standby(id, service)) => TrafficState::Standby,
            None if schema.has_traffic(deployment) => TrafficState::Current,
            None => TrafficState::Previous,
        },
        services: services.collect(),
        ramp: schema.ramp(id).map(|ramp| ramp_body(id, ramp, figures, visible)),
    }
}

fn ramp_body(id: DeploymentId, ramp: &Ramp, figures: &Collected, visible: &Visible) -> RampStatus {
    let (evidence, review) = figures.report.reviewed(id, ramp);
    let obstacle = review.and_then(|review| review.obstacle.as_deref());
    let may_read = |service: &str| visible.covers_service(service);
    let handlers = || evidence.handlers().filter(|(name, _)| service_in(name).is_some_and(may_read));
    let total: Comparison = handlers().map(|(_, both)| both).sum();
    let handlers = handlers().map(|(name, both)| RampHandler {
        name: name.to_owned(),
        candidate: totals(both.candidate),
        current: totals(both.current),
    });
    let missing = (!figures.has_all_leaders).then_some("the counts of a partition are missing");
    RampStatus {
        steps: ramp.plan.steps.clone(),
        percent: ramp.percent(),
        every: duration::format(ramp.plan.every),
        next_at: ramp.next_at().map(time_of),
        candidate: totals(total.candidate),
        current: totals(total.current),
        handlers: handlers.collect(),
        min_invocations: ramp.plan.invocations_min,
        held: match evidence.judge(ramp) {
            _ if review.is_some_and(|review| review.is_paused) => obstacle.map(str::to_owned),
            Judgement::Sound(_) => obstacle.or(missing).map(str::to_owned),
            Judgement::Doubtful(text) | Judgement::Worse(text) => Some(readable(&text, may_read)),
        },
    }
}

fn totals(counts: RampCounts) -> RampTotals {
    RampTotals {
        attempted: counts.attempted,
        failing: counts.failing,
        succeeded: counts.succeeded,
        failed: counts.failed,
        interrupted: counts.interrupted.saturating_add(counts.held),
        unfinished: counts.unfinished,
        overdue: counts.hanging,
    }
}

/// The service of a text that begins with `Service/handler`.
fn service_in(text: &str) -> Option<&str> {
    Some(text.split(' ').next()?.split_once('/')?.0)
}

/// A judgement, unless it is about a service that the client may not read.
fn readable(judgement: &str, may_read: impl Fn(&str) -> bool) -> String {
    if service_in(judgement).is_none_or(may_read) {
        judgement.to_owned()
    } else {
        "a handler of another service has not passed".to_owned()
    }
}

/// The registrations and the changes of the traffic from `since` on that concern a wanted service.
pub(super) fn releases(schema: &Schema, since: Timestamp, is_wanted: impl Fn(&str) -> bool) -> Vec<Release> {
    let registered = schema.deployments().filter(|deployment| deployment.services.keys().any(|name| is_wanted(name)));
    let registered = registered.map(|deployment| (deployment.created_at, deployment.id, "registered", ""));
    let changed = schema.releases().iter().filter(|release| release.services.iter().any(|name| is_wanted(name)));
    let changed = changed.map(|release| {
        let kind = match release.kind {
            ReleaseKind::Promoted => "promoted",
            ReleaseKind::RampStarted => "ramp-started",
            ReleaseKind::RolledBack => "rolled-back",
        };
        (release.at, release.deployment, kind, release.reason.as_str())
    });
    let mut all: Vec<_> = registered.chain(changed).filter(|(at, ..)| since <= *at).collect();
    all.sort_by_key(|(at, ..)| *at);
    let bodies = all.into_iter().map(|(at, deployment, kind, reason)| {
        let evidence = (!reason.is_empty()).then(|| readable(reason, &is_wanted));
        Release {
            at: time_of(at),
            deployment: deployment.to_string(),
            kind: kind.to_owned(),
            reason: evidence.clone().filter(|_| kind == "rolled-back"),
            evidence,
        }
    });
    bodies.collect()
}
