//! Invocations that are stuck or have failed, grouped by handler and cause, with the action that repairs each group.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_admin_types::incidents::{Action, Advice, Incident, IncidentDeployment, Incidents, Kind};
use abide_dial_in::Report;
use abide_inspection::incidents::{Incident as Group, Incidents as Counted};
use abide_inspection::search::visit_all;
use abide_partition_client::Stored;
use abide_partition_client::troubles::{Signature, TroubleKind, TroubleSum};
use abide_schema::Schema;
use abide_service_protocol::ErrorCode;
use abide_service_protocol::legacy::{is_abort_timeout, is_missed_ping};
use abide_types::DeploymentId;
use axum::extract::State;
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi};

use super::bodies::time_of;
use super::runners;
use super::table::RouteTable;
use crate::authorize::{Readable, covered_by};
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};

#[derive(OpenApi)]
#[openapi(paths(incidents))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/incidents", Policy::Operate(Subject::Listed), get(incidents))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct IncidentQuery {
    /// Only those of this service.
    service: Option<String>,
    /// The most incidents to return. The default is all.
    limit: Option<usize>,
}

/// Group stuck and failed invocations
///
/// Answers from the memory of the leaders, however many invocations there are. After a rollback, it also reads the
/// invocations to find those that remain on the withdrawn deployment.
#[utoipa::path(
    get, path = "/api/v1/incidents", operation_id = "list_incidents", tag = "invocation",
    params(IncidentQuery),
    responses((status = 200, description = "The incidents.", body = Incidents), BadRequest, ServerError),
)]
async fn incidents(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(query): Query<IncidentQuery>,
) -> Result<Json<Incidents>, AdminError> {
    let is_wanted = |service: &str| query.service.as_deref().is_none_or(|wanted| wanted == service);
    let is_listed = |service: &str, handler: &str| {
        let handler = Handler { service, handler: Some(handler), scope: None };
        is_wanted(service) && visible.covers(handler)
    };
    let client = context.engine.partitions();
    let schema = context.schema();
    let (incidents, stranded) =
        futures::join!(abide_inspection::incidents::incidents(client), context.stranded.get(client, &schema));
    let mut incidents = incidents?;
    incidents.found.retain(|signature, _| is_listed(&signature.service, &signature.handler));
    // Leaders do not count by scope, so a grant for a scope needs the rows.
    let scopes: Vec<_> = visible.limited_grants().filter(|grant| grant.scope().is_some()).map(covered_by).collect();
    let count = |stored: Stored| {
        let target = &stored.info.target;
        if is_wanted(&target.service) && !is_listed(&target.service, &target.handler) {
            incidents.count(&stored);
        }
    };
    visit_all(client, &scopes, count).await?;
    let has_all_causes = incidents.found.keys().all(|signature| signature.cause.is_some());
    let complete = incidents.complete && stranded.is_some() && has_all_causes;
    let mut all = describe(&context, &visible, incidents).await;
    for ((service, handler, id), trouble_sum) in stranded.iter().flat_map(|sums| sums.iter()) {
        if is_listed(service, handler) {
            all.push(stranded_body(&schema, &visible, [service, handler], *id, trouble_sum));
        }
    }
    sort(&mut all);
    let more = all.len().saturating_sub(query.limit.unwrap_or(all.len()));
    all.truncate(all.len() - more);
    Ok(Json(Incidents { more, complete, incidents: all }))
}

/// The incidents that the leaders have counted, in the order of a list.
pub(crate) async fn describe(context: &Context, visible: &Visible, counted: Counted) -> Vec<Incident> {
    let schema = context.schema();
    let (waiting, found): (Vec<_>, Vec<_>) =
        counted.found.into_iter().partition(|(signature, _)| signature.waits_for_runner());
    let mut all: Vec<_> =
        found.into_iter().map(|(signature, incident)| body(&schema, visible, signature, incident)).collect();
    if !waiting.is_empty() {
        let report = context.engine.runners().await;
        all.extend(waiting.into_iter().filter_map(|incident| waiting_body(&schema, visible, &report, incident)));
    }
    sort(&mut all);
    all
}

/// See [`Incidents::incidents`]. A failure travels to its callers, so incidents with one cause often need one repair.
fn sort(all: &mut Vec<Incident>) {
    all.sort_by_key(|incident| {
        (incident.kind == Kind::Failed, incident.kind == Kind::Stranded, Reverse(incident.count))
    });
    let mut first_with_cause = BTreeMap::new();
    let mut placed = Vec::new();
    for (position, incident) in std::mem::take(all).into_iter().enumerate() {
        let cause = incident.cause.clone().map(|cause| (incident.kind == Kind::Failed, cause));
        placed.push((cause.map_or(position, |cause| *first_with_cause.entry(cause).or_insert(position)), incident));
    }
    placed.sort_by_key(|(position, _)| *position);
    all.extend(placed.into_iter().map(|(_, incident)| incident));
}

/// The invocations of a handler that remain on the deployment `id` after its rollback.
fn stranded_body(
    schema: &Schema,
    visible: &Visible,
    [service, handler]: [&str; 2],
    id: DeploymentId,
    trouble_sum: &TroubleSum,
) -> Incident {
    let current = schema.resolve_retained(service, handler).ok();
    let move_to = current.map(|current| current.deployment).filter(|deployment| *deployment != id);
    Incident {
        kind: Kind::Stranded,
        service: service.to_owned(),
        handler: handler.to_owned(),
        count: trouble_sum.count,
        since: time_of(trouble_sum.since),
        latest: time_of(trouble_sum.latest),
        deployments: releases(schema, visible, [service, handler], &[(id, trouble_sum.count)].into()),
        advice: move_to.map(|_| Advice::Move),
        move_to: move_to.map(|deployment| deployment.to_string()),
        ..Incident::default()
    }
}

/// The invocations of a handler that wait for the runners of one deployment. `None` if those are only busy.
fn waiting_body(
    schema: &Schema,
    visible: &Visible,
    report: &Report,
    (signature, group): (Signature, Group),
) -> Option<Incident> {
    let name = schema.runners().get(group.deployments.keys().next()?)?;
    let awaited = runners::awaited(report, name);
    // Before the last runner left, the invocations only waited for a slot.
    let not_before_it_left = |at| time_of(at).max(awaited.left_at.unwrap_or_default());
    let since = not_before_it_left(group.trouble_sum.since);
    let latest = not_before_it_left(group.trouble_sum.latest);
    (awaited.ready == 0).then(|| Incident {
        kind: Kind::Waiting,
        cause: Some(match awaited.problem {
            Some(problem) => format!("cannot use the runner of {name}: {problem}"),
            None => format!("no runner of {name} is connected"),
        }),
        count: group.trouble_sum.count,
        since,
        latest,
        deployments: releases(schema, visible, [&signature.service, &signature.handler], &group.deployments),
        advice: Some(Advice::StartRunner),
        service: signature.service,
        handler: signature.handler,
        ..Incident::default()
    })
}

fn body(schema: &Schema, visible: &Visible, signature: Signature, incident: Group) -> Incident {
    let deployments = releases(schema, visible, [&signature.service, &signature.handler], &incident.deployments);
    let advice = advice(schema, &signature, &deployments);
    let count = |kind| incident.kinds.get(&kind).copied().unwrap_or(0);
    Incident {
        id: signature.id().map(|id| id.to_string()),
        kind: if signature.has_failed { Kind::Failed } else { Kind::Stuck },
        service: signature.service,
        handler: signature.handler,
        error_code: Some(signature.documented_code).filter(|code| !code.is_empty()),
        count: incident.trouble_sum.count,
        retrying: count(TroubleKind::Retrying),
        paused: count(TroubleKind::Paused),
        since: time_of(incident.trouble_sum.since),
        latest: time_of(incident.trouble_sum.latest),
        example: incident.trouble_sum.example.filter(|_| incident.trouble_sum.message.is_none()),
        cause: incident.trouble_sum.message.or(signature.cause).filter(|cause| !cause.is_empty()),
        deployments,
        action: advice.as_ref().and_then(action),
        move_to: None,
        advice,
    }
}

fn releases(
    schema: &Schema,
    visible: &Visible,
    [service, handler]: [&str; 2],
    counts: &BTreeMap<DeploymentId, u64>,
) -> Vec<IncidentDeployment> {
    let current = schema.resolve_retained(service, handler);
    let current = current.ok().map(|handler| handler.deployment);
    let release = |(id, count): (&DeploymentId, &u64)| {
        let deployment = schema.deployment(*id);
        IncidentDeployment {
            id: id.to_string(),
            address: deployment.map(|deployment| {
                let mut address = deployment.uri.clone();
                visible.mask_credentials(&mut address, &mut Default::default());
                address
            }),
            revision: deployment.and_then(|deployment| Some(deployment.services.get(service)?.revision)),
            current: current == Some(*id),
            count: *count,
        }
    };
    let mut releases: Vec<_> = counts.iter().map(release).collect();
    releases.sort_by_key(|release| Reverse(release.count));
    releases
}

/// The same advice as for one of its invocations.
fn advice(schema: &Schema, signature: &Signature, releases: &[IncidentDeployment]) -> Option<Advice> {
    let cause = signature.cause.as_ref()?;
    let current = schema.resolve_retained(&signature.service, &signature.handler).ok();
    if signature.has_failed {
        return current.map(|_| Advice::Restart);
    }
    let has_newer = !releases.is_empty() && releases.iter().all(|release| !release.current);
    Some(if cause.is_empty() {
        Advice::Resume
    } else if is_abort_timeout(&signature.documented_code, cause) {
        Advice::RaiseTimeout
    } else if is_missed_ping(&signature.documented_code, cause) {
        Advice::RaiseKeepAlive
    } else if has_newer && current.is_some() {
        Advice::ResumeOnLatest
    } else if signature.documented_code == ErrorCode::Rt0010.as_str() {
        Advice::StartService
    } else {
        Advice::Release
    })
}

fn action(advice: &Advice) -> Option<Action> {
    let (operation, deployment) = match advice {
        Advice::StartRunner => return None,
        Advice::Resume | Advice::StartService | Advice::RaiseKeepAlive | Advice::Other(_) => ("resume", "keep"),
        Advice::ResumeOnLatest | Advice::Release | Advice::RaiseTimeout => ("resume", "latest"),
        Advice::Restart => ("repair", "latest"),
        // A move has its own route, which checks each journal.
        Advice::Move => return None,
    };
    let check = operation == "resume" && deployment == "latest";
    Some(Action { operation: operation.to_owned(), deployment: deployment.to_owned(), check })
}
