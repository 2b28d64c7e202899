//! Nodes that stay dead beyond the replacement delay.

use super::*;
use crate::cluster::Fence;
use crate::step::Steps;

const PARTITION: PartitionId = PartitionId(0);

/// One partition on the first `replicas` of `nodes`.
fn placed(nodes: u32, replicas: usize, write_quorum: Option<usize>) -> TestCluster {
    let mut test = TestCluster::new(1, nodes);
    test.cluster.replicas = Some(replicas);
    test.cluster.write_quorum = write_quorum;
    test.step();
    test
}

/// The voters and the write quorum when the planner has nothing left to do.
fn outcome(test: &mut TestCluster) -> (Vec<u32>, usize) {
    assert!((0..10).any(|_| test.step().is_empty()), "the plans end");
    let placement = &test.cluster.table[&PARTITION];
    (placement.replicas.iter().map(|node| node.0).collect(), placement.write_quorum)
}

fn lose(test: &mut TestCluster, nodes: &[u32]) -> (Vec<u32>, usize) {
    for node in nodes {
        test.health(*node, Health::Lost);
    }
    outcome(test)
}

#[test]
fn replicas_are_replaced_only_if_the_survivors_can_take_over() {
    assert_eq!(lose(&mut placed(6, 3, None), &[1]), (vec![2, 3, 4], 2));
    assert_eq!(lose(&mut placed(6, 3, None), &[1, 2]), (vec![1, 2, 3], 2));
    assert_eq!(lose(&mut placed(6, 3, None), &[1, 2, 3]), (vec![1, 2, 3], 2));
    assert_eq!(lose(&mut placed(3, 1, None), &[1]), (vec![1], 1));
    assert_eq!(lose(&mut placed(5, 3, Some(3)), &[1, 2]), (vec![3, 4, 5], 3));
}

#[test]
fn a_successor_that_is_in_no_segment_yet_does_not_count_for_a_takeover() {
    let mut test = placed(6, 3, None);
    lose(&mut test, &[1]);
    test.cluster.fences.insert(PARTITION, Fence { voters: vec![id(1), id(2), id(3)], needed: 2 });
    assert_eq!(lose(&mut test, &[2]), (vec![2, 3, 4], 2));
}

#[test]
fn the_last_complete_copy_is_not_replaced() {
    let mut test = placed(6, 3, None);
    test.behind(0, 2);
    test.behind(0, 3);
    assert_eq!(lose(&mut test, &[1]), (vec![1, 2, 3], 2));
    test.cluster.complete.insert((PARTITION, id(3)));
    assert_eq!(outcome(&mut test), (vec![2, 3, 4], 2));
}

#[test]
fn a_replica_without_a_successor_is_dropped_only_if_the_quorum_stays() {
    let mut three = placed(3, 3, None);
    assert_eq!(lose(&mut three, &[1]), (vec![2, 3], 2));
    assert_eq!(lose(&mut three, &[2]), (vec![2, 3], 2));
    assert_eq!(lose(&mut placed(5, 5, None), &[1, 2]), (vec![3, 4, 5], 3));
    assert_eq!(lose(&mut placed(3, 3, Some(3)), &[1]), (vec![1, 2, 3], 3));
    assert_eq!(lose(&mut placed(4, 4, Some(3)), &[1, 2]), (vec![1, 2, 3, 4], 3));
}

#[test]
fn wrong_roles_do_not_lower_the_quorum() {
    for (nodes, wrong, quorum) in [(2, &[1][..], 2), (5, &[1, 2], 3)] {
        let mut test = placed(nodes, nodes as usize, None);
        for node in wrong {
            test.member(*node).eligible = false;
            test.member(*node).lacks_roles = true;
        }
        assert_eq!(lose(&mut test, wrong).1, quorum);
    }
}

#[test]
fn an_operator_lowers_the_quorum() {
    let commands: [fn(&mut TestCluster); 4] = [
        |test| test.member(1).eligible = false,
        |test| drop(test.cluster.nodes.remove(&id(1))),
        |test| test.cluster.replicas = Some(1),
        |test| {
            test.rule(0).placement_frozen = true;
            test.cluster.table.get_mut(&PARTITION).unwrap().next = vec![id(2)];
        },
    ];
    for command in commands {
        let mut test = placed(2, 2, None);
        assert_eq!(lose(&mut test, &[1]), (vec![1, 2], 2));
        command(&mut test);
        assert_eq!(outcome(&mut test), (vec![2], 1));
    }
}

#[test]
fn a_quorum_that_is_already_low_stays_until_nodes_return() {
    let mut test = placed(3, 1, None);
    test.cluster.replicas = Some(3);
    assert_eq!(lose(&mut test, &[2, 3]), (vec![1], 1));
    test.start(2);
    assert_eq!(outcome(&mut test), (vec![1, 2], 2));
}

/// The voters after one step toward `goal`, if the replicas on `complete` were the last to report a complete copy.
fn step_toward(test: &mut TestCluster, goal: &[u32], complete: &[u32]) -> Vec<u32> {
    test.cluster.caught_up.clear();
    test.cluster.complete = complete.iter().map(|node| (PARTITION, id(*node))).collect();
    let step = Steps::of(&test.cluster).toward(PARTITION, goal.iter().copied().map(id).collect());
    step.replicas.iter().map(|node| node.0).collect()
}

#[test]
fn a_complete_copy_counts_only_on_a_replica_that_answers() {
    let mut test = placed(4, 3, None);
    test.health(1, Health::Lost);
    test.health(2, Health::Suspect);
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[1, 2, 4]), [1, 2, 3]);
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[3]), [2, 3, 4]);
    test.cluster.table.get_mut(&PARTITION).unwrap().next = [2, 3, 4].map(id).into();
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[4]), [2, 3, 4], "node 4 is a learner now");
}

#[test]
fn a_member_does_not_lose_the_last_copy_together_with_a_removed_node() {
    let mut test = placed(5, 3, Some(3));
    test.cluster.nodes.remove(&id(1));
    test.health(2, Health::Lost);
    assert_eq!(step_toward(&mut test, &[3, 4, 5], &[]), [1, 2, 3]);
    assert_eq!(step_toward(&mut test, &[3, 4, 5], &[3]), [3, 4, 5]);
}

#[test]
fn a_member_keeps_its_vote_while_the_remaining_voters_could_not_commit() {
    let mut test = placed(4, 3, Some(3));
    test.health(1, Health::Lost);
    test.health(2, Health::Dead);
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[3]), [1, 2, 3]);
    test.start(2);
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[3]), [2, 3, 4]);
}

#[test]
fn a_removed_node_keeps_its_place_while_the_others_are_fewer_than_the_quorum() {
    let mut test = placed(4, 3, Some(3));
    test.cluster.nodes.remove(&id(1));
    test.health(4, Health::Lost);
    assert_eq!(step_toward(&mut test, &[2, 3], &[3]), [1, 2, 3]);
    test.start(4);
    assert_eq!(step_toward(&mut test, &[2, 3, 4], &[3]), [2, 3, 4]);
}
