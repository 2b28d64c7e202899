//! Deletes a deployment, if nothing needs it any more.

use std::sync::Arc;

use abide_inspection::dependents::dependents;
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
        check_work(&context, &before, id).await?;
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

/// Fails if accepted work needs a deployment.
async fn check_work(context: &Context, schema: &Schema, id: DeploymentId) -> Result<(), AdminError> {
    let deployment = schema.deployment(id).ok_or(AdminError::NoDeploymentToDelete(id))?;
    let runs_there = |service: &str, handler: &str| {
        schema.resolve_retained(service, handler).is_ok_and(|resolved| resolved.deployment == id)
    };
    let refuse = |service: &str, handler: &str, work: String, advice: &str| {
        Err(ReleaseError::HasHandler(id, format!("{service}/{handler}"), work, advice.to_owned()).into())
    };
    if let Some(subscription) =
        schema.subscriptions().find(|subscription| runs_there(&subscription.service, &subscription.handler))
    {
        return refuse(
            &subscription.service,
            &subscription.handler,
            format!("the invocations of subscription {}", subscription.id),
            "delete the subscription",
        );
    }
    // Also paused and ended schedules, which can be resumed and backfilled.
    for schedule in context.engine.schedules().await? {
        if let Some(definition) =
            schedule.definition.filter(|definition| runs_there(&definition.service, &definition.handler))
        {
            let work = format!("the invocations of schedule '{}'", schedule.name);
            return refuse(&definition.service, &definition.handler, work, "change or delete the schedule");
        }
    }
    let found = dependents(context.engine.partitions(), schema, deployment).await?;
    if let Some(((service, handler), count)) = found.waiting.first_key_value() {
        let advice = format!(
            "wait for the invocations that \
             `abide invocations list --service {service} --handler {handler} --status unfinished` shows, cancel them"
        );
        return refuse(service, handler, format!("unfinished invocations ({count})"), &advice);
    }
    match found.started {
        0 => Ok(()),
        count => Err(ReleaseError::HasInvocations(id, count).into()),
    }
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
