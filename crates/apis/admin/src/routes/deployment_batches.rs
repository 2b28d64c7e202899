//! Deletes many deployments with one change of the schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_admin_types::error::ErrorDescriptionResponse;
use abide_admin_types::services;
use abide_types::DeploymentId;
use axum::extract::{Extension, State};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::bodies::Parsed;
use super::deployment_removal::check_traffic;
use super::deployment_warnings::{warn_of_ended_ramps, warn_of_settings};
use crate::context::Context;
use crate::error::{AdminError, BATCH_MAX};
use crate::openapi::responses::{BadRequest, Conflict, ServerError};
use crate::request::{Json, Rejection, Warnings};

#[derive(Deserialize, ToSchema)]
#[schema(as = BulkDeleteDeploymentsRequest)]
pub(super) struct DeleteBody {
    #[schema(value_type = Vec<services::DeploymentId>, max_items = 1000)]
    deployment_ids: Vec<Parsed<DeploymentId>>,
    /// Required.
    #[serde(default)]
    #[schema(default = false)]
    force: bool,
}

#[derive(Serialize, ToSchema)]
#[schema(as = BulkDeleteDeploymentsResponse)]
pub(super) struct DeletedBody {
    #[schema(value_type = Vec<services::DeploymentId>)]
    succeeded: Vec<String>,
    failed: Vec<FailedBody>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = FailedDeploymentDeletion)]
struct FailedBody {
    #[schema(value_type = services::DeploymentId)]
    deployment_id: String,
    #[schema(inline)]
    reason: DeletionFailure,
    /// Description of the error.
    error: String,
}

/// Why a deployment was not deleted.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum DeletionFailure {
    NotFound,
}

/// Delete many deployments
///
/// Deletes up to 1000 deployments with one change. Invocations that are pinned to them fail until they are resumed at
/// another deployment.
#[utoipa::path(
    post, path = "/deployments/bulk-delete", operation_id = "bulk_delete_deployments", tag = "deployment",
    request_body = DeleteBody,
    responses(
        (status = 200, description = "The deleted deployments, and those that do not exist.", body = DeletedBody),
        (status = 501, description = "`force` is not set.", body = ErrorDescriptionResponse),
        BadRequest, Conflict, ServerError,
    ),
)]
pub(super) async fn delete(
    State(context): State<Arc<Context>>,
    Extension(warnings): Extension<Warnings>,
    body: Result<Json<DeleteBody>, Rejection>,
) -> Result<Json<DeletedBody>, AdminError> {
    let Json(DeleteBody { deployment_ids, force }) = body.map_err(|rejection| AdminError::Body(rejection.text))?;
    if deployment_ids.len() > BATCH_MAX {
        return Err(AdminError::BatchTooLarge(deployment_ids.len()));
    }
    if !force && !deployment_ids.is_empty() {
        return Err(AdminError::NeedsForce);
    }
    let ids: BTreeSet<_> = deployment_ids.into_iter().map(|id| id.0).collect();
    let mut known = BTreeSet::<DeploymentId>::new();
    let before = context.stored_schema().await?;
    let after = context
        .change_schema(|schema| {
            ids.iter().try_for_each(|id| check_traffic(schema, *id, true))?;
            // Later attempts find nothing if the first succeeded and its acknowledgement was lost.
            let found = ids.iter().filter(|id| schema.deployment(**id).is_some());
            let found: BTreeSet<_> = found.copied().collect();
            known.extend(&found);
            Ok(schema.without_deployments(&found))
        })
        .await?;
    warn_of_ended_ramps(&warnings, &before, &after);
    warn_of_settings(&warnings, "", &before, &after);
    for deployment in &known {
        tracing::info!(%deployment, "deployment deleted");
    }
    let failed = ids.difference(&known).map(|id| FailedBody {
        deployment_id: id.to_string(),
        reason: DeletionFailure::NotFound,
        error: AdminError::DeploymentNotFound(*id).to_string(),
    });
    Ok(Json(DeletedBody { failed: failed.collect(), succeeded: known.iter().map(DeploymentId::to_string).collect() }))
}
