//! Opens the databases that the node's roles need, all at the same time.

use std::path::PathBuf;
use std::sync::Arc;

use abide_log_server::{LogServer, LogServerOptions, StoreError};
use abide_metadata::{MetadataServer, ServerFailure};
use abide_node_member::Storage;
use abide_node_status::joining;
use abide_node_status::machine::sizing;
use abide_node_status::state::NodeState;
use abide_partition_store::PartitionStores;
use abide_processor::SnapshotRepository;
use abide_types::{Role, error_chain};

use crate::error::{FatalSender, NodeError};
use crate::options;
use crate::storage::{compaction_thread, data_dir, outdated, partition_stores, spare_copies};

/// Opens the databases. From then on, a failed database stops the node.
pub(super) async fn open(
    state: &Arc<NodeState>,
    snapshots: Arc<SnapshotRepository>,
    fatal: &FatalSender,
) -> Result<Storage, NodeError> {
    let former = outdated::move_aside(&state.config.node_dir()).map_err(NodeError::MoveAside)?;
    let node_dir = state.config.node_dir();
    blocking(move || {
        spare_copies::repair_all(&node_dir);
        Ok(())
    })
    .await?;
    compaction_thread::start(sizing(&state.config).compaction_threads());
    let ((), log_server, stores) = tokio::try_join!(
        open_metadata_server(state, fatal, former),
        open_log_server(state, fatal),
        open_partition_stores(state)
    )?;
    let fatal = fatal.clone();
    let path = partition_stores_dir(state);
    Ok(Storage {
        log_server,
        stores,
        snapshots,
        on_failed_stores: Arc::new(move |reason| fatal.storage_failed(&path, reason)),
    })
}

async fn open_metadata_server(
    state: &NodeState,
    fatal: &FatalSender,
    former_directory: Option<u64>,
) -> Result<(), NodeError> {
    if !has_role(state, Role::MetadataServer) {
        return Ok(());
    }
    let path = state.config.node_dir().join("metadata");
    let description = joining::description(state);
    let mut options = joining::metadata_options(state);
    options.former_directory = former_directory;
    let has_joined_before = data_dir::is_claimed(&state.config.node_dir());
    options.has_joined_before = has_joined_before;
    let server = MetadataServer::start(&path, description, options).await?;
    if has_joined_before && former_directory.is_none() && server.status().node.is_none() {
        tracing::warn!(directory = %path.display(), "the metadata of this node is missing; waiting for its cluster");
    }
    let watch = watch_metadata_server(server.clone(), fatal.clone(), path);
    tokio::spawn(abide_supervisor::guard("metadata server watch", watch));
    state.server.get_or_init(|| server);
    Ok(())
}

async fn open_log_server(state: &NodeState, fatal: &FatalSender) -> Result<Option<Arc<LogServer>>, NodeError> {
    if !has_role(state, Role::LogServer) {
        return Ok(None);
    }
    let path = state.config.node_dir().join("log");
    let fatal = fatal.clone();
    let failed_path = path.clone();
    let options = LogServerOptions {
        fatal: Arc::new(move |error: &StoreError| {
            fatal.storage_failed(&failed_path, error_chain(error));
        }),
        ..options::log_server(&state.config)
    };
    blocking(move || Ok(Some(LogServer::open(&path, options)?))).await
}

async fn open_partition_stores(state: &NodeState) -> Result<Option<Arc<PartitionStores>>, NodeError> {
    if !has_role(state, Role::Worker) {
        return Ok(None);
    }
    let path = partition_stores_dir(state);
    let options = options::stores(&state.config);
    blocking(move || Ok(Some(partition_stores::open(&path, options)?))).await
}

fn partition_stores_dir(state: &NodeState) -> PathBuf {
    state.config.node_dir().join("partitions")
}

fn has_role(state: &NodeState, role: Role) -> bool {
    state.config.roles.contains(&role)
}

/// Runs a function that waits for the disk on a thread of its own.
async fn blocking<T: Send + 'static>(
    open: impl FnOnce() -> Result<T, NodeError> + Send + 'static,
) -> Result<T, NodeError> {
    let opened = tokio::task::spawn_blocking(open).await;
    opened.unwrap_or_else(|error| Err(NodeError::Component(error.to_string())))
}

/// Stops the node when its metadata server fails.
async fn watch_metadata_server(server: MetadataServer, fatal: FatalSender, directory: PathBuf) {
    let mut failure = server.failure();
    let failed = failure.wait_for(Option::is_some).await;
    let Ok(Some(failure)) = failed.as_deref().cloned() else {
        return;
    };
    match failure {
        ServerFailure::Raft(reason) => fatal.storage_failed(&directory, reason),
        ServerFailure::Superseded(reason) => fatal.send(NodeError::RestartRequired(reason)),
        ServerFailure::Outdated { directory: id, .. } => {
            let marked = outdated::mark(directory.parent().unwrap_or(&directory), id);
            fatal.send(marked.map_or_else(NodeError::MoveAside, |()| NodeError::Outdated(failure)));
        }
        ServerFailure::Diverged { .. } => fatal.send(NodeError::Diverged(failure)),
        ServerFailure::Removed { node } => fatal.send(NodeError::Removed { node }),
    }
}
