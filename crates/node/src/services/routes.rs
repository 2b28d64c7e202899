//! The gRPC services and HTTP paths of the node port.

use std::sync::Arc;

use abide_admin::MetricsText;
use abide_processor::SnapshotRepository;
use abide_rpc::proto::cluster::cluster_server::ClusterServer;
use abide_rpc::proto::observe::observe_server::ObserveServer;
use abide_rpc::proto::operations::operations_server::OperationsServer;
use abide_rpc::proto::recovery::recovery_server::RecoveryServer;
use abide_rpc::proto::snapshots::snapshots_server::SnapshotsServer;
use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use tonic::service::Routes;

use super::changes;
use super::cluster::ClusterService;
use super::observe::ObserveService;
use super::operations::OperationsService;
use super::recovery::RecoveryService;
use super::snapshots::SnapshotsService;
use crate::error::FatalSender;
use crate::listen::{metrics_port, node_port};
use crate::state::NodeState;
use crate::status::health;

/// Everything that the node port serves except connections of other nodes.
pub(crate) fn router(
    state: &Arc<NodeState>,
    metrics: &MetricsText,
    snapshots: &Arc<SnapshotRepository>,
    fatal: &FatalSender,
) -> Router {
    grpc(state, snapshots, fatal)
        .into_axum_router()
        .layer(from_fn_with_state(Arc::clone(state), changes::record))
        .merge(http(state, metrics))
        .fallback(node_port::not_found)
}

/// What the node port serves to clients without a certificate, if certificates are required: health checks and metrics.
pub(crate) fn open_router(state: &Arc<NodeState>, metrics: &MetricsText) -> Router {
    http(state, metrics).fallback(node_port::unauthenticated)
}

fn grpc(
    state: &Arc<NodeState>,
    snapshots: &Arc<SnapshotRepository>,
    fatal: &FatalSender,
) -> Routes {
    let cluster = ClusterServer::new(ClusterService {
        state: Arc::clone(state),
    });
    let routes = match state.server.get() {
        Some(server) => server.routes().add_service(cluster),
        None => Routes::new(cluster),
    };
    routes
        .add_service(OperationsServer::new(OperationsService {
            state: Arc::clone(state),
        }))
        .add_service(RecoveryServer::new(RecoveryService {
            state: Arc::clone(state),
            fatal: fatal.clone(),
        }))
        .add_service(ObserveServer::new(ObserveService {
            state: Arc::clone(state),
        }))
        .add_service(SnapshotsServer::new(SnapshotsService {
            state: Arc::clone(state),
            repository: Arc::clone(snapshots),
        }))
}

fn http(state: &Arc<NodeState>, metrics: &MetricsText) -> Router {
    let health = {
        let state = Arc::clone(state);
        move || async move { health::report(&state) }
    };
    let ready = {
        let state = Arc::clone(state);
        move || async move { health::ready(&state) }
    };
    Router::new()
        .route("/health", get(health))
        .route("/health/live", get(health::live))
        .route("/health/ready", get(ready))
        .route("/metrics", metrics_port::route(metrics))
}
