//! Checks in random histories that no step of a move lowers what a partition survives.
//!
//! The test finds what a partition survives by trying all sets of failures, so it shares no arithmetic with the
//! planner. The operator asks only for changes that the nodes of the cluster can carry out without a loss.

use proptest::prelude::*;

use super::*;

const NODES: u32 = 7;
const PARTITIONS: u16 = 4;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// A node joins or returns.
    Start(u32),
    /// SIGKILL.
    Kill(u32),
    /// SIGTERM: the node announces that it stops.
    Terminate(u32),
    /// A dead node stays away for so long that its replicas are replaced.
    Lose(u32),
    Drain(u32),
    Undrain(u32),
    /// A node finishes its copies.
    Copy(u32),
    /// The operator raises the number of replicas by two.
    Replicate,
}

fn event() -> impl Strategy<Value = Event> {
    let node = || 1..=NODES;
    prop_oneof![
        6 => node().prop_map(Event::Start),
        3 => node().prop_map(Event::Kill),
        1 => node().prop_map(Event::Terminate),
        3 => node().prop_map(Event::Lose),
        3 => node().prop_map(Event::Drain),
        1 => node().prop_map(Event::Undrain),
        8 => node().prop_map(Event::Copy),
        1 => Just(Event::Replicate),
    ]
}

/// A cluster in which copies take time.
struct History {
    test: TestCluster,
    zones: u32,
    /// The replicas that have all data.
    complete: BTreeSet<(PartitionId, NodeId)>,
}

impl History {
    /// Begins with as many nodes as replicas.
    fn new(replicas: u32, zones: u32) -> Self {
        let mut history = Self { test: TestCluster::new(PARTITIONS, 0), zones, complete: BTreeSet::new() };
        history.test.cluster.replicas = Some(replicas as usize);
        (1..=replicas).for_each(|node| history.apply(Event::Start(node)));
        history.test.step();
        (1..=replicas).for_each(|node| history.apply(Event::Copy(node)));
        history.test.cluster.balances = true;
        history
    }

    fn apply(&mut self, event: Event) {
        let cluster = &self.test.cluster;
        let is_member = |node| cluster.nodes.contains_key(&id(node));
        let is_dead = |node| cluster.health(id(node)).is_dead();
        match event {
            Event::Start(node) => {
                self.test.start(node);
                self.test.settled(node);
                self.test.member(node).location = format!("eu.{}", node % self.zones);
            }
            Event::Kill(node) if !is_dead(node) => self.test.health(node, Health::Dead),
            Event::Terminate(node) if !is_dead(node) => self.test.member(node).leaving = true,
            Event::Lose(node) if is_member(node) && is_dead(node) => {
                self.test.health(node, Health::Lost);
            }
            Event::Drain(node) if is_member(node) && self.can_hold(self.replicas(), Some(node)) => {
                self.test.member(node).eligible = false;
            }
            Event::Undrain(node) if is_member(node) => self.test.member(node).eligible = true,
            Event::Copy(node) if !is_dead(node) => {
                let held = cluster.table.iter().filter(|(_, placement)| placement.holds(id(node)));
                self.complete.extend(held.map(|(partition, _)| (*partition, id(node))));
            }
            Event::Replicate if self.can_hold(self.replicas() + 2, None) => {
                self.test.cluster.replicas = Some(self.replicas() + 2);
            }
            _ => {}
        }
    }

    fn replicas(&self) -> usize {
        self.test.cluster.replicas.unwrap()
    }

    /// Whether the members other than `drained` can spread this number of replicas evenly over all zones.
    fn can_hold(&self, replicas: usize, drained: Option<u32>) -> bool {
        let nodes = self.test.cluster.nodes.iter();
        let homes: Vec<u32> = nodes
            .filter(|(_, member)| member.eligible)
            .map(|(node, _)| node.0)
            .filter(|node| Some(*node) != drained)
            .collect();
        let share = replicas.div_ceil(self.zones as usize);
        let in_zone = |zone| homes.iter().filter(|home| *home % self.zones == zone).count();
        replicas <= (0..self.zones).map(|zone| in_zone(zone).min(share)).sum()
    }

    /// Applies one plan, and compares each partition before and after it.
    fn step(&mut self) -> Result<(), TestCaseError> {
        self.test.cluster.caught_up = self.complete.clone();
        for (partition, after) in plan(&self.test.cluster) {
            let before = &self.test.cluster.table[&partition];
            self.check_outage_rules(partition, before, &after)?;
            let is_incomplete = |node: &u32| !self.complete.contains(&(partition, id(*node)));
            let incomplete: Vec<u32> = (1..=NODES).filter(is_incomplete).collect();
            // The second case is the death of all nodes that still copy the partition.
            for failed in [&[][..], &incomplete] {
                let [old, new] = [before, &after].map(|placement| self.survives(partition, placement, failed));
                let old = self.limit_to_configured(old);
                prop_assert!(
                    old.0 <= new.0 && old.1 <= new.1,
                    "without {failed:?}, {before:?} survives {old:?}, but {after:?} only {new:?}"
                );
            }
            self.complete.retain(|(of, node)| *of != partition || after.holds(*node));
            self.test.cluster.table.insert(partition, after);
        }
        Ok(())
    }

    /// Checks what must hold even for a partition that has stopped, and so survives nothing.
    fn check_outage_rules(
        &self,
        partition: PartitionId,
        before: &Placement,
        after: &Placement,
    ) -> Result<(), TestCaseError> {
        let configured = self.replicas() / 2 + 1;
        prop_assert!(after.write_quorum >= before.write_quorum.min(configured), "{after:?} lowers {before:?}");
        if before.replicas.iter().all(|node| after.replicas.contains(node)) {
            return Ok(());
        }
        let is_dead = |node: &&NodeId| self.test.cluster.health(**node).is_dead();
        let dead = before.replicas.iter().filter(is_dead).count();
        prop_assert!(dead < before.write_quorum, "{after:?} cannot take over from {before:?}");
        let has_data = |node: &NodeId| !is_dead(&node) && self.complete.contains(&(partition, *node));
        prop_assert!(after.replicas.iter().any(has_data), "{after:?} has lost the data of {before:?}");
        Ok(())
    }

    /// A partition may have more voters than configured for a while, and need not keep what these add.
    fn limit_to_configured(&self, (fatal, survives_zone): (u32, bool)) -> (u32, bool) {
        let replicas = self.replicas() as u32;
        let fatal_max = replicas.div_ceil(2);
        let can_survive_zone = replicas.div_ceil(self.zones) < fatal_max;
        (fatal.min(fatal_max), survives_zone && can_survive_zone)
    }

    /// The fewest nodes whose failure stops the partition after those of `failed`, and whether it survives any one
    /// zone.
    fn survives(&self, partition: PartitionId, at: &Placement, failed: &[u32]) -> (u32, bool) {
        let serves_without = |fails: &dyn Fn(u32) -> bool| {
            let mut left = at.replicas.clone();
            left.retain(|node| !self.test.cluster.health(*node).is_dead());
            left.retain(|node| !failed.contains(&node.0) && !fails(node.0));
            let writes = at.write_quorum <= left.len();
            let takes_over = at.replicas.len() - left.len() < at.write_quorum;
            let has_data = left.iter().any(|node| self.complete.contains(&(partition, *node)));
            writes && takes_over && has_data
        };
        let voters: u32 = at.replicas.iter().map(|node| 1 << (node.0 - 1)).sum();
        let sets = (0..=voters).filter(|set| set & voters == *set);
        let fatal = sets.filter(|set| !serves_without(&|node| set >> (node - 1) & 1 == 1));
        (
            fatal.map(u32::count_ones).min().unwrap(),
            (0..self.zones).all(|zone| serves_without(&|node| node % self.zones == zone)),
        )
    }
}

#[test]
fn a_drain_uses_the_better_zone_when_its_node_returns() {
    use Event::*;
    let mut history = History::new(5, 3);
    let rounds: [&[Event]; 3] =
        [&[Kill(4), Start(6), Kill(5), Lose(5)], &[Drain(6), Start(7)], &[Start(5), Start(4), Copy(7)]];
    for events in rounds {
        events.iter().for_each(|event| history.apply(*event));
        history.step().unwrap();
    }
}

proptest! {
    #[test]
    fn no_step_of_a_move_lowers_what_a_partition_survives(
        replicas in prop_oneof![Just(1u32), Just(2), Just(3), Just(5)],
        zones in prop_oneof![Just(1u32), Just(3)],
        events in proptest::collection::vec((event(), 0..3), 1..60),
    ) {
        let mut history = History::new(replicas, zones);
        for (event, plans) in events {
            history.apply(event);
            for _ in 0..plans {
                history.step()?;
            }
        }
    }
}
