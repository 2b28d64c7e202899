//! Checks of drains and removals on constructed clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use abide_controller::Health;
use abide_log::{LogChain, Member, Segment, StorageId};
use abide_metadata::{
    ClusterDocument, PartitionEntry, PartitionRule, PartitionRules, PartitionTable, Replication,
    Supports,
};
use abide_node_status::peer_calls::NodeStatuses;
use abide_rpc::proto::cluster::{NodeStatus, ReplicaStatus};
use abide_types::{Epoch, Generation, Lsn, NodeIncarnation};

use super::*;
use crate::holdings;

/// Active, living and voting nodes. Partition 0 is on the first three.
fn cluster(nodes: u32) -> ClusterSnapshot {
    let mut cluster = ClusterSnapshot {
        document: Arc::new(ClusterDocument {
            partitions: 1,
            replication: Replication {
                replicas: 3,
                write_quorum: 2,
                ..Replication::default()
            },
            ..ClusterDocument::default()
        }),
        ..ClusterSnapshot::default()
    };
    let mut members = Nodes::default();
    for node in 1..=nodes {
        let entry = NodeEntry {
            name: format!("node{node}"),
            generation: Generation(1),
            address: String::new(),
            ingress_address: None,
            admin_address: None,
            roles: Role::ALL.to_vec(),
            location: String::new(),
            state: NodeState::Active,
            directory: 0,
            never_votes: false,
            supports: Supports::default(),
        };
        members.nodes.insert(NodeId(node), entry);
        cluster.health.insert(NodeId(node), Health::Stable);
        cluster.voters.insert(NodeId(node));
    }
    cluster.nodes = Arc::new(members);
    placed(&mut cluster, &[1, 2, 3], &[(1, &[1, 2, 3])]);
    cluster
}

/// Places partition 0 on `replicas` and its log on the nodes of `segments`, oldest first.
fn placed(cluster: &mut ClusterSnapshot, replicas: &[u32], segments: &[(u64, &[u32])]) {
    let mut table = PartitionTable::default();
    let ids: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
    table.partitions.insert(
        PartitionId(0),
        PartitionEntry {
            epoch: Epoch(9),
            leader: ids.first().map(|node| NodeIncarnation {
                node: *node,
                generation: Generation(1),
            }),
            replicas: ids,
            ..PartitionEntry::default()
        },
    );
    cluster.table = Arc::new(table);
    let mut chain = LogChain::default();
    for (epoch, nodes) in segments {
        let member = |node: &u32| Member {
            node: NodeId(*node),
            storage: Some(StorageId(1)),
        };
        let members = nodes.iter().map(member).collect();
        let segment = Segment::open(Epoch(*epoch), Lsn(*epoch * 10), members, 2).unwrap();
        chain = chain.extended(segment);
    }
    cluster.chains = BTreeMap::from([(PartitionId(0), chain)]);
}

fn set_state(cluster: &mut ClusterSnapshot, node: u32, state: NodeState) {
    let nodes = Arc::make_mut(&mut cluster.nodes);
    nodes.nodes.get_mut(&NodeId(node)).unwrap().state = state;
}

/// The plan or the error as text.
fn text(outcome: Result<Plan, OperationError>) -> String {
    let mut text = String::new();
    match outcome {
        Ok(plan) => {
            for line in plan.lines {
                let _ = writeln!(text, "{line}");
            }
        }
        Err(error) => {
            let _ = writeln!(text, "error: {error}");
        }
    }
    text
}

fn drain(cluster: &ClusterSnapshot, node: u32, force: bool) -> String {
    let entry = &cluster.nodes.nodes[&NodeId(node)];
    text(plan_drain(cluster, NodeId(node), entry, force))
}

fn remove(cluster: &ClusterSnapshot, node: u32, force: bool) -> String {
    let entry = &cluster.nodes.nodes[&NodeId(node)];
    text(plan_removal(cluster, NodeId(node), entry, force))
}

#[test]
fn a_name_that_looks_like_an_id_never_selects_another_node() {
    let mut cluster = cluster(3);
    for (node, name) in [(1, "n2"), (2, "N3")] {
        Arc::make_mut(&mut cluster.nodes)
            .nodes
            .get_mut(&NodeId(node))
            .unwrap()
            .name = name.to_owned();
    }
    assert_eq!(cluster.node("n2").unwrap().0, NodeId(1));
    assert!(matches!(
        cluster.node("N3"),
        Err(OperationError::AmbiguousNode { .. })
    ));
    set_state(&mut cluster, 1, NodeState::Removed);
    assert!(matches!(
        cluster.node("n2"),
        Err(OperationError::Removed { node: NodeId(1) })
    ));
}

#[test]
fn a_node_is_named_by_id_or_name() {
    let mut cluster = cluster(3);
    for text in ["N2", "n2", "2", "node2"] {
        assert_eq!(cluster.node(text).unwrap().0, NodeId(2), "{text}");
    }
    assert!(matches!(
        cluster.node("N7"),
        Err(OperationError::UnknownNode(_))
    ));
    assert!(matches!(
        cluster.node("two"),
        Err(OperationError::UnknownNode(_))
    ));
    set_state(&mut cluster, 2, NodeState::Removed);
    assert!(matches!(
        cluster.node("N2"),
        Err(OperationError::Removed { .. })
    ));
    assert!(matches!(
        cluster.partitions(&[1]),
        Err(OperationError::UnknownPartition { .. })
    ));
}

#[test]
fn a_drain_plan_lists_the_data_and_the_lost_redundancy() {
    assert_eq!(
        drain(&cluster(4), 1, false),
        "N1 (node1) will be drained. Its data moves to other nodes: 1 leader, 1 replica, 1 log, a metadata vote.\n"
    );
    assert_eq!(
        drain(&cluster(3), 2, false),
        "N2 (node2) will be drained. Its data moves to other nodes: 1 replica, 1 log, a metadata vote.\n\
         Only 2 other nodes can hold replicas, so each partition will have 2 replicas instead of 3.\n"
    );
}

#[test]
fn a_drain_never_goes_below_the_write_quorum_unless_forced() {
    let expected = "error: without N1, only 1 nodes can hold replicas, but a write requires 2\n";
    assert_eq!(drain(&cluster(2), 1, false), expected);
    assert!(drain(&cluster(2), 1, true).starts_with("N1 (node1) will be drained"));
    let mut dying = cluster(3);
    dying.health.insert(NodeId(3), Health::Dead);
    assert_eq!(drain(&dying, 1, false), expected);
    assert!(drain(&dying, 3, false).starts_with("N3 (node3) will be drained"));
    let alone = "error: without N1, only 0 nodes can hold replicas, but a write requires 2\n";
    assert_eq!(drain(&cluster(1), 1, true), alone);
}

#[test]
fn a_drain_plan_lists_frozen_partitions() {
    let mut cluster = cluster(4);
    let rule = PartitionRule {
        placement_frozen: Some("audit".to_owned()),
        ..PartitionRule::default()
    };
    cluster.rules = Arc::new(PartitionRules {
        version: 1,
        partitions: BTreeMap::from([(PartitionId(0), rule)]),
    });
    let text = drain(&cluster, 1, false);
    assert!(
        text.ends_with(
            "The placement of partitions 0 is frozen: their replicas stay on this node until you unfreeze it.\n"
        ),
        "{text}"
    );
}

#[test]
fn a_living_node_must_be_drained_before_its_removal() {
    let mut cluster = cluster(4);
    assert_eq!(
        remove(&cluster, 1, true),
        "error: N1 is alive and not drained\n"
    );
    set_state(&mut cluster, 1, NodeState::Draining);
    placed(
        &mut cluster,
        &[2, 3, 4],
        &[(1, &[1, 2, 3]), (2, &[2, 3, 4])],
    );
    assert_eq!(
        remove(&cluster, 1, true),
        "error: N1 still has 1 log, a metadata vote\n"
    );
    placed(&mut cluster, &[2, 3, 4], &[(2, &[2, 3, 4])]);
    cluster.voters.remove(&NodeId(1));
    assert_eq!(
        remove(&cluster, 1, false),
        "N1 (node1) will be removed permanently. It cannot rejoin with its current data, and its id is not reused.\n\
         Its process will stop.\n"
    );
}

#[test]
fn a_dead_node_is_removed_only_if_other_nodes_have_every_record() {
    let mut cluster = cluster(4);
    cluster.health.insert(NodeId(1), Health::Dead);
    assert_eq!(
        remove(&cluster, 1, false),
        "error: N1 still has 1 leader, 1 replica, 1 log, a metadata vote\n"
    );
    assert!(remove(&cluster, 1, true).contains("Other nodes have every record"));
    cluster.health.insert(NodeId(3), Health::Dead);
    assert_eq!(
        remove(&cluster, 1, true),
        "error: removing N1 could lose records of log 0: 2 of the 3 replicas of its segment of epoch 1 would be gone, and some records may be on only 2\n"
    );
}

#[test]
fn the_last_voter_keeps_its_vote() {
    let mut cluster = cluster(2);
    set_state(&mut cluster, 1, NodeState::Draining);
    placed(&mut cluster, &[2], &[(1, &[2, 3])]);
    cluster.voters = BTreeSet::from([NodeId(1)]);
    let expected = "error: N1 is the only voting metadata server\n";
    assert_eq!(remove(&cluster, 1, true), expected);
    let entry = &cluster.nodes.nodes[&NodeId(1)];
    assert_eq!(text(plan_vote(&cluster, NodeId(1), entry, false)), expected);
    assert!(
        plan_vote(&cluster, NodeId(1), entry, true)
            .unwrap()
            .nothing_to_do
    );
}

/// The status of each replica of partition 0: node, state, applied, durable. The log ends at 999.
fn statuses(replicas: &[(u32, &str, u64, u64)]) -> NodeStatuses {
    let said = replicas.iter().map(|(node, state, applied, durable)| {
        let replica = ReplicaStatus {
            partition: 0,
            state: (*state).to_owned(),
            applied: *applied,
            durable: *durable,
            tail: 1000,
            problem: "no source".to_owned(),
            ..ReplicaStatus::default()
        };
        let status = NodeStatus {
            node: *node,
            replicas: vec![replica],
            ..NodeStatus::default()
        };
        (NodeId(*node), Ok(status))
    });
    said.collect()
}

/// The obstacles of the drain of N1, one per line.
fn waits(cluster: &ClusterSnapshot, statuses: &NodeStatuses) -> String {
    let held = holdings::describe(cluster, statuses, "N1").unwrap();
    let lines = held.waits.iter().map(|wait| {
        format!(
            "{} N{} {}: {}\n",
            wait.partition, wait.node, wait.behind, wait.what
        )
    });
    lines.collect()
}

#[test]
fn a_drain_lists_its_obstacles() {
    let mut cluster = cluster(4);
    let healthy = statuses(&[
        (2, "active", 999, 999),
        (3, "active", 999, 999),
        (4, "active", 100, 0),
    ]);
    assert_eq!(waits(&cluster, &healthy), "", "an active node has no drain");
    set_state(&mut cluster, 1, NodeState::Draining);
    assert_eq!(
        waits(&cluster, &healthy),
        "0 N0 0: the controller has not started to move the replica\n"
    );

    placed(&mut cluster, &[1, 2, 3, 4], &[(1, &[1, 2, 3])]);
    let table = Arc::make_mut(&mut cluster.table);
    let entry = table.partitions.get_mut(&PartitionId(0)).unwrap();
    entry.next = [2, 3, 4].map(NodeId).to_vec();
    assert_eq!(
        waits(&cluster, &healthy),
        "0 N4 899: N4 is 899 records behind\n"
    );
    let rebuilding = statuses(&[
        (2, "active", 999, 999),
        (3, "active", 999, 999),
        (4, "rebuilding", 0, 0),
    ]);
    assert_eq!(
        waits(&cluster, &rebuilding),
        "0 N4 999: the replica on N4 is rebuilding: no source\n"
    );
    let silent = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999)]);
    assert_eq!(waits(&cluster, &silent), "0 N4 0: N4 does not answer\n");
    let close = statuses(&[
        (2, "active", 999, 999),
        (3, "active", 999, 999),
        (4, "active", 990, 0),
    ]);
    assert_eq!(
        waits(&cluster, &close),
        "0 N4 0: the log server of N4 does not store the open segment yet\n"
    );

    // The replica has moved. The log's old segment stays until all other replicas have its effects on disk.
    placed(
        &mut cluster,
        &[2, 3, 4],
        &[(1, &[1, 2, 3]), (9, &[2, 3, 4])],
    );
    assert_eq!(
        waits(&cluster, &close),
        "0 N4 89: N4 has flushed records up to 0, but the old segments end at 89\n"
    );
    let flushed = statuses(&[
        (2, "active", 999, 999),
        (3, "active", 999, 999),
        (4, "active", 999, 89),
    ]);
    assert_eq!(
        waits(&cluster, &flushed),
        "0 N0 0: the old segments of the log are about to be trimmed\n"
    );
}
