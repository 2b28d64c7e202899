//! Changes which nodes hold and lead partitions, as `abidectl` does.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::table::RouteTable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, NotFound, NotImplemented, ServiceUnavailable};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};
use abide_admin_ports::{NodeChange, NodeChangeRequest, Operator};

const DRAIN: &str = "/api/v1/cluster/nodes/{node}/drain";
const ACTIVATE: &str = "/api/v1/cluster/nodes/{node}/activate";
const MOVE: &str = "/api/v1/cluster/partitions/{partition}/move";
const PIN: &str = "/api/v1/cluster/partitions/{partition}/pin";

#[derive(OpenApi)]
#[openapi(paths(drain, activate, move_leader, pinned, pin, unpin))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route(DRAIN, Policy::Operate(Subject::Cluster), post(drain))
        .route(ACTIVATE, Policy::Operate(Subject::Cluster), post(activate))
        .route(MOVE, Policy::Operate(Subject::Cluster), post(move_leader))
        .route(PIN, Policy::Operate(Subject::Cluster), get(pinned).put(pin).delete(unpin))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ChangeQuery {
    /// Only return the effects.
    #[serde(default)]
    #[param(default = false)]
    dry_run: bool,
    /// The effects of an earlier dry run, one on each line. Further warnings refuse the change.
    confirmed: Option<String>,
    /// Accept fewer replicas than the write quorum. Never accepts data loss.
    #[serde(default)]
    #[param(default = false)]
    force: bool,
}

#[derive(Serialize, ToSchema)]
#[schema(as = NodeChangeEffects)]
struct EffectsBody {
    /// One sentence each.
    effects: Vec<String>,
}

/// Drain a node
///
/// Moves all replicas and leaders to other nodes, like `abidectl nodes drain`. Returns when the change is stored; the
/// data moves afterwards.
#[utoipa::path(
    post, path = DRAIN, operation_id = "drain_node", tag = "placement",
    params(("node" = String, Path, description = "Id or name, such as `N2` or `node2`."), ChangeQuery),
    responses(
        (status = 200, description = "The effects of the change, one sentence each.", body = EffectsBody),
        BadRequest, NotFound, Conflict, NotImplemented, ServiceUnavailable,
    ),
)]
async fn drain(
    State(context): State<Arc<Context>>,
    Path(node): Path<String>,
    Query(query): Query<ChangeQuery>,
) -> Result<Json<EffectsBody>, AdminError> {
    change(operator(&context, DRAIN)?, node, NodeChange::Drain, query).await
}

/// Use a drained node again
#[utoipa::path(
    post, path = ACTIVATE, operation_id = "activate_node", tag = "placement",
    params(("node" = String, Path, description = "Id or name, such as `N2` or `node2`."), ChangeQuery),
    responses(
        (status = 200, description = "The effects of the change, one sentence each.", body = EffectsBody),
        BadRequest, NotFound, Conflict, NotImplemented, ServiceUnavailable,
    ),
)]
async fn activate(
    State(context): State<Arc<Context>>,
    Path(node): Path<String>,
    Query(query): Query<ChangeQuery>,
) -> Result<Json<EffectsBody>, AdminError> {
    let operator = operator(&context, ACTIVATE)?;
    change(operator, node, NodeChange::Activate, query).await
}

async fn change(
    operator: &dyn Operator,
    node: String,
    change: NodeChange,
    query: ChangeQuery,
) -> Result<Json<EffectsBody>, AdminError> {
    let confirmed = query.confirmed.map(|effects| effects.lines().map(str::to_owned).collect());
    let request = NodeChangeRequest { node, change, force: query.force, dry_run: query.dry_run, confirmed };
    let effects = operator.change_node(request).await?;
    Ok(Json(EffectsBody { effects }))
}

#[derive(Deserialize, ToSchema)]
#[schema(as = LeaderRequest)]
struct LeaderBody {
    /// Id or name of the node, such as `N2` or `node2`.
    to: String,
}

impl LeaderBody {
    /// The name of the node. An empty one would select the current leader.
    fn node(self) -> Result<String, AdminError> {
        if self.to.is_empty() {
            let reason = "must name a node".to_owned();
            return Err(AdminError::Field { field: "to", reason });
        }
        Ok(self.to)
    }
}

/// Move the leader of a partition
///
/// The node must have a replica that has caught up. Requests wait during the move.
#[utoipa::path(
    post, path = MOVE, operation_id = "move_partition_leader", tag = "placement",
    params(("partition" = u32, Path)),
    request_body = LeaderBody,
    responses(
        (status = 202, description = "The new leader is taking over."),
        BadRequest, NotFound, Conflict, InvalidJson, NotImplemented, ServiceUnavailable,
    ),
)]
async fn move_leader(
    State(context): State<Arc<Context>>,
    Path(partition): Path<u32>,
    Json(body): Json<LeaderBody>,
) -> Result<StatusCode, AdminError> {
    let operator = operator(&context, MOVE)?;
    operator.move_leader(partition, body.node()?).await?;
    Ok(StatusCode::ACCEPTED)
}

#[derive(Serialize, ToSchema)]
#[schema(as = PreferredLeader)]
struct PinBody {
    /// Id of the node, such as `N2`.
    #[schema(required = true)]
    node: Option<String>,
}

/// Show the preferred leader of a partition
#[utoipa::path(
    get, path = PIN, operation_id = "get_preferred_leader", tag = "placement",
    params(("partition" = u32, Path)),
    responses(
        (
            status = 200,
            description = "The node that leads the partition whenever it can, if there is one.",
            body = PinBody,
        ),
        BadRequest, NotImplemented, ServiceUnavailable,
    ),
)]
async fn pinned(State(context): State<Arc<Context>>, Path(partition): Path<u32>) -> Result<Json<PinBody>, AdminError> {
    let node = operator(&context, PIN)?.pinned_leader(partition).await?;
    Ok(Json(PinBody { node: node.map(|node| node.to_string()) }))
}

/// Prefer a node as the leader of a partition
///
/// The node must have a replica. It leads the partition whenever it can, regardless of its load.
#[utoipa::path(
    put, path = PIN, operation_id = "prefer_leader", tag = "placement",
    params(("partition" = u32, Path)),
    request_body = LeaderBody,
    responses(
        (status = 202, description = "The node takes over if it does not lead yet."),
        BadRequest, NotFound, Conflict, InvalidJson, NotImplemented, ServiceUnavailable,
    ),
)]
async fn pin(
    State(context): State<Arc<Context>>,
    Path(partition): Path<u32>,
    Json(body): Json<LeaderBody>,
) -> Result<StatusCode, AdminError> {
    let operator = operator(&context, PIN)?;
    operator.pin_leader(partition, Some(body.node()?)).await?;
    Ok(StatusCode::ACCEPTED)
}

/// Allow all nodes to lead a partition
#[utoipa::path(
    delete, path = PIN, operation_id = "allow_other_leaders", tag = "placement",
    params(("partition" = u32, Path)),
    responses(
        (status = 200, description = "Balancing can move the leader again."),
        BadRequest, NotFound, Conflict, NotImplemented, ServiceUnavailable,
    ),
)]
async fn unpin(State(context): State<Arc<Context>>, Path(partition): Path<u32>) -> Result<StatusCode, AdminError> {
    let operator = operator(&context, PIN)?;
    operator.pin_leader(partition, None).await?;
    Ok(StatusCode::OK)
}

fn operator<'a>(context: &'a Context, path: &'static str) -> Result<&'a dyn Operator, AdminError> {
    let operator = context.operator.as_deref();
    operator.ok_or(AdminError::Unavailable(path))
}
