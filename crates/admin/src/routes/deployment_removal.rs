//! Deletes a deployment, if nothing needs it any more.

use std::sync::Arc;

use abide_partition_client::search::{Search, StatusFilter};
use abide_schema::Schema;
use abide_types::DeploymentId;
use axum::extract::{Path, State};
use http::StatusCode;
use serde::Deserialize;
use utoipa::IntoParams;

use super::bodies::deployment_id;
use crate::context::Context;
use crate::document_change::SchemaChange;
use crate::error::{AdminError, ReleaseError};
use crate::openapi::responses::{BadRequest, Conflict, NotFound, ServerError};
use crate::request::Query;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct DeleteQuery {
    /// Delete it although it receives or runs invocations. Those that are pinned to it cannot continue.
    #[serde(default)]
    force: bool,
}

/// Delete a deployment
///
/// Without `force`, only one that receives no new invocations and has no unfinished ones. The candidate of a ramp cannot be
/// deleted.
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
    Query(DeleteQuery { force }): Query<DeleteQuery>,
) -> Result<StatusCode, AdminError> {
    let id = deployment_id(id)?;
    if !force {
        check_traffic(&context.schema(), id, force)?;
        let search = Search {
            status: Some(StatusFilter::Unfinished),
            deployment: Some(id),
            ..Search::default()
        };
        let partitions = context.engine.partitions();
        let count = partitions
            .search_newest(&search, &|_| true, 0, false)
            .await?
            .count;
        if 0 < count {
            return Err(ReleaseError::HasInvocations(id, count).into());
        }
    }
    let mut tried = false;
    context
        .change_schema(|schema| {
            check_traffic(schema, id, force)?;
            // Later attempts find nothing if the first succeeded and its acknowledgement was lost.
            let next = schema.without_deployment(id);
            match (next, std::mem::replace(&mut tried, true)) {
                (None, false) => Err(AdminError::NoDeploymentToDelete(id)),
                (next, _) => Ok(SchemaChange { next, answer: () }),
            }
        })
        .await?;
    tracing::info!(deployment = %id, "deployment deleted");
    Ok(StatusCode::ACCEPTED)
}

/// Fails if the traffic of a deployment forbids its deletion.
pub(super) fn check_traffic(
    schema: &Schema,
    id: DeploymentId,
    force: bool,
) -> Result<(), ReleaseError> {
    if schema.ramp(id).is_some() {
        return Err(ReleaseError::IsCandidate(id));
    }
    match schema.services().find(|service| service.deployment == id) {
        Some(service) if !force => Err(ReleaseError::HasTraffic(id, service.name.clone())),
        _ => Ok(()),
    }
}
