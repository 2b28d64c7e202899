//! Moves in which nodes fail.

use super::*;

/// One partition on the first of `nodes` nodes, whose first node is drained. The copy to the next node has begun.
fn draining(replicas: u32, nodes: u32) -> TestCluster {
    let mut test = TestCluster::new(1, nodes);
    test.cluster.replicas = Some(replicas as usize);
    test.step();
    test.member(1).eligible = false;
    test.rule(0).pinned = Some(id(replicas));
    test.behind(0, replicas + 1);
    test.step();
    assert_eq!(test.learners(), [id(replicas + 1)]);
    test
}

impl TestCluster {
    fn learners(&self) -> Vec<NodeId> {
        self.cluster.table[&PartitionId(0)].learners().collect()
    }
}

#[test]
fn the_only_replica_keeps_its_epoch_when_the_learner_is_killed_or_stopped() {
    let ends: [fn(&mut ClusterNode); 2] = [|member| member.health = Health::Dead, |member| member.leaving = true];
    for end in ends {
        let mut test = draining(1, 2);
        // Its last report says that it has caught up.
        test.cluster.behind.clear();
        end(test.member(2));
        test.check(expect![[r#"
            0 e1 N1:1 of N1
        "#]]);
        test.check(expect![""]);
    }
}

#[test]
fn another_node_takes_the_place_of_a_successor_that_dies() {
    let mut test = draining(3, 5);
    test.health(4, Health::Dead);
    test.check(expect![[r#"
        0 e2 N3:1 of N1 N2 N3, then N2 N3 N5
    "#]]);
    test.check(expect![[r#"
        0 e3 N3:1 of N2 N3 N5
    "#]]);
}

#[test]
fn a_drain_waits_for_its_only_successor_until_that_is_removed() {
    let mut test = draining(3, 4);
    test.health(4, Health::Dead);
    test.check(expect![[r#"
        0 e2 N3:1 of N1 N2 N3
    "#]]);
    test.health(4, Health::Lost);
    test.check(expect![""]);
    test.cluster.nodes.remove(&id(4));
    test.check(expect![[r#"
        0 e3 N3:1 of N2 N3
    "#]]);
}

#[test]
fn a_drain_waits_for_the_only_successor_in_its_zone() {
    let mut test = TestCluster::located(1, &["eu.a", "eu.b", "eu.c", "eu.c", "eu.a"]);
    test.step();
    test.member(3).eligible = false;
    test.behind(0, 4);
    test.step();
    test.health(4, Health::Dead);
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
    test.start(4);
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3, then N1 N2 N4
    "#]]);
}

#[test]
fn one_of_two_successors_replaces_the_replica_in_its_zone_if_the_other_dies() {
    let mut test = TestCluster::located(1, &["eu.a", "eu.b", "eu.c", "eu.b", "eu.c"]);
    test.step();
    test.member(2).eligible = false;
    test.member(3).eligible = false;
    test.step();
    test.health(5, Health::Dead);
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N3 N4
    "#]]);
    test.check(expect![""]);
}

#[test]
fn the_failure_of_one_learner_does_not_undo_the_move_to_another() {
    let zones = ["eu.a", "eu.b", "eu.c", "eu.a", "eu.c", "eu.a"];
    let mut test = TestCluster::located(1, &zones);
    test.step();
    let placement = test.cluster.table.get_mut(&PartitionId(0)).unwrap();
    placement.next = [2, 4, 5].map(id).into();
    test.member(1).eligible = false;
    test.health(4, Health::Dead);
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2 N3, then N2 N5 N6
    "#]]);
}

#[test]
fn a_learner_does_not_lead_when_the_leader_dies() {
    let mut test = draining(1, 2);
    test.health(1, Health::Dead);
    test.check(expect![""]);
}

#[test]
fn a_learner_votes_at_once_in_place_of_a_lost_node() {
    let mut test = draining(3, 4);
    test.health(1, Health::Dead);
    test.check(expect![""]);
    test.health(1, Health::Lost);
    test.check(expect![[r#"
        0 e3 N3:1 of N2 N3 N4
    "#]]);
}

#[test]
fn a_learner_votes_at_once_if_the_partition_cannot_commit_without_it() {
    let mut test = draining(2, 3);
    test.health(1, Health::Dead);
    test.check(expect![[r#"
        0 e3 N2:1 of N1 N2 N3, then N2 N3
    "#]]);
}

#[test]
fn a_joint_move_keeps_its_quorum_and_finishes() {
    let mut test = TestCluster::located(1, &["eu.a", "eu.b", "eu.c", "eu.c"]);
    test.cluster.write_quorum = Some(2);
    test.step();
    test.member(3).eligible = false;
    test.behind(0, 4);
    test.enter_joint_epoch(&[1, 2, 4], 3);
    test.check(expect![""]);
    test.cluster.behind.clear();
    test.check(expect![[r#"
        0 e3 N1:1 of N1 N2 N4
    "#]]);
}

#[test]
fn a_leader_that_commits_gets_no_epoch_that_it_could_not_take_over() {
    let mut test = TestCluster::new(1, 2);
    test.cluster.replicas = Some(1);
    test.step();
    test.member(1).eligible = false;
    test.behind(0, 2);
    test.enter_joint_epoch(&[2], 1);
    test.member(1).eligible = true;
    test.health(2, Health::Dead);
    test.check(expect![""]);
    // An operator recovers the log without the dead node.
    test.cluster.taking_over.insert(PartitionId(0));
    test.check(expect![""]);
    test.cluster.taking_over.clear();
    test.cluster.fences.insert(PartitionId(0), crate::Fence { voters: vec![id(1)], needed: 1 });
    test.check(expect![[r#"
        0 e3 N1:1 of N1
    "#]]);
}
