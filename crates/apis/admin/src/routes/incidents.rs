//! Invocations that are stuck or have failed, grouped by handler and cause, with the action that repairs each group.

use std::cmp::Reverse;
use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_partition_client::incidents::Incident;
use abide_partition_client::troubles::{Signature, TroubleKind};
use abide_schema::Schema;
use abide_service_protocol::ErrorCode;
use abide_types::{DeploymentId, ServiceKind};
use axum::extract::State;
use axum::routing::get;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::time;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::request::{Json, Query};

/// The most incidents in a response.
const INCIDENTS_MAX: usize = 100;

#[derive(OpenApi)]
#[openapi(paths(incidents))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/incidents", get(incidents))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct IncidentQuery {
    /// Only those of this service.
    service: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Incidents)]
struct IncidentsBody {
    /// The stuck ones before the failed ones, and the largest first.
    incidents: Vec<IncidentBody>,
    /// The number of incidents beyond the first 100.
    more: usize,
    /// False if a leader is missing or still counts, if a handler has too many causes, or if the grants of the client cover
    /// only a part of a service.
    complete: bool,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Incident)]
struct IncidentBody {
    /// For the parameter `incident` of a search. Null for the further causes of a handler that has too many.
    #[schema(required = true)]
    id: Option<String>,
    #[schema(inline)]
    kind: Kind,
    service: String,
    handler: String,
    /// The first line of the failure, with `*` for ids and numbers if they differ. Null without a failure or an id.
    #[schema(required = true)]
    cause: Option<String>,
    /// Such as `RT0007`.
    #[schema(required = true)]
    error_code: Option<String>,
    count: u64,
    retrying: u64,
    paused: u64,
    /// When the first one made its last progress, was paused or failed.
    #[schema(format = DateTime)]
    since: String,
    /// The same for the last one.
    #[schema(format = DateTime)]
    latest: String,
    /// Where they run, as far as that is known. The largest first.
    deployments: Vec<ReleaseBody>,
    #[schema(inline, required = true)]
    advice: Option<Advice>,
    /// The batch operation that follows the advice.
    #[schema(inline, required = true)]
    action: Option<ActionBody>,
}

/// Stuck invocations retry or are paused. Failed ones have completed, and were not cancelled, killed or restarted.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Stuck,
    Failed,
}

#[derive(Serialize, ToSchema)]
#[schema(as = IncidentDeployment)]
struct ReleaseBody {
    id: String,
    /// Null if the deployment was removed.
    #[schema(required = true)]
    address: Option<String>,
    /// The revision of the service there.
    #[schema(required = true)]
    revision: Option<u32>,
    /// Whether it gets the new invocations of the handler.
    current: bool,
    count: u64,
}

/// `release` means that the code or the cause has to be fixed first. `start-service` means that the deployment is
/// unreachable.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Advice {
    Resume,
    ResumeOnLatest,
    Release,
    StartService,
    Restart,
}

#[derive(Serialize, ToSchema)]
struct ActionBody {
    /// `resume` or `restart-as-new`.
    operation: &'static str,
    /// `keep` or `latest`.
    deployment: &'static str,
}

/// Group stuck and failed invocations
///
/// Answers from the memory of the leaders, however many invocations there are.
#[utoipa::path(
    get, path = "/api/v1/incidents", operation_id = "list_incidents", tag = "invocation",
    params(IncidentQuery),
    responses((status = 200, description = "The incidents.", body = IncidentsBody), BadRequest, ServerError),
)]
async fn incidents(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<IncidentQuery>,
) -> Result<Json<IncidentsBody>, AdminError> {
    let is_wanted = |service: &str| (query.service.as_deref()).is_none_or(|it| it == service);
    let incidents = context.engine.partitions().incidents().await?;
    let mut found: Vec<_> = incidents.found.into_iter().collect();
    found.retain(|(signature, _)| {
        let handler = Handler {
            service: &signature.service,
            handler: Some(&signature.handler),
            scope: None,
        };
        is_wanted(&signature.service) && visible.covers(handler)
    });
    found.sort_by_key(|(signature, it)| (signature.has_failed, Reverse(it.tally.count)));
    // Invocations are not counted by scope.
    let sees_all = visible
        .services()
        .map_or(!visible.is_limited(), |services| {
            (services.into_iter()).all(|it| !is_wanted(it) || visible.covers_service(it))
        });
    let has_all_causes = found.iter().all(|(it, _)| it.cause.is_some());
    let schema = context.schema();
    Ok(Json(IncidentsBody {
        more: found.len().saturating_sub(INCIDENTS_MAX),
        complete: incidents.complete && sees_all && has_all_causes,
        incidents: (found.into_iter().take(INCIDENTS_MAX))
            .map(|(signature, incident)| body(&schema, &visible, signature, incident))
            .collect(),
    }))
}

fn body(
    schema: &Schema,
    visible: &Visible,
    signature: Signature,
    incident: Incident,
) -> IncidentBody {
    let deployments = releases(schema, visible, &signature, &incident);
    let advice = advice(schema, &signature, &deployments);
    let count = |kind| incident.kinds.get(&kind).copied().unwrap_or(0);
    IncidentBody {
        id: signature.id().map(|id| id.to_string()),
        kind: match signature.has_failed {
            true => Kind::Failed,
            false => Kind::Stuck,
        },
        service: signature.service,
        handler: signature.handler,
        error_code: Some(signature.documented_code).filter(|it| !it.is_empty()),
        count: incident.tally.count,
        retrying: count(TroubleKind::Retrying),
        paused: count(TroubleKind::Paused),
        since: time(incident.tally.since),
        latest: time(incident.tally.latest),
        cause: (incident.tally.message.or(signature.cause)).filter(|it| !it.is_empty()),
        deployments,
        advice,
        action: advice.map(Advice::action),
    }
}

fn releases(
    schema: &Schema,
    visible: &Visible,
    signature: &Signature,
    incident: &Incident,
) -> Vec<ReleaseBody> {
    let current = schema.resolve_retained(&signature.service, &signature.handler);
    let current = current.ok().map(|handler| handler.deployment);
    let release = |(id, count): (&DeploymentId, &u64)| {
        let deployment = schema.deployment(*id);
        ReleaseBody {
            id: id.to_string(),
            address: deployment.map(|deployment| {
                let mut address = deployment.uri.clone();
                visible.mask_credentials(&mut address, &mut Default::default());
                address
            }),
            revision: deployment.and_then(|it| Some(it.services.get(&signature.service)?.revision)),
            current: current == Some(*id),
            count: *count,
        }
    };
    let mut releases: Vec<_> = incident.deployments.iter().map(release).collect();
    releases.sort_by_key(|release| Reverse(release.count));
    releases
}

/// The same advice as for one of its invocations.
fn advice(schema: &Schema, signature: &Signature, releases: &[ReleaseBody]) -> Option<Advice> {
    let cause = signature.cause.as_ref()?;
    let current = (schema.resolve_retained(&signature.service, &signature.handler)).ok();
    if signature.has_failed {
        return (current?.service_kind != ServiceKind::Workflow).then_some(Advice::Restart);
    }
    let has_newer = !releases.is_empty() && releases.iter().all(|release| !release.current);
    Some(if cause.is_empty() {
        Advice::Resume
    } else if has_newer && current.is_some() {
        Advice::ResumeOnLatest
    } else if signature.documented_code == ErrorCode::Rt0010.as_str() {
        Advice::StartService
    } else {
        Advice::Release
    })
}

impl Advice {
    fn action(self) -> ActionBody {
        let (operation, deployment) = match self {
            Self::Resume | Self::StartService => ("resume", "keep"),
            Self::ResumeOnLatest | Self::Release => ("resume", "latest"),
            Self::Restart => ("restart-as-new", "latest"),
        };
        ActionBody {
            operation,
            deployment,
        }
    }
}
