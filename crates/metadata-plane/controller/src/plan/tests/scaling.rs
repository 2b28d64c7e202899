//! Clusters that grow and shrink by many nodes.

use super::*;

const ZONES: [&str; 3] = ["eu.a", "eu.b", "eu.c"];

/// What it took until the plans were empty.
#[derive(Debug, Default)]
struct Effort {
    rounds: usize,
    copies: usize,
}

impl TestCluster {
    fn grow_to(&mut self, nodes: u32, zones: &[&str]) {
        for node in self.cluster.nodes.len() as u32 + 1..=nodes {
            self.start(node);
            self.settled(node);
            self.member(node).location = zones[node as usize % zones.len()].to_owned();
        }
    }

    fn of(partitions: u16, nodes: u32, zones: &[&str]) -> Self {
        let mut test = Self::new(partitions, 0);
        test.grow_to(nodes, zones);
        test.step();
        test.cluster.balances = true;
        test
    }

    /// Plans until nothing changes, and checks the limits in each round. A copy takes one round.
    fn converge(&mut self) -> Effort {
        let mut effort = Effort::default();
        loop {
            let before = self.cluster.table.clone();
            if self.step().is_empty() {
                return effort;
            }
            let mut sent = BTreeMap::new();
            let mut received = BTreeMap::new();
            for (partition, after) in &self.cluster.table {
                let before = &before[partition];
                assert!(after.replicas.len() >= 3, "{after:?}");
                for node in after.goal().iter().filter(|node| !before.holds(**node)) {
                    *sent.entry(before.leader.unwrap().node).or_insert(0) += 1;
                    *received.entry(*node).or_insert(0) += 1;
                    effort.copies += 1;
                }
            }
            let most = sent.values().chain(received.values()).max();
            assert!(most <= Some(&self.cluster.limits.copies), "{sent:?} {received:?}");
            effort.rounds += 1;
            assert!(effort.rounds < 100, "the plans do not converge");
        }
    }

    fn held(&self, node: NodeId) -> usize {
        let placements = self.cluster.table.values();
        placements.filter(|placement| placement.holds(node)).count()
    }

    fn assert_balanced(&self) {
        let nodes = || self.cluster.nodes.keys().filter(|node| self.cluster.takes_replicas(**node));
        let led: Vec<usize> = nodes().map(|node| self.led()[node]).collect();
        let held: Vec<usize> = nodes().map(|node| self.held(*node)).collect();
        for counts in [led, held] {
            let difference = counts.iter().max().unwrap() - counts.iter().min().unwrap();
            assert!(difference <= 1, "{counts:?}");
        }
    }
}

#[test]
fn growing_copies_no_replica_twice_and_takes_few_rounds() {
    for zones in [&ZONES[..], &[""]] {
        for (partitions, from, to, rounds) in [(24, 3, 9, 8), (24, 3, 6, 6), (240, 3, 30, 30), (240, 27, 30, 10)] {
            let mut test = TestCluster::of(partitions, from, zones);
            test.grow_to(to, zones);
            let effort = test.converge();
            test.assert_balanced();
            let needed = 3 * usize::from(partitions) * (to - from) as usize / to as usize;
            let case = format!("{from} to {to} in {zones:?}: {effort:?}");
            assert!(effort.copies <= needed + needed / 20, "{case}");
            assert!(effort.rounds <= rounds, "{case}");
        }
    }
}

#[test]
fn any_steps_end_in_balance() {
    for partitions in [24, 100] {
        let mut test = TestCluster::of(partitions, 3, &[""]);
        for nodes in [4, 7, 12, 13] {
            test.grow_to(nodes, &[""]);
            test.converge();
            test.assert_balanced();
        }
        for drained in [11..=13, 6..=10, 4..=5] {
            drained.for_each(|node| test.member(node).eligible = false);
            let effort = test.converge();
            test.assert_balanced();
            assert!(effort.rounds <= 12, "{effort:?}");
        }
    }
}

#[test]
fn shrinking_keeps_a_replica_in_each_zone() {
    let mut test = TestCluster::of(48, 12, &ZONES);
    for drained in [12..=12, 8..=11, 7..=7] {
        drained.for_each(|node| test.member(node).eligible = false);
        test.converge();
        for placement in test.cluster.table.values() {
            let zones: BTreeSet<u32> = placement.replicas.iter().map(|node| node.0 % 3).collect();
            assert_eq!(zones.len(), 3, "{placement:?}");
        }
    }
    test.assert_balanced();
}

#[test]
fn the_leaders_of_a_failed_node_go_to_many_others() {
    let mut grown = TestCluster::of(240, 3, &ZONES);
    grown.grow_to(30, &ZONES);
    for mut test in [grown, TestCluster::of(240, 30, &ZONES)] {
        test.converge();
        test.cluster.balances = false;
        for node in 1..=30 {
            let before = test.cluster.clone();
            test.health(node, Health::Dead);
            test.step();
            assert!(test.led().into_values().all(|led| led <= 11), "{:?}", test.led());
            test.cluster.balances = true;
            test.converge();
            test.assert_balanced();
            test.cluster = before;
        }
    }
}

#[test]
fn a_node_that_never_catches_up_does_not_stop_the_others() {
    let mut test = TestCluster::of(24, 3, &[""]);
    test.grow_to(9, &[""]);
    (0..24).for_each(|partition| test.behind(partition, 9));
    test.converge();
    assert!((4..=8).all(|node| test.held(id(node)) >= 6), "{:?}", test.cluster.table);
    assert_eq!(test.led()[&id(9)], 0);
}

#[test]
fn a_move_to_a_node_that_dies_is_taken_back() {
    let mut test = TestCluster::of(24, 3, &[""]);
    test.grow_to(4, &[""]);
    test.step();
    assert_eq!(test.held(id(4)), 8);
    test.health(4, Health::Dead);
    test.converge();
    for placement in test.cluster.table.values() {
        assert_eq!(placement.replicas, [1, 2, 3].map(id));
    }
}

#[test]
fn in_a_joint_epoch_a_drained_node_keeps_its_replicas_while_their_successor_is_dead() {
    let mut test = TestCluster::of(1, 3, &[""]);
    test.grow_to(4, &[""]);
    test.member(3).eligible = false;
    test.enter_joint_epoch(&[1, 2, 4], 3);
    test.health(4, Health::Dead);
    test.check(expect![""]);
    test.start(4);
    test.check(expect![[r#"
        0 e3 N1:1 of N1 N2 N4
    "#]]);
}

#[test]
fn the_share_of_a_node_that_is_not_stable_moves_once() {
    let mut test = TestCluster::of(24, 3, &[""]);
    let mut led_with = |second, third| {
        test.health(2, second);
        test.health(3, third);
        test.converge();
        test.led().into_values().collect::<Vec<_>>()
    };
    assert_eq!(led_with(Health::Dead, Health::Dead), [24, 0, 0]);
    assert_eq!(led_with(Health::Stable, Health::Alive), [16, 8, 0]);
    assert_eq!(led_with(Health::Stable, Health::Stable), [8, 8, 8]);
}

#[test]
fn leaders_move_once_when_two_nodes_return_one_after_the_other() {
    for [first, second] in [[1, 2], [1, 3], [2, 1], [2, 3], [3, 1], [3, 2]] {
        let mut test = TestCluster::of(4, 3, &[""]);
        test.health(first, Health::Dead);
        test.health(second, Health::Dead);
        test.converge();
        test.health(first, Health::Stable);
        test.health(second, Health::Alive);
        test.converge();
        assert_eq!(test.led()[&id(first)], 2);
        let table = test.cluster.table.iter();
        let moved = table.filter(|(_, placement)| placement.leader.unwrap().node == id(first));
        test.cluster.moved_at = moved.map(|(partition, _)| (*partition, abide_clock::now())).collect();

        test.health(second, Health::Stable);
        test.converge();
        let led = test.led();
        assert_eq!([led[&id(first)], led[&id(second)]], [2, 1], "N{first} has returned before N{second}");
    }
}

#[test]
fn a_node_gets_no_more_leaders_while_it_takes_others_over() {
    let mut test = TestCluster::of(24, 3, &[""]);
    test.health(1, Health::Dead);
    test.converge();
    test.start(1);
    test.settled(1);
    test.step();
    assert_eq!(test.led()[&id(1)], 4);
    let table = test.cluster.table.iter();
    let moved = table.filter(|(_, placement)| placement.leader.unwrap().node == id(1));
    test.cluster.taking_over = moved.map(|(partition, _)| *partition).collect();
    test.step();
    assert_eq!(test.led()[&id(1)], 4);
    test.cluster.taking_over.pop_first();
    test.step();
    assert_eq!(test.led()[&id(1)], 5);
}
