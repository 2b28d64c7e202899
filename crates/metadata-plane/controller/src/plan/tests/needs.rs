//! A partition needs zones and disk space, beside living nodes.

use super::*;
use crate::replicas::shortfalls;
use crate::space::ReplicaReport;

fn finish_moves(test: &mut TestCluster) {
    test.cluster.balances = true;
    assert!((0..100).any(|_| test.step().is_empty()), "the replicas keep moving");
}

/// Each partition has 100 bytes.
fn report_room(test: &mut TestCluster, node: u32, room: u64) {
    let held = test.cluster.table.iter().filter(|(_, placement)| placement.holds(id(node)));
    let sizes = held.map(|(partition, _)| (*partition, 100)).collect();
    test.cluster.add_space(id(node), &ReplicaReport { sizes, room: Some(room), ..ReplicaReport::default() });
}

fn replicas_on(test: &TestCluster, node: u32) -> usize {
    test.cluster.table.values().filter(|placement| placement.holds(id(node))).count()
}

#[test]
fn replicas_spread_over_zones_that_nodes_get_late() {
    for (nodes, replicas, most) in [(6, 3, 1), (7, 3, 1), (9, 5, 2)] {
        let mut test = TestCluster::new(24, nodes);
        test.cluster.replicas = Some(replicas);
        finish_moves(&mut test);
        (1..=nodes).for_each(|node| test.member(node).location = format!("eu.z{}", node % 3));
        assert_ne!(shortfalls(&test.cluster).crowded, []);
        finish_moves(&mut test);
        assert!(
            test.cluster.table.values().all(|placement| test.cluster.most_in_a_zone(&placement.replicas) == most),
            "{test:?}"
        );
        assert_eq!(shortfalls(&test.cluster).crowded, []);
    }
}

#[test]
fn a_node_receives_only_what_it_has_room_for() {
    for is_drain in [false, true] {
        let mut test = TestCluster::new(8, 3);
        finish_moves(&mut test);
        (1..=3).for_each(|node| report_room(&mut test, node, 0));
        test.start(4);
        test.settled(4);
        test.member(3).eligible = !is_drain;
        finish_moves(&mut test);
        assert_eq!(replicas_on(&test, 4), 0, "the node has not reported its room");
        report_room(&mut test, 4, 250);
        finish_moves(&mut test);
        assert_eq!(replicas_on(&test, 4), 2);
        assert!(test.cluster.table.values().all(|placement| placement.replicas.len() == 3));
        assert_eq!(shortfalls(&test.cluster).without_room.len(), if is_drain { 6 } else { 0 });
        report_room(&mut test, 4, 600);
        finish_moves(&mut test);
        assert_eq!(replicas_on(&test, 4), if is_drain { 8 } else { 6 });
    }
}
