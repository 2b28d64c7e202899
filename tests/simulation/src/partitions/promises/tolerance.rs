//! Inflicts the failures that status and `--wait` allow. Start at [`fail_as_claimed`] and [`lose_disks_after_wait`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_rpc::proto::cluster::ClusterStatus;
use abide_types::NodeId;

use super::commands::undo_node_changes;
use super::operator::{NOTICED_AFTER, Operator};
use crate::control::hosts::HostId;
use crate::coverage;
use crate::partitions::operators::requests::{Command, wait_for_replication};
use crate::world::Violation;

/// A change of the metadata that was on its way when nodes failed is known after this time.
const COMMITTED_AFTER: Duration = Duration::from_millis(100);

/// How many further nodes, and how many zones, may fail according to a status.
pub(super) fn claim(status: &ClusterStatus) -> (usize, usize) {
    let tolerance = status.tolerance.unwrap_or_default();
    (tolerance.nodes as usize, tolerance.zones() as usize)
}

/// Fails as many nodes or zones as status allows now. Everything must still serve. The nodes stay down.
pub(super) fn fail_as_claimed(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let before = quorums(operator);
    let (nodes, zones) = claim(&operator.status()?.unwrap_or_default());
    let random = operator.cluster.random();
    let running = operator.running();
    let (victims, allowed) = if zones > 0 && random.chance(0.6) {
        (in_zones(operator, zones), format!("{zones} zones"))
    } else {
        (random.sample(running, nodes), format!("{nodes} nodes"))
    };
    if victims.is_empty() {
        return Ok(());
    }
    operator.begin_failure(&victims);
    operator.cluster.run_for(COMMITTED_AFTER)?;
    // A status describes one moment. A change that an operator has ordered can lower the tolerance right after it.
    let is_outdated = quorums(operator) != before;
    operator.cluster.run_for(NOTICED_AFTER)?;
    if is_outdated {
        return Ok(());
    }
    operator.expect_service(&format!("the failure of the hosts {victims:?}, although status allowed {allowed} to fail"))
}

/// The running nodes in `count` random zones.
fn in_zones(operator: &Operator<'_>, count: usize) -> Vec<HostId> {
    let mut hosts = operator.running();
    let zones: BTreeSet<_> = hosts.iter().map(|host| operator.location(*host)).collect();
    let zones = operator.cluster.random().sample(Vec::from_iter(zones), count);
    hosts.retain(|host| zones.contains(&operator.location(*host)));
    hosts
}

/// The voters of the metadata plane, and the number of replicas and the write quorum of each partition.
fn quorums(operator: &Operator<'_>) -> (Vec<NodeId>, Vec<(usize, u8)>) {
    let view = operator.view();
    let entries = view.partition_table.partitions.values();
    let sizes = entries.map(|entry| (entry.replicas.len(), entry.write_quorum));
    (operator.cluster.voter_ids(), sizes.collect())
}

/// Sets a replication with `--wait`, and then destroys one disk less than the write quorum. The cluster must continue,
/// and the checks at the end of the run find what it has lost.
pub(super) fn lose_disks_after_wait(
    operator: &mut Operator<'_>,
    (replicas, write_quorum): (u32, u32),
) -> Result<(), Violation> {
    operator.repair()?;
    undo_node_changes(operator)?;
    let old = operator.running();
    operator.grow_to(replicas as usize)?;
    let via = operator.some_entry()?;
    Command::Replication(replicas, write_quorum).insist(operator.cluster, via)?;
    wait_for_replication(operator.cluster, via)?;
    let random = operator.cluster.random();
    let lost = write_quorum as usize - 1;
    // The nodes that had the data before matter most.
    let victims = if lost <= old.len() { random.sample(old, lost) } else { random.sample(operator.running(), lost) };
    operator.parts.durability.check_all().map_err(Violation)?;
    for host in &victims {
        tracing::info!(host, "destroy the disk of the logs and partition stores");
        coverage::count_fault();
        operator.cluster.cut_power(*host);
        operator.parts.engines[*host].wipe();
    }
    if operator.cluster.random().chance(0.5) {
        // The promise is about disks, so the memory of the other nodes must not be needed.
        operator.cluster.cut_all_power();
    }
    operator.cluster.start_all();
    operator.cluster.run_for(NOTICED_AFTER)?;
    operator.expect_service(&format!(
        "the loss of the disks of the hosts {victims:?}, although `--wait` had returned for a write quorum of {write_quorum}"
    ))
}
