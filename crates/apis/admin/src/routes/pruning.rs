//! Lists what needs each deployment, and removes the old ones that nothing needs. Start at [`select`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_admin_types::pruning::{
    DeploymentNeeds, KEEP_DEFAULT, KeptDeployments, ListNeedsResponse, NeededBy, PrunePlan, PruneResponse,
    UnneededDeployment,
};
use abide_admin_types::services;
use abide_inspection::incidents::incidents;
use abide_schema::{Deployment, Schema};
use abide_supervisor::may_block;
use abide_types::DeploymentId;
use axum::extract::State;
use axum::routing::get;
use serde::Deserialize;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::{Parsed, time_of};
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::needs::{AllNeeds, Needs, Survey};
use crate::openapi::responses::{BadRequest, InvalidJson, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};

#[derive(OpenApi)]
#[openapi(paths(list_needs, plan, prune))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/deployments/needs", Policy::Deploy(Subject::Listed), get(list_needs)).route(
        "/api/v1/deployments/prune",
        Policy::Deploy(Subject::Cluster),
        get(plan).post(prune),
    )
}

/// List what needs each deployment
///
/// Reads the unfinished invocations of all partitions, and fails if one does not answer. A limited token gets only the
/// deployments of which it covers all services.
#[utoipa::path(
    get, path = "/api/v1/deployments/needs", operation_id = "list_deployment_needs", tag = "deployment",
    responses((status = 200, description = "The needs of each deployment.", body = ListNeedsResponse), ServerError),
)]
async fn list_needs(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
) -> Result<Json<ListNeedsResponse>, AdminError> {
    let schema = context.schema();
    // With a part of its needs, a deployment would look unneeded.
    let is_covered = |deployment: &&Deployment| {
        !deployment.services.is_empty() && deployment.services.keys().all(|service| visible.covers_service(service))
    };
    let listed = schema.deployments().filter(|deployment| !visible.is_limited() || is_covered(deployment));
    let listed: Vec<_> = listed.collect();
    if listed.is_empty() {
        return Ok(Json(ListNeedsResponse::default()));
    }
    let mut needs = Survey::read(&context, &listed).await?.needs(&schema);
    let deployments = listed.iter().map(|deployment| DeploymentNeeds {
        id: deployment.id.to_string(),
        needed_by: needs.remove(&deployment.id).map(needed_by).unwrap_or_default(),
    });
    Ok(Json(ListNeedsResponse { deployments: deployments.collect() }))
}

fn needed_by(needs: Needs) -> NeededBy {
    NeededBy {
        traffic: needs.has_traffic,
        started: needs.started,
        waiting: needs.waiting.values().sum(),
        schedules: needs.schedules.into_keys().collect(),
        subscriptions: needs.subscriptions.into_keys().collect(),
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct PlanQuery {
    /// Keep this many of the latest deployments of each service, including the current one.
    #[param(default = 3)]
    keep: Option<u32>,
}

/// Plan the removal of old deployments
///
/// Lists the deployments that nothing needs, except those on standby and the latest of each service. Changes nothing,
/// and fails if a partition does not answer.
#[utoipa::path(
    get, path = "/api/v1/deployments/prune", operation_id = "plan_prune", tag = "deployment",
    params(PlanQuery),
    responses((status = 200, description = "The plan.", body = PrunePlan), BadRequest, ServerError),
)]
async fn plan(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(PlanQuery { keep }): Query<PlanQuery>,
) -> Result<Json<PrunePlan>, AdminError> {
    let schema = context.stored_schema().await?;
    let all: Vec<_> = schema.deployments().collect();
    let needs = Survey::read(&context, &all).await?.needs(&schema);
    let Selection { unneeded, kept } = may_block(|| select(&schema, &needs, keep.unwrap_or(KEEP_DEFAULT)));
    let (failures, failures_complete) = count_failures(&context).await;
    let (removed, remaining): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|deployment| unneeded.contains(&deployment.id));
    let lost = may_block(|| &handlers_of(&removed) - &handlers_of(&remaining));
    let used_addresses: BTreeSet<_> = remaining.iter().map(|deployment| &deployment.uri).collect();
    let deployments = removed.iter().map(|deployment| {
        let mut address = deployment.uri.clone();
        visible.mask_credentials(&mut address, &mut Default::default());
        UnneededDeployment {
            id: deployment.id.to_string(),
            address,
            address_in_use: used_addresses.contains(&deployment.uri),
            created_at: time_of(deployment.created_at),
            failures: failures.get(&deployment.id).copied().unwrap_or(0),
        }
    });
    Ok(Json(PrunePlan {
        deployments: deployments.collect(),
        kept,
        lost_handlers: lost.iter().map(|(service, handler)| format!("{service}/{handler}")).collect(),
        failures_complete,
    }))
}

/// The failed invocations of all incidents by deployment, and whether the leaders have counted them all.
async fn count_failures(context: &Context) -> (BTreeMap<DeploymentId, u64>, bool) {
    let incidents = incidents(context.engine.partitions()).await.unwrap_or_default();
    let mut counts = BTreeMap::new();
    let mut is_complete = incidents.complete;
    for (signature, incident) in incidents.found.iter().filter(|(signature, _)| signature.has_failed) {
        // A leader that has no room for a further cause does not record its deployment either.
        is_complete &= signature.cause.is_some();
        for (id, count) in &incident.deployments {
            *counts.entry(*id).or_default() += count;
        }
    }
    (counts, is_complete)
}

fn handlers_of<'a>(deployments: &[&'a Deployment]) -> BTreeSet<(&'a str, &'a str)> {
    let mut handlers = BTreeSet::new();
    for service in deployments.iter().flat_map(|deployment| deployment.services.values()) {
        handlers.extend(service.handlers.keys().map(|handler| (service.name.as_str(), handler.as_str())));
    }
    handlers
}

#[derive(Deserialize, ToSchema)]
#[schema(as = PruneRequest)]
struct PruneBody {
    /// The deployments of the plan.
    #[schema(value_type = Vec<services::DeploymentId>)]
    deployment_ids: Vec<Parsed<DeploymentId>>,
    /// Keep this many of the latest deployments of each service, including the current one. The default is 3.
    keep: Option<u32>,
}

/// Remove old deployments
///
/// Checks the deployments of a plan again, and removes those that still qualify with one change. Removes nothing if a
/// partition does not answer. The request is safe to repeat.
#[utoipa::path(
    post, path = "/api/v1/deployments/prune", operation_id = "prune_deployments", tag = "deployment",
    request_body = PruneBody,
    responses(
        (status = 200, description = "The removed and the kept deployments.", body = PruneResponse),
        BadRequest, InvalidJson, ServerError,
    ),
)]
async fn prune(
    State(context): State<Arc<Context>>,
    Json(body): Json<PruneBody>,
) -> Result<Json<PruneResponse>, AdminError> {
    let wanted: BTreeSet<_> = body.deployment_ids.into_iter().map(|id| id.0).collect();
    let keep = body.keep.unwrap_or(KEEP_DEFAULT);
    let kept = context.remove_unneeded(&wanted, |schema, needs| Ok(select(schema, needs, keep).unneeded)).await?;
    Ok(Json(PruneResponse {
        removed: wanted.difference(&kept).map(DeploymentId::to_string).collect(),
        kept: kept.iter().map(DeploymentId::to_string).collect(),
    }))
}

/// The deployments that a prune removes, and the numbers of the others.
#[derive(Default)]
struct Selection {
    unneeded: BTreeSet<DeploymentId>,
    kept: KeptDeployments,
}

/// Selects the deployments that are not needed, not on standby, and not among the latest `keep` of a service.
///
/// They can be removed together: work for a dropped handler needs the most suitable deployment that has the handler,
/// and the removal of less suitable ones does not change that choice.
fn select(schema: &Schema, needs: &AllNeeds, keep: u32) -> Selection {
    let latest = latest(schema, keep);
    let mut selection = Selection::default();
    for Deployment { id, services, .. } in schema.deployments() {
        if needs.contains_key(id) {
            selection.kept.needed += 1;
        } else if services.keys().any(|service| schema.is_standby(*id, service)) {
            selection.kept.standby += 1;
        } else if latest.contains(id) {
            selection.kept.latest += 1;
        } else {
            selection.unneeded.insert(*id);
        }
    }
    selection
}

/// The deployments with the `keep` highest revisions of each service: the current one, and those to which rollbacks
/// would return. Standbys do not count, or a few failed releases would displace the last good ones.
fn latest(schema: &Schema, keep: u32) -> BTreeSet<DeploymentId> {
    let mut by_service = BTreeMap::<&str, Vec<_>>::new();
    for Deployment { id, services, .. } in schema.deployments() {
        for service in services.values().filter(|service| !schema.is_standby(*id, &service.name)) {
            by_service.entry(&service.name).or_default().push((service.revision, *id));
        }
    }
    let mut latest = BTreeSet::new();
    for mut revisions in by_service.into_values() {
        revisions.sort_unstable_by_key(|revision| Reverse(*revision));
        latest.extend(revisions.into_iter().take(keep as usize).map(|(_, id)| id));
    }
    latest
}
