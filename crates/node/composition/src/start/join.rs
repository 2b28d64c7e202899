//! Joins the cluster, or creates it if the configuration says so.

use std::future::pending;
use std::time::Duration;

use abide_metadata::{JoinError, Joined, Metadata, Supports};
use abide_node_operations::kubernetes::{StatefulSet, replacing};
use abide_node_status::state::{JoinBlocker, NodeState};
use abide_partition_store::PartitionStores;
use abide_types::NodeIncarnation;
use futures::FutureExt as _;

use crate::error::NodeError;
use crate::storage::{data_dir, outdated};

/// A join that takes longer than this is logged with its reason.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(2);
/// The pause between two attempts to replace a former self.
const REPLACE_AFTER: Duration = Duration::from_secs(3);

/// Registers this start of the node with the cluster. A pod with a new volume waits until it has replaced its former
/// self. A node at a new address first waits for an operator, without a time limit.
pub(super) async fn join(state: &NodeState) -> Result<(Metadata, Joined), NodeError> {
    if let Some(change) = state.pending_move() {
        tracing::warn!("not joining the cluster: {change}");
        change.confirmed().await;
    }
    let Some(set) = StatefulSet::of(&state.config) else {
        return register(state).await;
    };
    loop {
        let joined = register(state).await;
        let Err(NodeError::Join(JoinError::NameTaken { node: former, .. })) = joined else {
            return joined;
        };
        state.former_self.get_or_init(|| former);
        let removed = match replacing::is_former_self(state, &set, former).boxed().await {
            Ok(true) => replacing::remove(state, former).boxed().await,
            Ok(false) => return joined,
            Err(reason) => Err(reason),
        };
        match removed {
            Ok(()) => {
                tracing::warn!(%former, "removed the former node of this pod, whose volume is lost")
            }
            Err(reason) => {
                tracing::warn!(reason, "{}", state.join_blocker());
                tokio::time::sleep(REPLACE_AFTER).await;
            }
        }
    }
}

/// Waits up to `initialization-timeout` for a cluster.
async fn register(state: &NodeState) -> Result<(Metadata, Joined), NodeError> {
    let config = &state.config;
    let log_wait = async {
        tokio::time::sleep(LOG_WAIT_AFTER).await;
        tracing::info!(
            addresses = ?config.metadata_client.addresses,
            reason = %state.join_blocker(),
            errors = state.errors_of_join(),
            "not a member of a cluster yet"
        );
        pending::<()>().await;
    };
    let timeout = config.initialization_timeout;
    let fingerprint = data_dir::fingerprint(&config.node_dir()).and_then(|hex| u64::from_str_radix(&hex, 16).ok());
    tokio::select! {
        joined = abide_node_member::join(state, fingerprint) => Ok(joined?),
        () = log_wait => unreachable!("this future never ends"),
        () = tokio::time::sleep(timeout) => Err(timed_out(state)),
    }
}

/// The error after `initialization-timeout`. It advises creating a cluster only if there is no sign of an existing one.
fn timed_out(state: &NodeState) -> NodeError {
    let config = &state.config;
    let waited = state.config.initialization_timeout;
    if let JoinBlocker::Quarantined(quarantine) = state.join_blocker() {
        return NodeError::Quarantined { waited, quarantine };
    }
    let obstacle = state.server.get().and_then(|server| server.provisioning_obstacle());
    let errors = state.errors_of_join().map(|errors| format!(" ({errors})")).unwrap_or_default();
    let reason = match obstacle {
        _ if state.join_blocker() == JoinBlocker::Certificate => format!("the certificate is invalid{errors}"),
        Some(obstacle) => obstacle,
        None if !data_dir::is_claimed(&config.node_dir()) => {
            let addresses = config.metadata_client.addresses.join(", ");
            return NodeError::NoCluster { waited, addresses, errors };
        }
        None => format!("no majority of the cluster that owns the data directory has answered{errors}"),
    };
    NodeError::NotJoined { waited, reason }
}

/// Checks that the data in this node's directory belongs to the cluster that it has joined. Partition stores from an older
/// copy of the directory are marked as unproven.
pub(super) async fn claim_data(
    state: &NodeState,
    metadata: &Metadata,
    stores: Option<&PartitionStores>,
) -> Result<(), NodeError> {
    let mut views = metadata.watch();
    let view = views.wait_for(|view| view.cluster.is_some()).await;
    // An error means that the node stops.
    let Some(cluster) = view.ok().and_then(|view| view.cluster.clone()) else {
        return Ok(());
    };
    let directory = state.config.node_dir();
    if let Some(stores) = stores
        && outdated::is_replacing(&directory).map_err(NodeError::MoveAside)?
    {
        abide_processor::doubt_stores(stores, cluster.partitions).map_err(NodeError::MoveAside)?;
    }
    outdated::finish(&directory).map_err(NodeError::MoveAside)?;
    Ok(data_dir::claim(&directory, cluster.fingerprint, &cluster.former_fingerprints)?)
}

/// Fails if this process cannot stay in its cluster, for example because its version is too old. A running member also
/// finds that out, but it may have accepted calls by then, which its exit would reset.
pub(super) fn check_membership(metadata: &Metadata, joined: Joined, supports: &Supports) -> Result<(), NodeError> {
    let own = NodeIncarnation { node: joined.node, generation: joined.generation };
    match abide_node_member::check_membership(&metadata.view(), own, supports) {
        Some(exclusion) => Err(exclusion.into()),
        None => Ok(()),
    }
}
