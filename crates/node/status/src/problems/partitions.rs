//! Checks that each partition has enough replicas and a leader.

use std::collections::BTreeSet;

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, PartitionEntry};

use super::moves::is_handover;
use super::report::{Report, Severity, can_hold_replicas, is_reachable, reachable_leader, replica};

/// Replicas of a partition if the configuration does not set a number.
const DEFAULT_REPLICAS: usize = 3;

/// Changes the state of leaders that cannot commit from `active` to `no-quorum`.
///
/// A leader notices the lost quorum only when it tries to commit a record, so an idle one reports itself as active.
pub(crate) fn mark_without_quorum(cluster: &mut ClusterStatus) {
    let stuck = cluster.partitions.iter().filter(|entry| {
        let is_placed = !entry.replicas.is_empty();
        is_placed && reachable_replicas(cluster, entry) < quorum(cluster, entry)
    });
    let stuck: BTreeSet<u32> = stuck.map(|entry| entry.partition).collect();
    let nodes = cluster.nodes.iter_mut();
    let statuses = nodes.filter_map(|node| node.status.as_mut());
    for replica in statuses.flat_map(|status| &mut status.replicas) {
        let is_leader = replica.role == "leader" && replica.state == "active";
        if is_leader && stuck.contains(&replica.partition) {
            "no-quorum".clone_into(&mut replica.state);
        }
    }
}

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let target = ReplicaTarget::of(cluster);
    let partitions = Partitions::group(cluster, target.possible);
    partitions.report_unavailable(report);
    partitions.report_redundancy(report, target.possible);
    if target.possible < target.configured && 0 < target.possible {
        report.add(
            Severity::Warning,
            "too-few-nodes",
            vec!["cluster".to_owned()],
            format!(
                "{} replicas are configured, but only {} nodes can hold one",
                target.configured, target.possible
            ),
            "add nodes with the roles worker and log-server, or configure fewer replicas",
        );
    }
}

/// The partitions by their problem. A partition can lack both a leader and redundancy.
#[derive(Default)]
struct Partitions {
    unplaced: Vec<u32>,
    without_quorum: Vec<u32>,
    without_leader: Vec<u32>,
    failing_over: Vec<u32>,
    at_risk: Vec<u32>,
    under_replicated: Vec<u32>,
}

impl Partitions {
    fn group(cluster: &ClusterStatus, target: usize) -> Self {
        let mut groups = Self::default();
        for partition in 0..cluster.partitions_count {
            let mut entries = cluster.partitions.iter();
            let entry = entries.find(|entry| entry.partition == partition);
            let Some(entry) = entry.filter(|entry| !entry.replicas.is_empty()) else {
                groups.unplaced.push(partition);
                continue;
            };
            let reachable = reachable_replicas(cluster, entry);
            let quorum = quorum(cluster, entry);
            if reachable < quorum {
                // Without a quorum there is no leader either. One problem is enough.
                groups.without_quorum.push(partition);
                continue;
            }
            match leadership(cluster, entry) {
                Leadership::Active | Leadership::HandingOver => {}
                Leadership::FailingOver => groups.failing_over.push(partition),
                Leadership::None => groups.without_leader.push(partition),
            }
            if reachable < entry.replicas.len() && reachable == quorum {
                groups.at_risk.push(partition);
            } else if reachable < target {
                groups.under_replicated.push(partition);
            }
        }
        groups
    }

    fn report_unavailable(&self, report: &mut Report) {
        report.add_partitions(
            Severity::Critical,
            "partitions-without-quorum",
            &self.without_quorum,
            |partitions| format!("too few reachable replicas to commit: {partitions}"),
            "start the dead nodes again; if their disks are lost for good, run `abidectl recover logs` when the metadata servers have a majority",
        );
        report.add_partitions(
            Severity::Critical,
            "partitions-without-leader",
            &self.without_leader,
            |partitions| format!("no leader, requests wait: {partitions}"),
            "wait a second for the failover; if the problem persists, check the metadata servers and the logs of the nodes that hold replicas",
        );
        report.add_partitions(
            Severity::Critical,
            "partitions-not-placed",
            &self.unplaced,
            |partitions| format!("not placed on any node yet: {partitions}"),
            "start a node with the roles worker and log-server",
        );
        report.add_partitions(
            Severity::Warning,
            "partitions-taking-over",
            &self.failing_over,
            |partitions| format!("failing over, requests wait: {partitions}"),
            "wait a second; if the problem persists, check the log of the new leader",
        );
    }

    fn report_redundancy(&self, report: &mut Report, target: usize) {
        report.add_partitions(
            Severity::Warning,
            "partitions-at-risk",
            &self.at_risk,
            |partitions| format!("no spare replica, one more failure stops writes: {partitions}"),
            "start the dead nodes again, or remove them so that their replicas move to other nodes",
        );
        report.add_partitions(
            Severity::Warning,
            "partitions-under-replicated",
            &self.under_replicated,
            |partitions| format!("fewer than {target} reachable replicas: {partitions}"),
            "start the dead nodes again; the cluster adds replicas on its own where nodes are available",
        );
    }
}

/// How many replicas each partition should have.
struct ReplicaTarget {
    configured: usize,
    /// The configured number, limited by the nodes that can hold replicas.
    possible: usize,
}

impl ReplicaTarget {
    fn of(cluster: &ClusterStatus) -> Self {
        let nodes = cluster.nodes.iter().filter(|node| can_hold_replicas(node));
        let nodes = nodes.count();
        let configured = match cluster.replicas as usize {
            0 => DEFAULT_REPLICAS.min(nodes.max(1)),
            replicas => replicas,
        };
        Self {
            configured,
            possible: configured.min(nodes),
        }
    }
}

/// The number of replicas that have to store a record.
fn quorum(cluster: &ClusterStatus, entry: &PartitionEntry) -> usize {
    let replicas = entry.replicas.len();
    match cluster.write_quorum as usize {
        0 => replicas / 2 + 1,
        quorum => quorum.min(replicas),
    }
}

fn reachable_replicas(cluster: &ClusterStatus, entry: &PartitionEntry) -> usize {
    let nodes = cluster.nodes.iter();
    let holds = |node: &&NodeEntry| entry.replicas.contains(&node.node) && is_reachable(node);
    nodes.filter(holds).count()
}

enum Leadership {
    Active,
    HandingOver,
    FailingOver,
    None,
}

fn leadership(cluster: &ClusterStatus, entry: &PartitionEntry) -> Leadership {
    let Some(leader) = reachable_leader(cluster, entry) else {
        return Leadership::None;
    };
    match replica(leader, entry.partition) {
        Some(replica) if replica.role == "leader" && replica.state == "active" => {
            Leadership::Active
        }
        _ if is_handover(cluster, entry, leader) => Leadership::HandingOver,
        _ => Leadership::FailingOver,
    }
}
