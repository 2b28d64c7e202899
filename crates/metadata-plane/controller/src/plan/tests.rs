//! Scenarios with the resulting plans.

mod learners;
mod needs;
mod outages;
mod properties;
mod scaling;
mod tolerance;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use abide_types::{Generation, NodeId};
use expect_test::{Expect, expect};

use super::*;
use crate::cluster::{ClusterNode, Health, Rule, Unfit};

/// A simulated cluster that applies its plans.
#[derive(Debug, Default)]
struct TestCluster {
    cluster: Cluster,
}

fn id(node: u32) -> NodeId {
    NodeId(node)
}

impl TestCluster {
    /// Puts the first partition into a joint epoch: the nodes of `goal` vote together with its replicas.
    fn enter_joint_epoch(&mut self, goal: &[u32], write_quorum: usize) {
        let placement = self.cluster.table.get_mut(&PartitionId(0)).unwrap();
        placement.next = goal.iter().copied().map(id).collect();
        let voters: BTreeSet<NodeId> = placement.replicas.iter().chain(&placement.next).copied().collect();
        placement.replicas = voters.into_iter().collect();
        placement.write_quorum = write_quorum;
        placement.epoch = placement.epoch.next();
    }

    fn new(partitions: u16, nodes: u32) -> Self {
        let mut test = Self::default();
        test.cluster.partitions = partitions;
        for node in 1..=nodes {
            test.start(node);
            test.settled(node);
        }
        test
    }

    fn member(&mut self, node: u32) -> &mut ClusterNode {
        self.cluster.nodes.entry(id(node)).or_insert(ClusterNode {
            generation: Generation(0),
            location: String::new(),
            eligible: true,
            lacks_roles: false,
            leaving: false,
            health: Health::Dead,
        })
    }

    fn start(&mut self, node: u32) {
        let member = self.member(node);
        member.generation.0 += 1;
        member.leaving = false;
        member.health = Health::Alive;
    }

    fn settled(&mut self, node: u32) {
        self.member(node).health = Health::Stable;
    }

    fn health(&mut self, node: u32, health: Health) {
        self.member(node).health = health;
    }

    /// All reachable replicas report their state.
    fn report_replicas(&mut self) {
        let cluster = &mut self.cluster;
        cluster.caught_up.clear();
        for (partition, placement) in &cluster.table {
            for node in placement.replicas.iter().chain(&placement.next) {
                let place = (*partition, *node);
                let alive = cluster.nodes.get(node).is_some_and(|node| node.health.answers());
                if alive && !cluster.behind.contains(&place) {
                    cluster.caught_up.insert(place);
                }
            }
        }
    }

    /// Applies one plan and returns a description of it.
    fn step(&mut self) -> String {
        self.report_replicas();
        let mut text = String::new();
        for (partition, placement) in plan(&self.cluster) {
            let replicas: Vec<String> = placement.replicas.iter().map(NodeId::to_string).collect();
            let leader = placement.leader.map_or("-".to_owned(), |leader| leader.to_string());
            let next: Vec<String> = placement.next.iter().map(NodeId::to_string).collect();
            let next = match next.as_slice() {
                [] => String::new(),
                next => format!(", then {}", next.join(" ")),
            };
            let _ = writeln!(text, "{partition} {} {leader} of {}{next}", placement.epoch, replicas.join(" "));
            self.cluster.table.insert(partition, placement);
        }
        text
    }

    fn check(&mut self, expected: Expect) {
        expected.assert_eq(&self.step());
    }

    fn rule(&mut self, partition: u16) -> &mut Rule {
        self.cluster.rules.entry(PartitionId(partition)).or_default()
    }

    /// The leader of `partition` exceeds the timeout for taking over.
    fn overdue(&mut self, partition: u16) {
        let partition = PartitionId(partition);
        let leader = self.cluster.table[&partition].leader.unwrap();
        self.cluster.overdue.insert((partition, leader));
    }

    fn behind(&mut self, partition: u16, node: u32) {
        let place = (PartitionId(partition), id(node));
        self.cluster.behind.insert(place);
    }

    /// Creates stable nodes at these locations.
    fn located(partitions: u16, locations: &[&str]) -> Self {
        let mut test = Self::default();
        test.cluster.partitions = partitions;
        for (node, location) in (1..).zip(locations) {
            test.start(node);
            test.settled(node);
            test.member(node).location = (*location).to_owned();
        }
        test
    }

    fn led(&self) -> BTreeMap<NodeId, usize> {
        let mut led: BTreeMap<NodeId, usize> = self.cluster.nodes.keys().map(|node| (*node, 0)).collect();
        for placement in self.cluster.table.values() {
            if let Some(leader) = placement.leader {
                *led.entry(leader.node).or_default() += 1;
            }
        }
        led
    }
}

#[test]
fn three_nodes_share_the_leaders_of_a_new_cluster() {
    let mut test = TestCluster::new(4, 3);
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3
        1 e1 N2:1 of N1 N2 N3
        2 e1 N3:1 of N1 N2 N3
        3 e1 N1:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_dead_leader_is_replaced_and_keeps_its_replica() {
    let mut test = TestCluster::new(4, 3);
    test.step();
    test.health(1, Health::Dead);
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2 N3
        3 e2 N3:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_returning_node_gets_leaders_when_it_is_stable() {
    let mut test = TestCluster::new(6, 3);
    test.step();
    test.health(1, Health::Dead);
    test.step();
    test.start(1);
    test.cluster.limits.takeovers = 1;
    test.cluster.balances = true;
    test.check(expect![""]);
    test.settled(1);
    test.check(expect![[r#"
        2 e2 N1:2 of N1 N2 N3
    "#]]);
    test.check(expect![[r#"
        0 e3 N1:2 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn balancing_prefers_leaders_that_have_not_moved() {
    let mut test = TestCluster::new(6, 3);
    test.step();
    test.health(1, Health::Dead);
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2 N3
        3 e2 N3:1 of N1 N2 N3
    "#]]);
    let now = abide_clock::now();
    let moved = [0, 3].map(|partition| (PartitionId(partition), now));
    test.cluster.moved_at = moved.into();
    test.start(1);
    test.settled(1);
    test.cluster.limits.takeovers = 2;
    test.cluster.balances = true;
    test.check(expect![[r#"
        1 e2 N1:2 of N1 N2 N3
        2 e2 N1:2 of N1 N2 N3
    "#]]);
}

#[test]
fn a_leader_moves_again_if_its_node_has_no_other_to_give() {
    let mut test = TestCluster::new(6, 3);
    test.step();
    test.health(3, Health::Dead);
    test.step();
    test.health(3, Health::Alive);
    test.health(1, Health::Dead);
    test.check(expect![[r#"
        0 e2 N3:1 of N1 N2 N3
        2 e3 N3:1 of N1 N2 N3
        3 e2 N3:1 of N1 N2 N3
    "#]]);
    let now = abide_clock::now();
    let moved = [0, 2, 3].map(|partition| (PartitionId(partition), now));
    test.cluster.moved_at = moved.into();
    test.start(1);
    test.settled(1);
    test.cluster.limits.takeovers = 2;
    test.cluster.balances = true;
    test.check(expect![[r#"
        0 e3 N1:2 of N1 N2 N3
        1 e2 N1:2 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn balancing_avoids_a_node_that_did_not_take_over() {
    let mut test = TestCluster::new(6, 3);
    test.step();
    test.health(1, Health::Dead);
    test.step();
    test.start(1);
    test.settled(1);
    test.cluster.limits.takeovers = 1;
    test.cluster.balances = true;
    test.report_replicas();
    let moved = plan(&test.cluster);
    let (partition, placement) = moved.first_key_value().unwrap();
    let failed = (*partition, placement.leader.unwrap());
    assert_eq!(failed.1.node, id(1));
    test.cluster.overdue.insert(failed);
    test.check(expect![""]);
}

#[test]
fn a_leader_that_does_not_take_over_is_replaced_if_there_is_another_replica() {
    let mut test = TestCluster::new(1, 3);
    test.step();
    test.rule(0).pinned = Some(id(1));
    test.overdue(0);
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
    test.overdue(0);
    test.check(expect![[r#"
        0 e3 N3:1 of N1 N2 N3
    "#]]);
    test.overdue(0);
    test.check(expect![""]);
}

#[test]
fn a_restarted_leader_is_replaced_by_a_replica_that_caught_up() {
    let mut test = TestCluster::new(3, 3);
    test.step();
    test.start(2);
    test.cluster.behind.insert((PartitionId(1), id(1)));
    test.check(expect![[r#"
        1 e2 N2:2 of N1 N2 N3
    "#]]);
}

#[test]
fn a_stopping_node_transfers_its_leaders_unless_it_is_the_only_one() {
    let mut test = TestCluster::new(2, 2);
    test.step();
    test.member(1).leaving = true;
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2
    "#]]);
    test.member(2).leaving = true;
    test.check(expect![""]);
}

#[test]
fn a_suspect_node_keeps_its_partitions_and_gets_no_new_ones() {
    let mut test = TestCluster::new(2, 2);
    test.step();
    test.health(1, Health::Suspect);
    test.check(expect![""]);
    test.health(2, Health::Dead);
    test.check(expect![""]);
}

#[test]
fn without_a_live_replica_there_is_no_election() {
    let mut test = TestCluster::new(1, 1);
    test.step();
    test.health(1, Health::Dead);
    test.check(expect![""]);
    test.start(1);
    test.check(expect![[r#"
        0 e2 N1:2 of N1
    "#]]);
}

#[test]
fn lost_and_drained_nodes_are_replaced() {
    let mut test = TestCluster::new(2, 4);
    test.step();
    test.health(1, Health::Dead);
    test.step();
    test.health(1, Health::Lost);
    test.check(expect![[r#"
        0 e3 N3:1 of N2 N3 N4
        1 e2 N2:1 of N2 N3 N4
    "#]]);
    test.start(1);
    test.settled(1);
    test.member(4).eligible = false;
    test.check(expect![[r#"
        0 e3 N3:1 of N2 N3 N4, then N1 N2 N3
        1 e2 N2:1 of N2 N3 N4, then N1 N2 N3
    "#]]);
}

#[test]
fn replicas_are_spread_over_zones_then_regions() {
    let mut test = TestCluster::located(1, &["eu.a", "eu.a", "eu.b", "us.a"]);
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N3 N4
    "#]]);
}

#[test]
fn a_new_node_gets_replicas_and_leaders_automatically() {
    let mut test = TestCluster::new(4, 3);
    test.step();
    test.start(4);
    test.settled(4);
    test.cluster.balances = true;
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3, then N1 N2 N4
        1 e1 N2:1 of N1 N2 N3, then N2 N3 N4
        2 e1 N3:1 of N1 N2 N3, then N1 N3 N4
    "#]]);
    test.check(expect![[r#"
        0 e2 N4:1 of N1 N2 N4
        1 e2 N2:1 of N2 N3 N4
        2 e2 N3:1 of N1 N3 N4
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_cluster_grows_from_one_node() {
    let mut test = TestCluster::new(2, 1);
    test.check(expect![[r#"
        0 e1 N1:1 of N1
        1 e1 N1:1 of N1
    "#]]);
    test.start(2);
    test.start(3);
    test.check(expect![[r#"
        0 e1 N1:1 of N1, then N1 N2 N3
        1 e1 N1:1 of N1, then N1 N2 N3
    "#]]);
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N2 N3
        1 e2 N1:1 of N1 N2 N3
    "#]]);
}

#[test]
fn a_replica_is_removed_only_after_the_others_caught_up() {
    let mut test = TestCluster::new(1, 3);
    test.cluster.replicas = Some(1);
    test.check(expect![[r#"
        0 e1 N1:1 of N1
    "#]]);
    test.member(1).eligible = false;
    test.behind(0, 2);
    test.check(expect![[r#"
        0 e1 N1:1 of N1, then N2
    "#]]);
    // The new replica lags, so the drained node remains the leader.
    test.check(expect![""]);
    test.cluster.behind.clear();
    test.check(expect![[r#"
        0 e2 N2:1 of N2
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_growing_cluster_adds_replicas_before_it_removes_any() {
    let mut test = TestCluster::new(1, 5);
    test.step();
    test.cluster.replicas = Some(5);
    test.cluster.write_quorum = Some(3);
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3, then N1 N2 N3 N4 N5
    "#]]);
    assert_eq!(test.cluster.table[&PartitionId(0)].write_quorum, 2);
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N2 N3 N4 N5
    "#]]);
    test.cluster.replicas = Some(3);
    test.cluster.write_quorum = Some(2);
    test.check(expect![[r#"
        0 e3 N1:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_change_toward_one_replica_survives_the_failure_of_a_node() {
    let mut test = TestCluster::new(1, 3);
    test.step();
    test.cluster.behind.insert((PartitionId(0), id(3)));
    test.member(1).eligible = false;
    test.member(2).eligible = false;
    let quorum = |test: &mut TestCluster| {
        test.step();
        let placement = &test.cluster.table[&PartitionId(0)];
        (placement.replicas.len(), placement.write_quorum)
    };
    assert_eq!(quorum(&mut test), (3, 2));
    test.cluster.behind.clear();
    assert_eq!(quorum(&mut test), (1, 1));
}

#[test]
fn a_new_write_quorum_changes_only_the_epoch() {
    let mut test = TestCluster::new(1, 3);
    test.step();
    test.cluster.write_quorum = Some(3);
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N2 N3
    "#]]);
    assert_eq!(test.cluster.table[&PartitionId(0)].write_quorum, 3);
    test.check(expect![""]);
}

#[test]
fn a_cluster_shrinks_from_five_nodes_to_three() {
    let mut test = TestCluster::new(3, 5);
    test.step();
    test.member(4).eligible = false;
    test.member(5).eligible = false;
    test.check(expect![[r#"
        1 e2 N1:1 of N1 N4 N5, then N1 N2 N3
        2 e1 N2:1 of N2 N3 N4, then N1 N2 N3
    "#]]);
    test.check(expect![[r#"
        1 e3 N1:1 of N1 N2 N3
        2 e2 N2:1 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
    let left = |node: u32| {
        let table = &test.cluster.table;
        table.values().any(|placement| placement.replicas.contains(&id(node)))
    };
    assert!(!left(4) && !left(5));
}

#[test]
fn a_pinned_leader_returns_and_is_not_moved_for_balance() {
    let mut test = TestCluster::new(3, 3);
    test.step();
    test.cluster.balances = true;
    for partition in 0..3 {
        test.rule(partition).pinned = Some(id(3));
    }
    test.check(expect![[r#"
        0 e2 N3:1 of N1 N2 N3
        1 e2 N3:1 of N1 N2 N3
    "#]]);
    test.health(3, Health::Dead);
    test.check(expect![[r#"
        0 e3 N1:1 of N1 N2 N3
        1 e3 N2:1 of N1 N2 N3
        2 e2 N1:1 of N1 N2 N3
    "#]]);
    test.start(3);
    // A node gets no partitions before it is stable, and leads none before it has caught up.
    test.check(expect![""]);
    test.settled(3);
    test.behind(1, 3);
    test.check(expect![[r#"
        0 e4 N3:2 of N1 N2 N3
        2 e3 N3:2 of N1 N2 N3
    "#]]);
    test.cluster.behind.clear();
    test.check(expect![[r#"
        1 e4 N3:2 of N1 N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn a_frozen_leader_moves_only_if_it_fails() {
    let mut test = TestCluster::new(4, 2);
    test.cluster.replicas = Some(2);
    test.step();
    for partition in 0..4 {
        test.rule(partition).leadership_frozen = true;
    }
    test.health(1, Health::Dead);
    test.check(expect![[r#"
        0 e2 N2:1 of N1 N2
        2 e2 N2:1 of N1 N2
    "#]]);
    test.start(1);
    test.settled(1);
    test.cluster.balances = true;
    test.check(expect![""]);
    test.rule(0).leadership_frozen = false;
    test.check(expect![[r#"
        0 e3 N1:2 of N1 N2
    "#]]);
}

#[test]
fn a_frozen_placement_does_not_change_if_nodes_fail() {
    let mut test = TestCluster::new(2, 4);
    test.step();
    test.rule(0).placement_frozen = true;
    test.health(1, Health::Lost);
    test.check(expect![[r#"
        0 e2 N3:1 of N1 N2 N3
        1 e2 N2:1 of N2 N3 N4
    "#]]);
    test.check(expect![""]);
}

#[test]
fn replicas_move_until_they_cover_the_required_zones() {
    let mut test = TestCluster::located(2, &["eu.a", "eu.a", "eu.a"]);
    test.cluster.spread.zones = 2;
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3
        1 e1 N2:1 of N1 N2 N3
    "#]]);
    // There is no other zone, so nothing changes.
    test.check(expect![""]);
    test.start(4);
    test.settled(4);
    test.member(4).location = "eu.b".to_owned();
    test.check(expect![[r#"
        0 e1 N1:1 of N1 N2 N3, then N1 N2 N4
        1 e1 N2:1 of N1 N2 N3, then N1 N2 N4
    "#]]);
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N2 N4
        1 e2 N2:1 of N1 N2 N4
    "#]]);
    test.check(expect![""]);
}

#[test]
fn regions_come_before_zones() {
    let mut test = TestCluster::located(1, &["eu.a", "eu.b", "eu.c", "us.a"]);
    test.cluster.replicas = Some(3);
    test.step();
    test.health(4, Health::Lost);
    test.step();
    test.start(4);
    test.settled(4);
    test.check(expect![""]);
    test.cluster.spread.regions = 2;
    test.check(expect![[r#"
        0 e2 N1:1 of N1 N2 N3, then N1 N2 N4
    "#]]);
    test.check(expect![[r#"
        0 e3 N1:1 of N1 N2 N4
    "#]]);
}

#[test]
fn a_replica_moves_with_its_leader_if_no_other_can_move() {
    let mut test = TestCluster::new(3, 3);
    test.cluster.replicas = Some(2);
    test.step();
    let placements = [(0, 1, 3), (1, 1, 3), (2, 1, 2)];
    for (partition, leader, other) in placements {
        let placement = test.cluster.table.get_mut(&PartitionId(partition)).unwrap();
        placement.replicas = vec![id(leader), id(other)];
        placement.leader = Some(NodeIncarnation { node: id(leader), generation: Generation(1) });
    }
    test.rule(0).leadership_frozen = true;
    test.cluster.balances = true;
    test.check(expect![[r#"
        1 e1 N1:1 of N1 N3, then N2 N3
        2 e2 N2:1 of N1 N2
    "#]]);
    test.check(expect![[r#"
        1 e2 N3:1 of N2 N3
    "#]]);
    test.check(expect![""]);
}

#[test]
fn unfit_nodes_lead_only_if_no_fitter_replica_can() {
    let mut test = TestCluster::new(6, 3);
    test.step();
    let mut led_with = |unfit: &[(u32, Unfit)]| {
        test.cluster.unfit = unfit.iter().map(|(node, why)| (id(*node), *why)).collect();
        test.step();
        assert_eq!(test.step(), "", "the leaders move once");
        test.led().into_values().collect::<Vec<_>>()
    };
    assert_eq!(led_with(&[(1, Unfit::WrongClock)]), [0, 3, 3]);
    let partial = [(2, Unfit::PartlyReachable), (3, Unfit::CutOff)];
    assert_eq!(led_with(&partial), [6, 0, 0]);
    assert_eq!(led_with(&[1, 2, 3].map(|node| (node, Unfit::WrongClock))), [6, 0, 0]);
}
