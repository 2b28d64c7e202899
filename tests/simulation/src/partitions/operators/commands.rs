//! Commands of operators, which run while clients call the cluster. None of them may lose anything or
//! stop a partition for long. Start at [`operate`], and at [`operate_amid_faults`] for commands whose nodes fail.

use std::time::Duration;

use abide_clock::sleep;
use abide_log::BoxFuture;
use abide_metadata::{ClusterDocument, Metadata, NodeState, Nodes, Replication, Txn};

use super::backups::restore_backup;
use super::machines::replace_machine;
use super::recover_logs::recover_logs;
use super::waits::{MOVED_MAX, RETRY_AFTER, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::{RECOVERY_MAX, recover_soon};
use crate::coverage;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// Waits until the cluster is healthy, then runs a random command and waits for its effect.
pub(crate) fn operate(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    let host = cluster.random().index(cluster.count());
    coverage::count_fault();
    match cluster.random().index(8) {
        0 => replace_machine(cluster, parts, host),
        1 => recover_metadata(cluster, parts, host),
        6 => recover_outdated_metadata(cluster, parts),
        7 => restore_backup(cluster, parts),
        2 if 3 < cluster.count() => drain(cluster, parts, host),
        3 => rebuild_stores(cluster, parts, host),
        4 => recover_logs(cluster, parts, host),
        _ => change_replication(cluster, parts),
    }
}

/// Runs a random command while nodes fail. It may be interrupted.
pub(crate) fn operate_amid_faults(cluster: &mut ControlPlane, parts: &Parts) {
    let (host, node) = (
        cluster.random().index(cluster.count()),
        node_name(cluster.random().index(cluster.count())),
    );
    match cluster.random().index(4) {
        0 => replace_disks(cluster, parts, host),
        1 => {
            let replication = random_replication(cluster);
            let change = move |metadata: &Metadata| with_replication(metadata, replication);
            cluster.begin_command(host, |metadata| commit(metadata, change));
        }
        index => {
            let state = [NodeState::Draining, NodeState::Active][index - 2];
            tracing::info!(node, ?state, "change the state of a node");
            let change = move |metadata: &Metadata| with_state(metadata, &node, state);
            cluster.begin_command(host, |metadata| commit(metadata, change));
        }
    }
}

/// Replaces the disks of a node's logs and partition stores with empty ones, if any machine can be lost.
fn replace_disks(cluster: &mut ControlPlane, parts: &Parts, host: HostId) {
    let view = cluster.view(host);
    let is_complete = view.is_some_and(|view| parts.replicas.incomplete(&view).is_none());
    if is_complete && cluster.is_settled() {
        tracing::info!(host, "replace the disks");
        cluster.cut_power(host);
        parts.engines[host].wipe();
    }
}

/// Lets all nodes participate again. The document is written in any case, so that a drain that is still on its way fails.
pub(crate) fn end_drains(cluster: &mut ControlPlane) -> Result<(), Violation> {
    cluster.abort_commands();
    change(cluster, |metadata| {
        let mut nodes = Nodes::clone(&metadata.view().nodes);
        for entry in nodes.nodes.values_mut() {
            if entry.state == NodeState::Draining {
                entry.state = NodeState::Active;
            }
        }
        Txn::new().replace(&nodes)
    })
}

/// Deletes the partition stores of a node, which copies them from the others.
fn rebuild_stores(
    cluster: &mut ControlPlane,
    parts: &Parts,
    host: HostId,
) -> Result<(), Violation> {
    tracing::info!(host, "delete the partition stores");
    cluster.kill(host);
    parts.engines[host].remove_stores();
    cluster.start(host);
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// Recovers the metadata from a server that misses the last epochs and segments.
///
/// # Errors
/// A rule did not hold, for example because records were lost.
pub fn recover_outdated_metadata(
    cluster: &mut ControlPlane,
    parts: &Parts,
) -> Result<(), Violation> {
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    let survivor = cluster.random().index(cluster.count());
    tracing::info!(survivor, "the metadata of a server becomes outdated");
    cluster.cut_power(survivor);
    cluster.run_for(Duration::from_secs(3))?;
    // Its leaders move, and the restarted node needs new epochs.
    let restarted = (survivor + 1) % cluster.count();
    cluster.kill(restarted);
    cluster.start(restarted);
    cluster.run_for(Duration::from_secs(5))?;
    recover_metadata(cluster, parts, survivor)
}

/// Recovers the metadata after the other servers have lost theirs.
fn recover_metadata(
    cluster: &mut ControlPlane,
    parts: &Parts,
    survivor: HostId,
) -> Result<(), Violation> {
    recover_soon(cluster, survivor)?;
    cluster.start_all();
    // An outdated survivor can restore a drain that had ended.
    cluster.settle(MOVED_MAX)?;
    end_drains(cluster)?;
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// Moves everything away from a node, and then lets it participate again.
fn drain(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
    tracing::info!(host, "drain");
    let name = node_name(host);
    set_state(cluster, &name, NodeState::Draining)?;
    cluster.wait("a drained node keeps replicas", MOVED_MAX, |cluster| {
        cluster.view(0).is_some_and(|view| {
            let drained = view.nodes.by_name(&name).map(|(node, _)| node);
            let mut entries = view.partition_table.partitions.values();
            drained.is_some_and(|node| entries.all(|entry| !entry.replicas.contains(&node)))
        })
    })?;
    set_state(cluster, &name, NodeState::Active)?;
    wait_until_complete(cluster, parts, MOVED_MAX)
}

fn set_state(cluster: &mut ControlPlane, name: &str, state: NodeState) -> Result<(), Violation> {
    let name = name.to_owned();
    change(cluster, move |metadata| with_state(metadata, &name, state))
}

fn with_state(metadata: &Metadata, name: &str, state: NodeState) -> Txn {
    let mut nodes = Nodes::clone(&metadata.view().nodes);
    let found = nodes.by_name(name).map(|(node, _)| node);
    let entry = found.and_then(|node| nodes.nodes.get_mut(&node));
    if let Some(entry) = entry {
        entry.state = state;
    }
    Txn::new().replace(&nodes)
}

fn change_replication(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let replication = random_replication(cluster);
    change(cluster, move |metadata| {
        with_replication(metadata, replication)
    })?;
    cluster.run_for(Duration::from_secs(5))?;
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// The number of replicas and the write quorum. Zero is the default.
fn random_replication(cluster: &ControlPlane) -> (u8, u8) {
    let (replicas, write_quorum) = [(3, 2), (3, 3), (2, 2), (0, 0)][cluster.random().index(4)];
    tracing::info!(replicas, write_quorum, "change the replication");
    (replicas, write_quorum)
}

fn with_replication(metadata: &Metadata, (replicas, write_quorum): (u8, u8)) -> Txn {
    let cluster = metadata.view().cluster.clone();
    let mut cluster = cluster.map_or_else(Default::default, |found| ClusterDocument::clone(&found));
    cluster.replication = Replication {
        replicas,
        write_quorum,
        ..cluster.replication
    };
    Txn::new().replace(&cluster)
}

/// Commits a change of the metadata while the cluster is healthy.
fn change(
    cluster: &mut ControlPlane,
    change: impl Fn(&Metadata) -> Txn + Send + 'static,
) -> Result<(), Violation> {
    cluster.operate(0, |metadata| commit(metadata, change))
}

/// Commits a change of the metadata, and repeats it until it succeeds.
async fn commit(metadata: Metadata, change: impl Fn(&Metadata) -> Txn + Send + 'static) {
    loop {
        let commit: BoxFuture<'_, _> = Box::pin(metadata.commit(change(&metadata)));
        match commit.await {
            Ok(_) => return,
            Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}
