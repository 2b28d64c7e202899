//! Checks of drains and removals on constructed clusters.

use std::collections::BTreeMap;

use abide_controller::Health;
use abide_metadata::{PartitionRule, PartitionRules};
use abide_node_status::peer_calls::NodeStatuses;
use abide_rpc::proto::cluster::{NodeStatus, ReplicaStatus};

use super::*;
use crate::holdings;
use crate::samples::{cluster, entry, kill, place, set_progress, set_voters, status, with_room};

fn set_state(cluster: &mut ClusterSnapshot, node: u32, state: NodeState) {
    entry(cluster, node).state = state;
}

fn request(change: Change, nodes: &[u32], force: bool) -> ChangeNode {
    ChangeNode {
        node: nodes[0].to_string(),
        further_nodes: nodes[1..].iter().map(u32::to_string).collect(),
        change: change.into(),
        force,
        ..ChangeNode::default()
    }
}

/// The plan that an operator confirms.
fn shown(reply: ChangeNodeReply) -> Plan {
    Plan { lines: lines(reply), ..Plan::default() }
}

/// The plan or the error as text.
fn run(cluster: &ClusterSnapshot, change: Change, nodes: &[u32], force: bool) -> String {
    match plan(cluster, &request(change, nodes, force)) {
        Ok(planned) => lines(planned.reply).join("\n") + "\n",
        Err(error) => format!("error: {error}\n"),
    }
}

fn drain(cluster: &ClusterSnapshot, node: u32, force: bool) -> String {
    run(cluster, Change::Drain, &[node], force)
}

fn remove(cluster: &ClusterSnapshot, node: u32, force: bool) -> String {
    run(cluster, Change::Remove, &[node], force)
}

#[test]
fn a_name_that_looks_like_an_id_never_selects_another_node() {
    let mut cluster = cluster(3);
    for (node, name) in [(1, "n2"), (2, "N3")] {
        Arc::make_mut(&mut cluster.nodes).nodes.get_mut(&NodeId(node)).unwrap().name = name.to_owned();
    }
    assert_eq!(cluster.node("n2").unwrap().0, NodeId(1));
    assert!(matches!(cluster.node("N3"), Err(OperationError::AmbiguousNode { .. })));
    set_state(&mut cluster, 1, NodeState::Removed);
    assert!(matches!(cluster.node("n2"), Err(OperationError::Removed { node: NodeId(1) })));
}

#[test]
fn a_node_is_named_by_id_or_name() {
    let mut cluster = cluster(3);
    for text in ["N2", "n2", "2", "node2"] {
        assert_eq!(cluster.node(text).unwrap().0, NodeId(2), "{text}");
    }
    assert!(matches!(cluster.node("N7"), Err(OperationError::UnknownNode(_))));
    assert!(matches!(cluster.node("two"), Err(OperationError::UnknownNode(_))));
    set_state(&mut cluster, 2, NodeState::Removed);
    assert!(matches!(cluster.node("N2"), Err(OperationError::Removed { .. })));
    assert!(matches!(cluster.partitions(&[1]), Err(OperationError::UnknownPartition { .. })));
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
         Only 2 other nodes can hold replicas, so each partition will have 2 replicas instead of 3.\n\
         Warning: partition 0 will survive the failure of 0 nodes instead of 1.\n\
         Warning: the metadata plane will survive the failure of 0 nodes instead of 1.\n"
    );
}

#[test]
fn a_drain_never_goes_below_the_write_quorum_unless_forced() {
    let expected = "error: without N1, only 1 nodes can hold replicas, but a write requires 2\n";
    assert_eq!(drain(&cluster(2), 1, false), expected);
    assert!(drain(&cluster(2), 1, true).starts_with("N1 (node1) will be drained"));
    let mut dying = cluster(3);
    kill(&mut dying, 3);
    assert_eq!(drain(&dying, 1, false), expected);
    assert!(drain(&dying, 3, false).starts_with("N3 (node3) will be drained"));
    let alone = "error: without N1, only 0 nodes can hold replicas, but a write requires 2\n";
    assert_eq!(drain(&cluster(1), 1, true), alone);
}

#[test]
fn a_drain_of_several_nodes_is_judged_and_written_as_one_change() {
    assert_eq!(
        run(&cluster(3), Change::Drain, &[2, 3], false),
        "error: without N2, N3, only 1 nodes can hold replicas, but a write requires 2\n"
    );
    assert_eq!(run(&cluster(5), Change::Drain, &[2, 9], false), "error: node '9' does not exist\n");
    let planned = plan(&cluster(5), &request(Change::Drain, &[2, 3, 2], false)).unwrap();
    let after = planned.after.unwrap();
    let draining = after.nodes.members().filter(|(_, entry)| entry.state == NodeState::Draining);
    assert_eq!(Vec::from_iter(draining.map(|(node, _)| node.0)), [2, 3]);
    assert_eq!(planned.reply.nodes.len(), 2);
}

#[test]
fn a_vote_is_not_taken_while_the_majority_depends_on_it() {
    let expected = "error: the change would stop the metadata plane, because too few of the remaining nodes work\n";
    let mut cluster = cluster(5);
    kill(&mut cluster, 5);
    assert!(drain(&cluster, 3, false).starts_with("N3 (node3) will be drained"));
    kill(&mut cluster, 4);
    // The failure detector has not noticed the second failure yet.
    cluster.health.insert(NodeId(4), Health::Stable);
    assert_eq!(drain(&cluster, 3, true), expected);
    assert_eq!(run(&cluster, Change::TakeVote, &[3], false), expected);
    assert!(drain(&cluster, 5, false).starts_with("N5 (node5) will be drained"));
}

#[test]
fn a_drain_that_leaves_a_zone_warns() {
    let mut cluster = cluster(4);
    for (node, zone) in (1..).zip(["a", "b", "c", "a"]) {
        entry(&mut cluster, node).location = format!("eu.{zone}");
    }
    let warning = "Warning: partition 0 will survive the failure of 0 zones instead of 1.\n";
    assert!(drain(&cluster, 3, false).contains(warning));
    assert!(!drain(&cluster, 1, false).contains("Warning"));
}

#[test]
fn a_drain_plan_lists_frozen_partitions() {
    let mut cluster = cluster(4);
    let rule = PartitionRule { placement_frozen: Some("audit".to_owned()), ..PartitionRule::default() };
    cluster.rules = Arc::new(PartitionRules { version: 1, partitions: BTreeMap::from([(PartitionId(0), rule)]) });
    let text = drain(&cluster, 1, false);
    assert!(
        text.contains(
            "The placement of partitions 0 is frozen: their replicas stay on this node until you unfreeze it.\n"
        ),
        "{text}"
    );
}

#[test]
fn a_living_node_must_be_drained_before_its_removal() {
    let mut cluster = cluster(4);
    assert_eq!(remove(&cluster, 1, true), "error: N1 is alive and not drained\n");
    set_state(&mut cluster, 1, NodeState::Draining);
    place(&mut cluster, &[2, 3, 4], &[(1, &[1, 2, 3]), (2, &[2, 3, 4])]);
    assert_eq!(remove(&cluster, 1, true), "error: N1 still has 1 log, a metadata vote\n");
    place(&mut cluster, &[2, 3, 4], &[(2, &[2, 3, 4])]);
    set_voters(&mut cluster, &[2, 3, 4]);
    assert_eq!(
        remove(&cluster, 1, false),
        "N1 (node1) will be removed permanently. It cannot rejoin with its current data, and its id is not reused.\n\
         Its process will stop.\n"
    );
}

#[test]
fn a_dead_node_is_removed_only_if_other_nodes_have_every_record() {
    let mut cluster = cluster(4);
    kill(&mut cluster, 1);
    assert_eq!(remove(&cluster, 1, false), "error: N1 still has 1 leader, 1 replica, 1 log, a metadata vote\n");
    assert!(remove(&cluster, 1, true).contains("Other nodes have every record"));
    kill(&mut cluster, 3);
    assert_eq!(remove(&cluster, 1, true), RECORDS_AT_RISK);
}

const RECORDS_AT_RISK: &str =
    "error: removing N1 could lose records of log 0: the other nodes that answer may not have all of them\n";

#[test]
fn a_removal_judges_what_the_live_nodes_store() {
    // N4 has replaced N3, but the log still has a segment that was written to N3.
    let mut cluster = cluster(4);
    place(&mut cluster, &[2, 1, 4], &[(1, &[1, 2, 3]), (2, &[1, 2, 4])]);
    set_voters(&mut cluster, &[1, 2, 4]);
    set_state(&mut cluster, 3, NodeState::Removed);
    kill(&mut cluster, 3);
    kill(&mut cluster, 1);
    set_progress(&mut cluster, 2, 15, 15);
    set_progress(&mut cluster, 4, 15, 15);
    let is_accepted = |cluster: &ClusterSnapshot| remove(cluster, 1, true).starts_with("N1 (node1) will be removed");
    assert!(is_accepted(&cluster), "N2 stores the old segment");
    status(&mut cluster, 2).logs[0].segments[0].tail = 16;
    assert_eq!(remove(&cluster, 1, true), RECORDS_AT_RISK);
    set_progress(&mut cluster, 4, 999, 15);
    assert_eq!(remove(&cluster, 1, true), RECORDS_AT_RISK);
    set_progress(&mut cluster, 4, 999, 19);
    assert!(is_accepted(&cluster), "N4 has flushed its effects");
}

#[test]
fn the_node_with_the_only_store_is_not_removed() {
    let mut cluster = cluster(3);
    kill(&mut cluster, 1);
    for node in [2, 3] {
        status(&mut cluster, node).replicas[0].state = "rebuilding".to_owned();
    }
    assert_eq!(remove(&cluster, 1, true), RECORDS_AT_RISK);
}

#[test]
fn the_last_voter_keeps_its_vote() {
    let mut cluster = cluster(3);
    set_voters(&mut cluster, &[1]);
    let expected = "error: N1 is the only voting metadata server\n";
    assert_eq!(run(&cluster, Change::TakeVote, &[1], false), expected);
    assert_eq!(run(&cluster, Change::GiveVote, &[1], false), "N1 can already vote.\n");
    set_state(&mut cluster, 1, NodeState::Draining);
    assert_eq!(remove(&cluster, 1, true), expected);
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
        let status = NodeStatus { node: *node, replicas: vec![replica], ..NodeStatus::default() };
        (NodeId(*node), Ok(status))
    });
    said.collect()
}

/// The obstacles of the drain of N1, one per line.
fn waits(cluster: &ClusterSnapshot, statuses: &NodeStatuses) -> String {
    let cluster = ClusterSnapshot { statuses: Arc::new(statuses.clone()), ..cluster.clone() };
    let held = holdings::describe(&cluster, "N1").unwrap();
    let lines =
        held.waits.iter().map(|wait| format!("{} N{} {}: {}\n", wait.partition, wait.node, wait.behind, wait.what));
    lines.collect()
}

#[test]
fn a_drain_lists_its_obstacles() {
    let mut cluster = cluster(4);
    let healthy = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999), (4, "active", 100, 0)]);
    assert_eq!(waits(&cluster, &healthy), "", "an active node has no drain");
    set_state(&mut cluster, 1, NodeState::Draining);
    assert_eq!(waits(&cluster, &healthy), "0 N0 0: the controller has not started to move the replica\n");

    place(&mut cluster, &[1, 2, 3, 4], &[(1, &[1, 2, 3])]);
    let table = Arc::make_mut(&mut cluster.table);
    let entry = table.partitions.get_mut(&PartitionId(0)).unwrap();
    entry.next = [2, 3, 4].map(NodeId).to_vec();
    assert_eq!(waits(&cluster, &healthy), "0 N4 899: N4 is 899 records behind\n");
    let rebuilding = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999), (4, "rebuilding", 0, 0)]);
    assert_eq!(waits(&cluster, &rebuilding), "0 N4 999: the replica on N4 is rebuilding: no source\n");
    let silent = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999)]);
    assert_eq!(waits(&cluster, &silent), "0 N4 0: N4 does not answer\n");
    let close = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999), (4, "active", 990, 0)]);
    assert_eq!(waits(&cluster, &close), "0 N4 0: the log server of N4 does not store the open segment yet\n");

    // The replica has moved. The log's old segment stays until all other replicas have its effects on disk.
    place(&mut cluster, &[2, 3, 4], &[(1, &[1, 2, 3]), (9, &[2, 3, 4])]);
    assert_eq!(waits(&cluster, &close), "0 N4 89: N4 has flushed records up to 0, but the old segments end at 89\n");
    let flushed = statuses(&[(2, "active", 999, 999), (3, "active", 999, 999), (4, "active", 999, 89)]);
    assert_eq!(waits(&cluster, &flushed), "0 N0 0: the old segments of the log are about to be trimmed\n");
}

#[test]
fn a_drain_shows_the_space_and_needs_room() {
    assert!(drain(&with_room(100), 3, false).contains("N4 needs 100 MiB for new replicas, and has room for 100 MiB."));
    let lack = "no node can take a new replica of partition 0 (100 MiB); room now: N4 99 MiB";
    assert_eq!(drain(&with_room(99), 3, false), format!("error: too little disk space: {lack}\n"));
    assert!(drain(&with_room(99), 3, true).contains(&format!("moves will wait for disk space, because {lack}")));
    let mut waiting = with_room(99);
    set_state(&mut waiting, 3, NodeState::Draining);
    assert!(holdings::describe(&waiting, "3").unwrap().waits[0].what.contains("disk space"));
}

#[test]
fn a_confirmation_covers_only_the_warnings_that_were_shown() {
    let mut cluster = cluster(4);
    let mut drain = request(Change::Drain, &[1], false);
    drain.confirmed = Some(shown(plan(&cluster, &drain).unwrap().reply));
    assert!(plan(&cluster, &drain).is_ok());

    set_state(&mut cluster, 4, NodeState::Draining);
    assert!(matches!(plan(&cluster, &drain), Err(OperationError::PlanChanged(_))));

    drain.confirmed = None;
    drain.confirmed = Some(shown(plan(&cluster, &drain).unwrap().reply));
    assert!(plan(&cluster, &drain).is_ok());
}
