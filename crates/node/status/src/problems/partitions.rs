//! Checks that each partition has a quorum, a leader and enough complete copies.

use std::collections::BTreeSet;

use abide_rpc::proto::cluster::{ClusterStatus, PartitionEntry};
use abide_rpc::{ReplicaRole, ReplicaState};
use abide_types::{NodeId, PartitionId, Role};

use super::links::Missing;
use super::moves::is_handover;
use super::outages::{self, Lack, Stopped};
use super::report::{Report, Severity, can_hold_replicas, has_role, reachable_leader, replica, spare_node};
use crate::survival::{Layout, Survival};

/// After a takeover, a follower may need this long to read the end of the closed segment from other nodes.
const BORROWING_MS_MAX: u64 = 2000;
/// Replicas of a partition if the configuration does not set a number.
const DEFAULT_REPLICAS: usize = 3;

/// Corrects the state `active` where a replica cannot know better.
///
/// A leader notices a lost quorum only when it tries to commit a record, so an idle one reports itself as active. A
/// follower counts the records that it lacks, and a few large ones can be most of the partition.
pub(crate) fn correct_states(cluster: &mut ClusterStatus, layout: &Layout, survival: &Survival) {
    for entry in &cluster.partitions {
        let id = PartitionId(entry.partition as u16);
        let has_quorum = survival.partitions.get(&id).is_none_or(|partition| partition.has_quorum);
        let borrowers = layout.borrowers(id);
        for node in &mut cluster.nodes {
            let mut replicas = node.status.iter_mut().flat_map(|status| &mut status.replicas);
            let active = replicas
                .find(|replica| replica.partition == entry.partition && replica.state() == ReplicaState::Active);
            let Some(replica) = active else {
                continue;
            };
            if replica.role() == ReplicaRole::Leader && !has_quorum {
                ReplicaState::NoQuorum.name().clone_into(&mut replica.state);
            } else if replica.role() == ReplicaRole::Follower
                && borrowers.contains(&NodeId(node.node))
                && replica.epoch == entry.epoch
                && replica.epoch_age_ms > Some(BORROWING_MS_MAX)
            {
                ReplicaState::CatchingUp.name().clone_into(&mut replica.state);
            }
        }
    }
}

pub(super) fn check(cluster: &ClusterStatus, layout: &Layout, survival: &Survival, report: &mut Report) {
    let target = ReplicaTarget::of(cluster);
    let partitions = Partitions::group(cluster, layout, survival, target.possible);
    Stopped { cluster, layout, partitions: &partitions.without_quorum }.report_lack_of_quorum(survival, report);
    Stopped { cluster, layout, partitions: &partitions.without_store }.report_lack_of_store(report);
    partitions.report_unavailable(cluster, report);
    partitions.report_redundancy(cluster, report, target.possible);
    let write_quorum = match cluster.write_quorum {
        0 => target.configured as u32 / 2 + 1,
        configured => configured,
    };
    outages::check_write_quorums(cluster, write_quorum, report);
    if target.possible < target.configured && target.possible > 0 {
        report.add(
            Severity::Warning,
            "too-few-nodes",
            vec!["cluster".to_owned()],
            format!("{} replicas are configured, but only {} nodes can hold one", target.configured, target.possible),
            "add nodes with the roles worker and log-server, or configure fewer replicas",
        );
    }
    check_single_replica(cluster, report);
}

/// This is a notice, because an operator may have chosen one replica, and upgrades wait for a healthy cluster.
fn check_single_replica(cluster: &ClusterStatus, report: &mut Report) {
    let nodes = cluster.nodes.iter().filter(|node| can_hold_replicas(node)).count();
    if cluster.replicas != 1 || nodes < 2 {
        return;
    }
    report
        .add(
            Severity::Notice,
            "not-replicated",
            vec!["cluster".to_owned()],
            format!("each partition is on only one of the {nodes} nodes, so a lost disk loses data"),
            "run `abidectl config set --replication 0` to keep a replica on each node, up to three",
        )
        .with("count", &nodes.to_string());
}

/// The partitions by their problem. A partition can lack both a leader and redundancy.
#[derive(Default)]
struct Partitions {
    unplaced: Vec<u32>,
    without_quorum: Vec<u32>,
    without_store: Vec<u32>,
    without_leader: Vec<u32>,
    failing_over: Vec<u32>,
    at_risk: Vec<u32>,
    under_replicated: Vec<u32>,
    on_removed_nodes: Vec<u32>,
}

impl Partitions {
    fn group(cluster: &ClusterStatus, layout: &Layout, survival: &Survival, target: usize) -> Self {
        let mut groups = Self::default();
        for (id, judged) in &survival.partitions {
            let partition = u32::from(id.0);
            let mut entries = cluster.partitions.iter();
            let entry = entries.find(|entry| entry.partition == partition);
            let Some(entry) = entry.filter(|entry| !entry.replicas.is_empty()) else {
                groups.unplaced.push(partition);
                continue;
            };
            if let Some(lack) = Lack::of(cluster, layout, *id, judged) {
                // Such a partition has no leader either. One problem is enough.
                match lack {
                    Lack::Quorum => groups.without_quorum.push(partition),
                    Lack::Store => groups.without_store.push(partition),
                }
                continue;
            }
            match leadership(cluster, entry) {
                LeaderHealth::Active | LeaderHealth::HandingOver => {}
                LeaderHealth::FailingOver => groups.failing_over.push(partition),
                LeaderHealth::None => groups.without_leader.push(partition),
            }
            let voters = entry.replicas.iter();
            let reachable = voters.filter(|voter| layout.works_as(NodeId(**voter), Role::LogServer)).count();
            if reachable < entry.replicas.len() && judged.verdict.tolerance.nodes == 0 {
                groups.at_risk.push(partition);
            } else if reachable < target {
                groups.under_replicated.push(partition);
            } else if layout.depends_on_removed_node(*id) {
                groups.on_removed_nodes.push(partition);
            }
        }
        groups
    }

    fn report_unavailable(&self, cluster: &ClusterStatus, report: &mut Report) {
        report.add_partitions(
            Severity::Critical,
            "partitions-without-leader",
            &self.without_leader,
            |partitions| format!("no leader, requests wait: {partitions}"),
            "wait a second for the failover; if the problem persists, check the metadata servers and the logs of the \
             nodes that hold replicas; `abidectl recover --dry-run` shows whether data is lost",
        );
        let missing = Missing::among(cluster, can_hold_replicas);
        let problem = report.add_partitions(
            Severity::Critical,
            "partitions-not-placed",
            &self.unplaced,
            |partitions| format!("not placed on any node yet: {partitions}"),
            &missing.advice(|_| "start a node with the roles worker and log-server".to_owned()),
        );
        missing.note(problem);
        report.add_partitions(
            Severity::Warning,
            "partitions-taking-over",
            &self.failing_over,
            |partitions| format!("failing over, requests wait: {partitions}"),
            "wait a second; if the problem persists, check the log of the new leader",
        );
    }

    fn report_redundancy(&self, cluster: &ClusterStatus, report: &mut Report, target: usize) {
        let missing = missing_replicas(cluster, &self.at_risk);
        let at_risk = || cluster.partitions.iter().filter(|entry| self.at_risk.contains(&entry.partition));
        let lacks_a_replica = |node: u32| at_risk().any(|entry| !entry.replicas.contains(&node));
        let spare = spare_node(cluster, |node| can_hold_replicas(node) && lacks_a_replica(node.node));
        let advice = match spare {
            Some(_) => "start the dead nodes again, or remove them so that their replicas move to other nodes",
            None => "start the dead nodes again",
        };
        let problem = report.add_partitions(
            Severity::Warning,
            "partitions-at-risk",
            &self.at_risk,
            |partitions| format!("no spare replica, one more failure stops writes: {partitions}"),
            &missing.advice(|_| advice.to_owned()),
        );
        missing.note(problem.map(|values| values.with("spare", spare.as_deref().unwrap_or_default())));
        let missing = Missing::among(cluster, |node| has_role(node, Role::LogServer));
        let advice = "start the dead nodes, if there are any; the cluster adds replicas on its own where nodes are \
                      available, unless `abidectl partitions placement show` lists a partition as frozen";
        let problem = report.add_partitions(
            Severity::Warning,
            "partitions-under-replicated",
            &self.under_replicated,
            |partitions| format!("fewer than {target} reachable replicas: {partitions}"),
            &missing.advice(|_| advice.to_owned()),
        );
        missing.note(problem);
        report.add_partitions(
            Severity::Warning,
            "copies-not-replaced",
            &self.on_removed_nodes,
            |partitions| format!("the copy of a removed node is not completely replaced yet: {partitions}"),
            "wait before you stop or replace another node; if the problem persists, \
             check the logs of the nodes with the new replicas",
        );
    }
}

/// The unreachable nodes with a replica of one of `partitions`.
fn missing_replicas(cluster: &ClusterStatus, partitions: &[u32]) -> Missing {
    let entries = cluster.partitions.iter().filter(|entry| partitions.contains(&entry.partition));
    let replicas: BTreeSet<u32> = entries.flat_map(|entry| entry.replicas.iter().copied()).collect();
    Missing::among(cluster, |node| replicas.contains(&node.node))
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
        Self { configured, possible: configured.min(nodes) }
    }
}

enum LeaderHealth {
    Active,
    HandingOver,
    FailingOver,
    None,
}

fn leadership(cluster: &ClusterStatus, entry: &PartitionEntry) -> LeaderHealth {
    let Some(leader) = reachable_leader(cluster, entry).filter(|node| has_role(node, Role::Worker)) else {
        return LeaderHealth::None;
    };
    match replica(leader, entry.partition) {
        Some(replica) if replica.role() == ReplicaRole::Leader && replica.state() == ReplicaState::Active => {
            LeaderHealth::Active
        }
        _ if is_handover(cluster, entry, leader) => LeaderHealth::HandingOver,
        _ => LeaderHealth::FailingOver,
    }
}
