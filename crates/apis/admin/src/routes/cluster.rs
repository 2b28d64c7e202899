//! The status and the history of the cluster, and the log filter of this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_admin_types::error::ErrorCode;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::time;
use super::table::RouteTable;
use crate::context::Context;
use crate::error::AdminError;
use crate::error_codes::respond;
use crate::openapi::responses::{BadRequest, InvalidJson, NotImplemented, ServiceUnavailable};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};
use abide_admin_ports::ClusterStats;
use abide_admin_ports::{ClusterEvent, ClusterEventKind, FilterChange, FilterState, Observer};

const STATS: &str = "/api/v1/cluster/stats";
const EVENTS: &str = "/api/v1/cluster/events";
const LOG_FILTER: &str = "/api/v1/log-filter";

#[derive(OpenApi)]
#[openapi(paths(health, stats, events, log_filter, set_log_filter, reset_log_filter))]
pub(super) struct Api;

#[expect(deprecated, reason = "deprecated routes keep working")]
pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/cluster-health", Policy::Monitor, get(health))
        .route(STATS, Policy::Monitor, get(stats))
        .route(EVENTS, Policy::Operate(Subject::Cluster), get(events))
        .route(
            LOG_FILTER,
            Policy::Operate(Subject::Cluster),
            get(log_filter).put(set_log_filter).delete(reset_log_filter),
        )
}

#[derive(Serialize, ToSchema)]
struct ClusterHealthResponse {
    cluster_name: String,
    metadata_cluster_health: MetadataHealth,
}

#[derive(Serialize, ToSchema)]
struct MetadataHealth {
    /// Nodes with a metadata server.
    members: Vec<u32>,
}

/// Get the name and the metadata servers of the cluster
#[utoipa::path(
    get, path = "/cluster-health", operation_id = "cluster_health", tag = "cluster_health",
    responses(
        (status = 200, description = "The cluster is provisioned.", body = ClusterHealthResponse),
        (status = 503, description = "The cluster is not provisioned."),
    ),
)]
#[deprecated]
async fn health(State(context): State<Arc<Context>>) -> Response {
    match context.engine.membership() {
        Some(membership) => Json(ClusterHealthResponse {
            cluster_name: membership.name,
            metadata_cluster_health: MetadataHealth { members: membership.metadata_servers },
        })
        .into_response(),
        None => respond(&ErrorCode::NotProvisioned, ()),
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct StatsQuery {
    /// Include the load of each member.
    #[serde(default)]
    #[param(default = false)]
    load: bool,
}

/// Get the status of the cluster
///
/// Members, partitions and problems, as `abidectl status` shows them. Values that only an unreachable node knows are
/// null. The status can be a second old.
#[utoipa::path(
    get, path = STATS, operation_id = "cluster_stats", tag = "observability",
    params(StatsQuery),
    responses(
        (status = 200, description = "The status.", body = ClusterStats),
        BadRequest, NotImplemented, ServiceUnavailable,
    ),
)]
async fn stats(State(context): State<Arc<Context>>, Query(query): Query<StatsQuery>) -> Result<Response, AdminError> {
    let stats = observer(&context, STATS)?.stats(query.load).await;
    stats.map(|stats| Json(stats).into_response()).map_err(AdminError::UnknownStatus)
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct EventsQuery {
    /// `next` of the last response, to get only newer events.
    #[serde(default)]
    after: u64,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClusterEvents)]
struct EventsBody {
    events: Vec<EventBody>,
    /// The parameter `after` of the next request.
    next: String,
}

#[derive(Serialize, ToSchema)]
#[schema(as = ClusterEvent)]
struct EventBody {
    #[schema(format = DateTime)]
    at: String,
    #[schema(inline)]
    kind: ClusterEventKind,
    /// The partition with another leader.
    #[schema(required = true)]
    partition: Option<u16>,
    /// The new leader, or the node that failed or returned.
    #[schema(required = true)]
    node: Option<String>,
    /// The former leader.
    #[schema(required = true)]
    from: Option<String>,
    /// The code of the problem, as in the status of the cluster.
    #[schema(required = true)]
    code: Option<String>,
    /// The nodes and partitions that the problem affects.
    subjects: Vec<String>,
    /// The values of the problem, as in the status of the cluster.
    values: BTreeMap<String, String>,
    message: String,
}

/// List leader changes, failed nodes and problems
///
/// The last 1,000 events since this node started, the oldest first. Times are those at which this node noticed the
/// event; problems are checked every 10 seconds.
#[utoipa::path(
    get, path = EVENTS, operation_id = "cluster_events", tag = "observability",
    params(EventsQuery),
    responses((status = 200, description = "The events.", body = EventsBody), BadRequest, NotImplemented),
)]
async fn events(State(context): State<Arc<Context>>, Query(query): Query<EventsQuery>) -> Result<Response, AdminError> {
    let events = observer(&context, EVENTS)?.events(query.after);
    let next = events.last().map_or(query.after, |event| event.number);
    let event = |event: ClusterEvent| EventBody {
        at: time(event.at),
        kind: event.kind,
        partition: event.partition.map(|partition| partition.0),
        node: event.node.map(|node| node.to_string()),
        from: event.from.map(|node| node.to_string()),
        code: event.code,
        subjects: event.subjects,
        values: event.values,
        message: event.message,
    };
    let body = EventsBody { events: events.into_iter().map(event).collect(), next: next.to_string() };
    Ok(Json(body).into_response())
}

/// Get the log filter of this node
#[utoipa::path(
    get, path = LOG_FILTER, operation_id = "get_log_filter", tag = "observability",
    responses(
        (status = 200, description = "The current filter and the configured one.", body = FilterBody),
        NotImplemented,
    ),
)]
async fn log_filter(State(context): State<Arc<Context>>) -> Result<Response, AdminError> {
    change_filter(&context, FilterChange::None)
}

#[derive(Deserialize, ToSchema)]
#[schema(as = LogFilterRequest)]
struct FilterRequest {
    /// In the syntax of RUST_LOG, such as `info,abide_processor=debug`.
    filter: String,
}

/// Change the log filter of this node until it restarts
#[utoipa::path(
    put, path = LOG_FILTER, operation_id = "set_log_filter", tag = "observability",
    request_body = FilterRequest,
    responses(
        (status = 200, description = "The current filter and the configured one.", body = FilterBody),
        BadRequest, InvalidJson, NotImplemented,
    ),
)]
async fn set_log_filter(
    State(context): State<Arc<Context>>,
    Json(request): Json<FilterRequest>,
) -> Result<Response, AdminError> {
    change_filter(&context, FilterChange::Set(request.filter))
}

/// Reset the log filter of this node to the configured one
#[utoipa::path(
    delete, path = LOG_FILTER, operation_id = "reset_log_filter", tag = "observability",
    responses(
        (status = 200, description = "The current filter and the configured one.", body = FilterBody),
        BadRequest, NotImplemented,
    ),
)]
async fn reset_log_filter(State(context): State<Arc<Context>>) -> Result<Response, AdminError> {
    change_filter(&context, FilterChange::Reset)
}

#[derive(Serialize, ToSchema)]
#[schema(as = LogFilter)]
struct FilterBody {
    /// The current filter.
    filter: String,
    /// The configured filter, which applies after a restart.
    configured: String,
}

fn change_filter(context: &Context, change: FilterChange) -> Result<Response, AdminError> {
    let FilterState { filter, configured, refused } = observer(context, LOG_FILTER)?.log_filter(change);
    match refused {
        Some(reason) => Err(AdminError::InvalidLogFilter(reason)),
        None => Ok(Json(FilterBody { filter, configured }).into_response()),
    }
}

fn observer<'a>(context: &'a Context, path: &'static str) -> Result<&'a dyn Observer, AdminError> {
    let observer = context.observer.as_deref();
    observer.ok_or(AdminError::Unavailable(path))
}
