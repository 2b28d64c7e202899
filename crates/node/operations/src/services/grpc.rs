//! Lists the gRPC services of the node port.

use std::sync::Arc;

use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use abide_rpc::proto::cluster::cluster_server::ClusterServer;
use abide_rpc::proto::observe::observe_server::ObserveServer;
use abide_rpc::proto::operations::operations_server::OperationsServer;
use abide_rpc::proto::recovery::recovery_server::RecoveryServer;
use abide_rpc::proto::snapshots::snapshots_server::SnapshotsServer;
use axum::Router;
use axum::middleware::from_fn_with_state;
use tonic::service::Routes;

use super::changes;
use super::cluster::ClusterService;
use super::observe::ObserveService;
use super::operations::OperationsService;
use super::recovery::RecoveryService;
use super::snapshots::SnapshotsService;

/// All services. `restart` stops the node when a change needs that.
pub fn router(
    state: &Arc<NodeState>,
    snapshots: &Arc<SnapshotRepository>,
    restart: Arc<dyn Fn(&str) + Send + Sync>,
) -> Router {
    let cluster = ClusterServer::new(ClusterService { state: Arc::clone(state) });
    // `abidectl metadata put` sends a whole document.
    let operations = OperationsServer::new(OperationsService { state: Arc::clone(state) })
        .max_decoding_message_size(2 * abide_metadata::DOCUMENT_BYTES_MAX);
    let routes = match state.server.get() {
        Some(server) => server.routes().add_service(cluster),
        None => Routes::new(cluster),
    };
    routes
        .add_service(operations)
        .add_service(RecoveryServer::new(RecoveryService {
            state: Arc::clone(state),
            repository: Arc::clone(snapshots),
            restart,
        }))
        .add_service(ObserveServer::new(ObserveService { state: Arc::clone(state) }))
        .add_service(SnapshotsServer::new(SnapshotsService {
            state: Arc::clone(state),
            repository: Arc::clone(snapshots),
        }))
        .into_axum_router()
        .layer(from_fn_with_state(Arc::clone(state), changes::record))
}
