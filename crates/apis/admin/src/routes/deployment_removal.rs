//! Deletes a deployment, if nothing needs it any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_schema::Schema;
use abide_types::DeploymentId;
use axum::extract::{Extension, Path, State};
use http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;

use super::bodies::id_in_path;
use super::deployment_warnings::{warn_of_ended_ramps, warn_of_settings};
use crate::context::Context;
use crate::error::{AdminError, ReleaseError};
use crate::needs::{HandlerName, Needs};
use crate::openapi::responses::{BadRequest, Conflict, NotFound, ServerError};
use crate::request::{Query, Warnings};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteQuery {
    /// Delete it although it receives or runs invocations. Those that are pinned to it cannot continue.
    #[serde(default)]
    force: bool,
}

/// Delete a deployment
///
/// Without `force`, only one that receives no new invocations, and that no unfinished invocation, schedule or
/// subscription needs. The candidate of a ramp cannot be deleted.
#[utoipa::path(
    delete, path = "/deployments/{deployment}", operation_id = "delete_deployment", tag = "deployment",
    params(
        ("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr"),
        DeleteQuery,
    ),
    responses((status = 202, description = "Deleted."), BadRequest, NotFound, Conflict, ServerError),
)]
pub(super) async fn delete(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Query(DeleteQuery { force }): Query<DeleteQuery>,
) -> Result<StatusCode, AdminError> {
    let id = id_in_path("deployment", id)?;
    let before = context.stored_schema().await?;
    if !force {
        check_traffic(&before, id, force)?;
        before.deployment(id).ok_or(AdminError::NoDeploymentToDelete(id))?;
        delete_unneeded(&context, id).await?;
        return Ok(StatusCode::ACCEPTED);
    }
    let mut tried = false;
    let after = context
        .change_schema(|schema| {
            check_traffic(schema, id, force)?;
            // Later attempts find nothing if the first succeeded and its acknowledgement was lost.
            let next = schema.without_deployment(id);
            match (next, std::mem::replace(&mut tried, true)) {
                (Some(next), _) => Ok(next),
                (None, true) => Ok(schema.clone()),
                (None, false) => Err(AdminError::NoDeploymentToDelete(id)),
            }
        })
        .await?;
    warn_of_ended_ramps(&warnings, &before, &after);
    warn_of_settings(&warnings, "", &before, &after);
    tracing::info!(deployment = %id, "deployment deleted");
    Ok(StatusCode::ACCEPTED)
}

/// Deletes a deployment, or fails with what needs it. The deployment has no traffic, so no ramp or setting changes.
async fn delete_unneeded(context: &Context, id: DeploymentId) -> Result<(), AdminError> {
    let wanted = BTreeSet::from([id]);
    let removal = context.remove_unneeded(&wanted, |schema, needs| {
        check_traffic(schema, id, false)?;
        match needs.get(&id) {
            Some(needs) => Err(refusal(id, needs).into()),
            None => Ok(wanted.clone()),
        }
    });
    removal.await.map(drop)
}

/// The error for a deployment that accepted work needs.
fn refusal(id: DeploymentId, needs: &Needs) -> ReleaseError {
    let has_handler = |(service, handler): &HandlerName, work: String, advice: &str| {
        ReleaseError::HasHandler(id, format!("{service}/{handler}"), work, advice.to_owned())
    };
    if let Some((subscription, handler)) = needs.subscriptions.first_key_value() {
        let work = format!("the invocations of subscription {subscription}");
        return has_handler(handler, work, "delete the subscription");
    }
    if let Some((schedule, handler)) = needs.schedules.first_key_value() {
        let work = format!("the invocations of schedule '{schedule}'");
        return has_handler(handler, work, "change or delete the schedule");
    }
    if let Some((name @ (service, handler), count)) = needs.waiting.first_key_value() {
        let advice = format!(
            "wait for the invocations that \
             `abide invocations list --service {service} --handler {handler} --status unfinished` shows, cancel them"
        );
        return has_handler(name, format!("unfinished invocations ({count})"), &advice);
    }
    ReleaseError::HasInvocations(id, needs.started)
}

/// Fails if the traffic of a deployment forbids its deletion.
pub(super) fn check_traffic(schema: &Schema, id: DeploymentId, force: bool) -> Result<(), ReleaseError> {
    if schema.ramp(id).is_some() {
        return Err(ReleaseError::IsCandidate(id));
    }
    match schema.services().find(|service| service.deployment == id) {
        Some(service) if !force => Err(ReleaseError::HasTraffic(id, service.name.clone())),
        _ => Ok(()),
    }
}
