//! The progress of growing and shrinking: the moves that are under way, and those that the controller has yet to start.
//!
//! The controller's planner runs here until it changes nothing, as if each copy finished at once. So locations, dead
//! nodes and the rules of operators count as they do there, and a balanced cluster has no moves left. Start at [`of`].

use std::collections::BTreeSet;

use abide_controller::{
    Cluster, ClusterNode, Health, MoveLimits, Placement, ReplicaReport, Rule, Spread, plan, shortfalls,
};
use abide_metadata::{PartitionRule, PartitionRules};
use abide_rpc::proto::cluster::clock_status::Fault;
use abide_rpc::proto::cluster::{ClusterStatus, Moves, NodeEntry, NodeStatus, PartitionEntry};
use abide_rpc::{NodeLiveness, NodeMembership, Phase};
use abide_types::{Epoch, Generation, NodeId, NodeIncarnation, PartitionId, Role};

use crate::problems::report::{can_hold_replicas, has_role, replica};

/// Replacing a replica takes two plans, so this is enough for partitions with many replicas.
const PLANS_MAX: usize = 32;

/// What is left to do until the cluster is balanced.
pub(crate) fn of(status: &ClusterStatus, rules: &PartitionRules) -> Moves {
    let mut cluster = planner_input(status, rules);
    let before = cluster.table.clone();
    let numbers = |partitions: Vec<PartitionId>| partitions.into_iter().map(|partition| partition.0.into()).collect();
    let crowded = numbers(shortfalls(&cluster).crowded);
    settle(&mut cluster);
    let mut moves = Moves { crowded, without_room: numbers(shortfalls(&cluster).without_room), ..Moves::default() };
    let is_draining = |id: &NodeId| {
        status.nodes.iter().any(|node| node.node == id.0 && node.membership() == NodeMembership::Draining)
    };
    // The first placement of a partition copies nothing.
    for (partition, before) in before.iter().filter(|(_, placement)| !placement.replicas.is_empty()) {
        let after = &cluster.table[partition];
        let new = after.replicas.iter().filter(|node| !before.holds(**node));
        moves.replicas_waiting += new.count() as u32;
        let leader = |placement: &Placement| placement.leader.map(|leader| leader.node);
        moves.leaders_waiting += u32::from(leader(before) != leader(after));
        if after.replicas.iter().any(is_draining) {
            moves.stranded.push(partition.0.into());
        }
    }
    for entry in status.partitions.iter().filter(|entry| !entry.next.is_empty()) {
        let learners = placement(entry).learners().count();
        let replaced = entry.replicas.len().saturating_sub(entry.next.len());
        moves.replicas_copying += learners.max(replaced).max(1) as u32;
        let replicas = status.nodes.iter().filter_map(|node| replica(node, entry.partition));
        let unfinished = replicas.filter(|replica| replica.stalled_ms.is_some());
        moves.copied_bytes += unfinished.map(|replica| replica.copied_bytes).sum::<u64>();
    }
    moves
}

fn settle(cluster: &mut Cluster) {
    for _ in 0..PLANS_MAX {
        let placed = cluster.table.iter().flat_map(|(partition, placement)| {
            let holders = placement.replicas.iter().chain(&placement.next);
            holders.map(move |node| (*partition, *node))
        });
        cluster.caught_up = placed.collect::<BTreeSet<_>>();
        let changes = plan(cluster);
        if changes.is_empty() {
            return;
        }
        cluster.table.extend(changes);
    }
}

pub(crate) fn planner_input(status: &ClusterStatus, rules: &PartitionRules) -> Cluster {
    let configured = |count: u32| (count > 0).then_some(count as usize);
    let nodes = status.nodes.iter();
    let table = status.partitions.iter();
    let rules = rules.partitions.iter();
    let mut cluster = Cluster {
        replicas: configured(status.replicas),
        write_quorum: configured(status.write_quorum),
        spread: Spread { zones: status.zones as usize, regions: status.regions as usize },
        partitions: status.partitions_count as u16,
        nodes: nodes.map(|node| (NodeId(node.node), member(status, node))).collect(),
        table: table.map(|entry| (PartitionId(entry.partition as u16), placement(entry))).collect(),
        rules: rules.map(|(partition, stored)| (*partition, rule(stored))).collect(),
        limits: MoveLimits { copies: usize::MAX, takeovers: usize::MAX },
        balances: true,
        ..Cluster::default()
    };
    for (node, own) in status.nodes.iter().filter_map(|entry| Some((NodeId(entry.node), entry.status.as_ref()?))) {
        cluster.add_space(node, &space(own));
    }
    cluster
}

/// What a node with this status reports to the controller about its disk.
fn space(status: &NodeStatus) -> ReplicaReport {
    let replicas = status.replicas.iter().map(|replica| (PartitionId(replica.partition as u16), replica));
    ReplicaReport {
        behind: replicas.clone().filter(|(_, replica)| !replica.state().is_current()).map(|(id, _)| id).collect(),
        sizes: replicas.map(|(id, replica)| (id, replica.store_bytes)).collect(),
        room: status.disk.and_then(|disk| disk.room()),
        ..ReplicaReport::default()
    }
}

fn member(status: &ClusterStatus, node: &NodeEntry) -> ClusterNode {
    let own = node.status.as_ref();
    let clock = own.and_then(|own| own.clock.as_ref());
    let mut links = status.broken_links.iter();
    let is_unreliable = clock.is_some_and(|clock| clock.fault() == Fault::Wrong)
        || links.any(|link| link.one == node.node || link.other == node.node);
    ClusterNode {
        generation: Generation(node.generation),
        location: node.location.clone(),
        eligible: can_hold_replicas(node),
        lacks_roles: node.is_active() && !can_hold_replicas(node),
        leaving: own.is_some_and(|own| own.phase() == Some(Phase::Stopping)),
        health: match node.liveness() {
            _ if !has_role(node, Role::LogServer) => Health::Lost,
            // It keeps what it has, and gets nothing for the sake of balance.
            NodeLiveness::Alive if is_unreliable => Health::Alive,
            NodeLiveness::Alive => Health::Stable,
            NodeLiveness::Suspect => Health::Suspect,
            NodeLiveness::Dead => Health::Dead,
        },
    }
}

fn placement(entry: &PartitionEntry) -> Placement {
    let ids = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
    Placement {
        epoch: Epoch(entry.epoch),
        leader: (entry.leader > 0)
            .then_some(NodeIncarnation { node: NodeId(entry.leader), generation: Generation(entry.leader_generation) }),
        replicas: ids(&entry.replicas),
        next: ids(&entry.next),
        write_quorum: entry.write_quorum as usize,
    }
}

fn rule(rule: &PartitionRule) -> Rule {
    Rule {
        pinned: rule.pinned,
        leadership_frozen: rule.leadership_frozen.is_some(),
        placement_frozen: rule.placement_frozen.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::cluster::{BrokenLink, NodeStatus, ReplicaStatus};

    use super::*;

    /// 24 partitions that are balanced on the first three of the nodes.
    fn cluster(nodes: u32) -> ClusterStatus {
        let node = |node| NodeEntry {
            node,
            roles: vec!["worker".to_owned(), "log-server".to_owned()],
            state: "active".to_owned(),
            liveness: "alive".to_owned(),
            ..NodeEntry::default()
        };
        let partition = |partition| PartitionEntry {
            partition,
            leader: 1 + partition % 3,
            replicas: vec![1, 2, 3],
            ..PartitionEntry::default()
        };
        ClusterStatus {
            partitions_count: 24,
            nodes: (1..=nodes).map(node).collect(),
            partitions: (0..24).map(partition).collect(),
            ..ClusterStatus::default()
        }
    }

    fn without_rules(cluster: &ClusterStatus) -> Moves {
        of(cluster, &PartitionRules::default())
    }

    fn frozen(partitions: u16) -> PartitionRules {
        let rule = PartitionRule { placement_frozen: Some("test".to_owned()), ..PartitionRule::default() };
        let mut rules = PartitionRules::default();
        rules.partitions.extend((0..partitions).map(|partition| (PartitionId(partition), rule.clone())));
        rules
    }

    #[test]
    fn new_nodes_wait_for_their_share() {
        assert_eq!(without_rules(&cluster(3)), Moves::default());
        let moves = without_rules(&cluster(9));
        assert_eq!((moves.replicas_copying, moves.replicas_waiting), (0, 48));
        // Each of the old nodes keeps at most three.
        assert!(moves.leaders_waiting >= 15, "{moves:?}");
    }

    #[test]
    fn a_copy_that_has_begun_does_not_wait() {
        let mut cluster = cluster(4);
        assert_eq!(without_rules(&cluster).replicas_waiting, 18);
        let entry = &mut cluster.partitions[0];
        entry.replicas = vec![1, 2, 3, 4];
        entry.next = vec![1, 2, 4];
        for (index, stalled_ms) in [(1, None), (3, Some(0))] {
            let replica = ReplicaStatus { copied_bytes: 1000, stalled_ms, ..ReplicaStatus::default() };
            cluster.nodes[index].status = Some(NodeStatus { replicas: vec![replica], ..NodeStatus::default() });
        }
        let moves = without_rules(&cluster);
        assert_eq!((moves.replicas_copying, moves.replicas_waiting), (1, 17));
        assert_eq!(moves.copied_bytes, 1000);
    }

    #[test]
    fn a_learner_counts_as_a_copy_that_has_begun() {
        let mut cluster = cluster(4);
        assert_eq!(without_rules(&cluster).replicas_waiting, 18);
        cluster.partitions[0].next = vec![1, 2, 4];
        let moves = without_rules(&cluster);
        assert_eq!((moves.replicas_copying, moves.replicas_waiting), (1, 17));
    }

    #[test]
    fn nothing_waits_for_a_node_that_the_controller_leaves_out() {
        assert_eq!(of(&cluster(4), &frozen(24)), Moves::default());
        let mut dead = cluster(4);
        dead.nodes[3].liveness = "dead".to_owned();
        assert_eq!(without_rules(&dead), Moves::default());
        let mut cut_off = cluster(4);
        cut_off.broken_links.push(BrokenLink { one: 1, other: 4 });
        assert_eq!(without_rules(&cut_off), Moves::default());
    }

    #[test]
    fn a_new_node_shares_only_the_replicas_of_its_zone() {
        let mut cluster = cluster(4);
        for (node, zone) in cluster.nodes.iter_mut().zip(["a", "b", "c", "a"]) {
            node.location = format!("eu.{zone}");
        }
        assert_eq!(without_rules(&cluster).replicas_waiting, 12);
    }

    #[test]
    fn all_replicas_leave_a_draining_node_unless_they_are_frozen() {
        let mut cluster = cluster(4);
        cluster.nodes[2].state = "draining".to_owned();
        let moves = of(&cluster, &frozen(2));
        assert_eq!((moves.replicas_waiting, moves.stranded), (22, vec![0, 1]));
    }
}
