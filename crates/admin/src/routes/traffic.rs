//! Which deployments get new invocations: promotions, rollbacks and ramps.

use std::sync::Arc;
use std::time::Duration;

use abide_access::Visible;
use abide_partition_client::figures::{Figures, Query as FiguresQuery};
use abide_schema::{
    Deployment, Judgement, Ramp, ReleaseKind, Schema, Tally, promote, roll_back, start_ramp,
};
use abide_types::{DeploymentId, Timestamp};
use axum::extract::{Path, State};
use axum::routing::{get, put};
use serde::{Deserialize, Serialize};
use utoipa::{OpenApi, ToSchema};

use super::bodies::{deployment_id, time};
use super::table::RouteTable;
use super::values::Span;
use crate::authorize::Readable;
use crate::context::Context;
use crate::document_change::SchemaChange;
use crate::error::AdminError;
use crate::openapi::responses::{
    BadRequest, Conflict, InvalidJson, NotFound, NotImplemented, ServerError,
};
use crate::request::Json;

const EVERY_DEFAULT: Duration = Duration::from_secs(600);

#[derive(OpenApi)]
#[openapi(paths(show, change))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/api/v1/traffic", get(show))
        .route("/api/v1/deployments/{deployment}/traffic", put(change))
}

#[derive(Serialize, ToSchema)]
#[schema(as = Traffic)]
struct TrafficBody {
    /// The oldest first.
    deployments: Vec<ShareBody>,
    /// The oldest first.
    releases: Vec<ReleaseBody>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = DeploymentTraffic)]
struct ShareBody {
    id: String,
    /// Its URI or ARN.
    address: String,
    #[schema(format = DateTime)]
    created_at: String,
    #[schema(inline)]
    state: TrafficState,
    services: Vec<ServiceShare>,
    /// Only of a candidate.
    #[schema(required = true)]
    ramp: Option<RampBody>,
}

/// `current` gets new invocations, `candidate` has a ramp, `standby` waits for a promotion or was rolled back, and `previous`
/// is where a rollback can return to.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TrafficState {
    Current,
    Candidate,
    Standby,
    Previous,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ServiceTraffic)]
struct ServiceShare {
    name: String,
    revision: u32,
    /// The share of its new invocations.
    percent: u8,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Ramp)]
struct RampBody {
    #[schema(value_type = Vec<u32>)]
    steps: Vec<u8>,
    /// The current step.
    percent: u8,
    #[schema(value_type = String)]
    every: Span,
    /// When the next step is due; null in the last one.
    #[schema(required = true, format = DateTime)]
    next_at: Option<String>,
    candidate: TallyBody,
    current: TallyBody,
    /// Why the ramp cannot advance.
    #[schema(required = true)]
    held: Option<&'static str>,
}

/// Invocations since the ramp began.
#[derive(Serialize, ToSchema)]
#[schema(as = RampTally)]
struct TallyBody {
    attempted: u64,
    /// Those that failed at least once.
    failing: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Release)]
pub(super) struct ReleaseBody {
    #[schema(format = DateTime)]
    at: String,
    deployment: String,
    /// `registered`, `promoted`, `ramp-started` or `rolled-back`.
    kind: &'static str,
    /// Why a ramp rolled back by itself.
    #[schema(required = true)]
    reason: Option<String>,
}

/// Show the traffic of all deployments
#[utoipa::path(
    get, path = "/api/v1/traffic", operation_id = "get_traffic", tag = "deployment",
    responses((status = 200, description = "The shares of new invocations, and their last changes.", body = TrafficBody)),
)]
async fn show(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
) -> Json<TrafficBody> {
    let schema = context.schema();
    let figures = figures_of_ramps(&context, &schema).await;
    let shares =
        (schema.deployments()).map(|deployment| share(&schema, deployment, &figures, &visible));
    Json(TrafficBody {
        deployments: shares
            .filter(|it| !visible.is_limited() || !it.services.is_empty())
            .collect(),
        releases: releases(&schema, Timestamp(0), |service| {
            visible.covers_service(service)
        }),
    })
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ChangeTrafficRequest)]
struct ChangeBody {
    /// 100 promotes the deployment. 0 rolls it back.
    percent: Option<u64>,
    /// The ascending percentages of a ramp, in place of `percent`.
    steps: Option<Vec<i64>>,
    /// The minimum duration of each step. The default is 10 minutes.
    #[schema(value_type = Option<String>)]
    every: Option<Span>,
}

enum Change {
    Promote,
    RollBack,
    Ramp(Vec<u8>, Duration),
}

impl TryFrom<ChangeBody> for Change {
    type Error = AdminError;

    fn try_from(body: ChangeBody) -> Result<Self, AdminError> {
        let invalid = |field, reason: &str| {
            Err(AdminError::Field {
                field,
                reason: reason.to_owned(),
            })
        };
        match (body.percent, body.steps, body.every.map(Span::duration)) {
            (Some(100), None, None) => Ok(Self::Promote),
            (Some(0), None, None) => Ok(Self::RollBack),
            (None, Some(_), Some(every)) if every < Duration::from_secs(1) => {
                invalid("every", "use at least 1s")
            }
            (None, Some(steps), every) => {
                // The schema rejects 0.
                let steps = steps
                    .into_iter()
                    .map(|step| u8::try_from(step).unwrap_or(0));
                Ok(Self::Ramp(steps.collect(), every.unwrap_or(EVERY_DEFAULT)))
            }
            _ => invalid(
                "percent",
                "use 100 to promote, 0 to roll back, or only `steps` and `every` for a ramp",
            ),
        }
    }
}

/// Promote, roll back or ramp a deployment
///
/// Affects invocations that are not pinned yet. Private services stay private.
#[utoipa::path(
    put, path = "/api/v1/deployments/{deployment}/traffic", operation_id = "change_traffic", tag = "deployment",
    params(("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr")),
    request_body = ChangeBody,
    responses(
        (status = 200, description = "The new traffic of the deployment.", body = ShareBody),
        BadRequest, NotFound, Conflict, InvalidJson, NotImplemented, ServerError,
    ),
)]
async fn change(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Json(body): Json<ChangeBody>,
) -> Result<Json<ShareBody>, AdminError> {
    let (id, change) = (deployment_id(id)?, Change::try_from(body)?);
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let changed = context.change_schema(|schema| {
        let next = match &change {
            Change::Promote => promote(schema, id, now),
            Change::RollBack => roll_back(schema, id, now, ""),
            Change::Ramp(steps, every) => start_ramp(schema, id, steps, *every, now),
        }?;
        Ok(SchemaChange {
            next: (next != *schema).then(|| next.clone()),
            answer: next,
        })
    });
    let schema = changed.await?;
    tracing::info!(deployment = %id, "traffic changed");
    let deployment = schema
        .deployment(id)
        .ok_or(AdminError::DeploymentNotFound(id))?;
    let figures = figures_of_ramps(&context, &schema).await;
    Ok(Json(share(
        &schema,
        deployment,
        &figures,
        &Visible::everything(),
    )))
}

async fn figures_of_ramps(context: &Context, schema: &Schema) -> Figures {
    match schema.ramps().count() {
        0 => Figures::default(),
        _ => {
            context
                .engine
                .partitions()
                .figures(&FiguresQuery::default())
                .await
        }
    }
}

fn share(
    schema: &Schema,
    deployment: &Deployment,
    figures: &Figures,
    visible: &Visible,
) -> ShareBody {
    let id = deployment.id;
    let services =
        (deployment.services.values()).filter(|service| visible.covers_service(&service.name));
    let services = services.map(|service| ServiceShare {
        name: service.name.clone(),
        revision: service.revision,
        percent: match schema.candidate_of(&service.name) {
            Some((candidate, ramp)) if candidate == id => ramp.percent(),
            ramp if schema.is_current(id, &service.name) => {
                100 - ramp.map_or(0, |(_, it)| it.percent())
            }
            _ => 0,
        },
    });
    let mut address = deployment.uri.clone();
    visible.mask_credentials(&mut address, &mut Default::default());
    ShareBody {
        id: id.to_string(),
        address,
        created_at: time(deployment.created_at),
        state: match schema.ramp(id) {
            Some(_) => TrafficState::Candidate,
            None if (deployment.services.keys()).any(|it| schema.is_standby(id, it)) => {
                TrafficState::Standby
            }
            None if schema.has_traffic(deployment) => TrafficState::Current,
            None => TrafficState::Previous,
        },
        services: services.collect(),
        ramp: schema.ramp(id).map(|ramp| ramp_body(id, ramp, figures)),
    }
}

fn ramp_body(id: DeploymentId, ramp: &Ramp, figures: &Figures) -> RampBody {
    let (whole, step) = figures.report.of_ramp(id, ramp);
    let tally = |Tally { attempted, failing }| TallyBody { attempted, failing };
    RampBody {
        steps: ramp.steps.clone(),
        percent: ramp.percent(),
        every: Span(abide_partition_client::millis(ramp.every)),
        next_at: ramp.next_at().map(time),
        candidate: tally(whole.candidate),
        current: tally(whole.current),
        held: match Ramp::judge(whole, step) {
            Judgement::Sound => {
                (!figures.has_all_leaders).then_some("the counts of a partition are missing")
            }
            Judgement::Doubtful => {
                Some("the candidate fails more often, but has had too few invocations to be sure")
            }
            Judgement::Worse(_) => Some("the candidate fails more often"),
        },
    }
}

/// The registrations and the changes of the traffic from `since` on that concern a wanted service.
pub(super) fn releases(
    schema: &Schema,
    since: Timestamp,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<ReleaseBody> {
    let registered =
        (schema.deployments()).filter(|it| it.services.keys().any(|name| is_wanted(name)));
    let registered = registered.map(|it| (it.created_at, it.id, "registered", ""));
    let changed =
        (schema.releases().iter()).filter(|it| it.services.iter().any(|name| is_wanted(name)));
    let changed = changed.map(|release| {
        let kind = match release.kind {
            ReleaseKind::Promoted => "promoted",
            ReleaseKind::RampStarted => "ramp-started",
            ReleaseKind::RolledBack => "rolled-back",
        };
        (
            release.at,
            release.deployment,
            kind,
            release.reason.as_str(),
        )
    });
    let mut all: Vec<_> = registered
        .chain(changed)
        .filter(|(at, ..)| since <= *at)
        .collect();
    all.sort_by_key(|(at, ..)| *at);
    let bodies = all
        .into_iter()
        .map(|(at, deployment, kind, reason)| ReleaseBody {
            at: time(at),
            deployment: deployment.to_string(),
            kind,
            reason: (!reason.is_empty()).then(|| reason.to_owned()),
        });
    bodies.collect()
}
