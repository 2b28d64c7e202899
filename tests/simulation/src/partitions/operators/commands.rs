//! Commands of operators, which run while clients call the cluster. None of them may lose anything or
//! stop a partition for long. Start at [`operate`], and at [`operate_amid_faults`] for commands whose nodes fail.

use std::time::Duration;

use abide_metadata::NodeState;
use abide_rpc::proto::operations::change_node::Change;

use super::backups::restore_backup;
use super::machines::replace_machine;
use super::recover_logs::recover_logs;
use super::requests::{Answer, Command, wait_for_drain, wait_for_replication, wait_for_status};
use super::waits::{MOVED_MAX, wait_until_complete};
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
        2 if cluster.count() > 3 => drain(cluster, parts, host),
        3 => rebuild_stores(cluster, parts, host),
        4 => recover_logs(cluster, parts, host),
        _ => change_replication(cluster, parts, host),
    }
}

/// Runs a random command while nodes fail. It may be interrupted.
pub(crate) fn operate_amid_faults(cluster: &mut ControlPlane, parts: &Parts) {
    let [host, other] = [(); 2].map(|()| cluster.random().index(cluster.count()));
    let command = match cluster.random().index(4) {
        0 => return replace_disks(cluster, parts, host),
        1 => random_replication(cluster),
        2 => Command::node(Change::Drain, other),
        _ => Command::node(Change::Activate, other),
    };
    cluster.send_command(command.send(&cluster.ctl(host)));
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

/// Waits for the commands that are still on their way, and lets all nodes participate again.
pub(crate) fn end_drains(cluster: &mut ControlPlane) -> Result<(), Violation> {
    cluster.finish_commands()?;
    cluster.settle(RECOVERY_MAX)?;
    let view = cluster.checks().newest_view();
    for host in 0..cluster.count() {
        let entry = view.nodes.by_name(&node_name(host));
        if entry.is_some_and(|(_, entry)| entry.state == NodeState::Draining) {
            Command::node(Change::Activate, host).insist(cluster, 0)?;
        }
    }
    Ok(())
}

/// Deletes the partition stores of a node, which copies them from the others.
fn rebuild_stores(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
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
pub fn recover_outdated_metadata(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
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
fn recover_metadata(cluster: &mut ControlPlane, parts: &Parts, survivor: HostId) -> Result<(), Violation> {
    recover_soon(cluster, survivor)?;
    cluster.start_all();
    // An outdated survivor can restore a drain that had ended.
    cluster.settle(MOVED_MAX)?;
    end_drains(cluster)?;
    wait_until_complete(cluster, parts, MOVED_MAX)?;
    wait_for_status(cluster, survivor, |problem| problem.code.starts_with("metadata-"))
}

/// Moves everything away from a node, and then lets it participate again.
pub(crate) fn drain(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
    tracing::info!(host, "drain");
    let via = cluster.random().index(cluster.count());
    let drain = Command::node(Change::Drain, host).send(&cluster.ctl(via));
    if cluster.ask(drain)? == Answer::Accepted {
        wait_for_drain(cluster, via, &node_name(host))?;
    }
    Command::node(Change::Activate, host).insist(cluster, via)?;
    wait_until_complete(cluster, parts, MOVED_MAX)
}

fn change_replication(cluster: &mut ControlPlane, parts: &Parts, via: HostId) -> Result<(), Violation> {
    random_replication(cluster).insist(cluster, via)?;
    // A new log server may never overtake busy clients.
    if parts.settings().catches_up_slowly() {
        cluster.run_for(Duration::from_secs(5))?;
    } else {
        wait_for_replication(cluster, via)?;
    }
    wait_until_complete(cluster, parts, MOVED_MAX)
}

fn random_replication(cluster: &ControlPlane) -> Command {
    let (replicas, write_quorum) = cluster.random().one_of([(3, 2), (3, 3), (2, 2), (0, 0)]);
    Command::Replication(replicas, write_quorum)
}
