//! The gRPC services and HTTP paths of the node port.

use std::sync::Arc;

use abide_admin_ports::MetricsText;
use abide_node_operations::services::grpc;
use abide_node_status::health;
use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use axum::Router;
use axum::routing::get;

use crate::error::{FatalSender, NodeError};
use crate::listen::{metrics_port, node_port};

/// Everything that the node port serves except connections of other nodes.
pub(crate) fn router(
    state: &Arc<NodeState>,
    metrics: &MetricsText,
    snapshots: &Arc<SnapshotRepository>,
    fatal: &FatalSender,
) -> Router {
    let fatal = fatal.clone();
    let restart = move |reason: &str| fatal.send(NodeError::RestartRequired(reason.to_owned()));
    grpc::router(state, snapshots, Arc::new(restart)).merge(http(state, metrics)).fallback(node_port::not_found)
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
