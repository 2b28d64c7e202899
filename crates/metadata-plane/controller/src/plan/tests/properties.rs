//! Properties of the plans for random histories.

use proptest::prelude::*;

use super::*;
use crate::cluster::MoveLimits;

/// An event in the history of a cluster.
#[derive(Debug, Clone)]
enum Event {
    Start(u32),
    Stable(u32),
    Die(u32),
    Lose(u32),
    Suspect(u32),
    Leave(u32),
    Drain(u32),
    Behind(u16, u32),
    CaughtUp,
    Limits(usize, usize),
    Balances(bool),
    Replicas(usize),
    Quorum(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let node = 1u32..7;
    prop_oneof![
        4 => node.clone().prop_map(Event::Start),
        4 => node.clone().prop_map(Event::Stable),
        3 => node.clone().prop_map(Event::Die),
        1 => node.clone().prop_map(Event::Lose),
        2 => node.clone().prop_map(Event::Suspect),
        2 => node.clone().prop_map(Event::Leave),
        1 => node.clone().prop_map(Event::Drain),
        2 => (0u16..8, node).prop_map(|(partition, node)| Event::Behind(partition, node)),
        2 => Just(Event::CaughtUp),
        1 => (1usize..4, 1usize..4).prop_map(|(copies, takeovers)| Event::Limits(copies, takeovers)),
        2 => any::<bool>().prop_map(Event::Balances),
        1 => (1usize..5).prop_map(Event::Replicas),
        1 => (1usize..4).prop_map(Event::Quorum),
    ]
}

impl TestCluster {
    fn apply_event(&mut self, event: &Event) {
        match *event {
            Event::Start(node) => self.start(node),
            Event::Stable(node) => self.member(node).health = Health::Stable,
            Event::Die(node) => self.member(node).health = Health::Dead,
            Event::Lose(node) => self.member(node).health = Health::Lost,
            Event::Suspect(node) => self.member(node).health = Health::Suspect,
            Event::Leave(node) => self.member(node).leaving = true,
            Event::Drain(node) => self.member(node).eligible = false,
            Event::Behind(partition, node) => {
                self.cluster.behind.insert((PartitionId(partition), id(node)));
            }
            Event::CaughtUp => self.cluster.behind.clear(),
            Event::Limits(copies, takeovers) => self.cluster.limits = MoveLimits { copies, takeovers },
            Event::Balances(balances) => self.cluster.balances = balances,
            Event::Replicas(replicas) => self.cluster.replicas = Some(replicas),
            Event::Quorum(quorum) => self.cluster.write_quorum = Some(quorum),
        }
    }

    /// Applies one plan and checks it.
    fn checked_step(&mut self) -> Result<bool, TestCaseError> {
        self.report_replicas();
        let changes = plan(&self.cluster);
        prop_assert_eq!(&changes, &plan(&self.cluster), "equal states have equal plans");
        for (partition, placement) in &changes {
            let before = self.cluster.table.get(partition).cloned().unwrap_or_default();
            let segment =
                |placement: &Placement| (placement.leader, placement.replicas.clone(), placement.write_quorum);
            let epoch = if segment(&before) == segment(placement) { before.epoch } else { before.epoch.next() };
            prop_assert_eq!(placement.epoch, epoch, "each segment has its own epoch");
            let distinct: BTreeSet<_> = placement.replicas.iter().collect();
            prop_assert_eq!(distinct.len(), placement.replicas.len());
            let holders = placement.replicas.iter().chain(&placement.next);
            let mut new = holders.filter(|node| !before.holds(**node));
            prop_assert!(new.all(|node| self.cluster.takes_replicas(*node)));
            self.check_exchange(*partition, &before, placement)?;
            let leader = placement.leader.unwrap();
            prop_assert!(placement.replicas.contains(&leader.node));
            let member = &self.cluster.nodes[&leader.node];
            prop_assert_eq!(member.generation, leader.generation);
            prop_assert!(!member.health.is_dead());
            if !self.cluster.balances {
                prop_assert!(self.has_reason(&before), "unnecessary move: {:?}", before);
            }
        }
        let changed = !changes.is_empty();
        self.cluster.table.extend(changes);
        Ok(changed)
    }

    /// Checks that reachable replicas are removed only after enough others have caught up.
    fn check_exchange(
        &self,
        partition: PartitionId,
        before: &Placement,
        after: &Placement,
    ) -> Result<(), TestCaseError> {
        let settled = |node: &&NodeId| self.cluster.is_settled(partition, **node);
        let removed = before.replicas.iter().filter(|node| !after.replicas.contains(node)).filter(settled).count();
        let kept = after.replicas.iter().filter(settled).count();
        prop_assert!(removed == 0 || after.write_quorum <= kept, "{partition}: {before:?} became {after:?}");
        prop_assert!((1..=after.replicas.len()).contains(&after.write_quorum));
        Ok(())
    }

    /// Whether `placement` violates a rule, so that it must change.
    fn has_reason(&self, placement: &Placement) -> bool {
        let kept = placement.replicas.iter().filter(|node| self.cluster.keeps_replicas(**node)).count();
        let led = placement.leader.is_some_and(|leader: NodeIncarnation| self.cluster.leads(leader));
        !led || kept != self.cluster.replicas_wanted()
            || kept != placement.replicas.len()
            || !placement.next.is_empty()
            || placement.write_quorum != self.cluster.quorum_of(kept)
    }

    /// Plans until nothing changes.
    fn settle(&mut self) -> Result<(), TestCaseError> {
        for _ in 0..200 {
            if !self.checked_step()? {
                return Ok(());
            }
        }
        Err(TestCaseError::fail("the plan does not converge"))
    }
}

proptest! {
    #[test]
    fn plans_follow_the_rules_in_any_history(
        partitions in 1u16..9,
        history in proptest::collection::vec((event(), any::<bool>()), 1..40),
    ) {
        let mut test = TestCluster { cluster: Cluster { partitions, ..Cluster::default() } };
        for (event, plans) in &history {
            test.apply_event(event);
            if *plans {
                test.checked_step()?;
            }
        }
        test.settle()?;
        for placement in test.cluster.table.values() {
            let served = placement.replicas.iter().any(|node| {
                test.cluster.nodes.get(node).is_some_and(|member| member.health.answers())
            });
            let leader = placement.leader.unwrap();
            let member = &test.cluster.nodes[&leader.node];
            let orphaned = member.generation != leader.generation || member.health.is_dead();
            prop_assert!(!(served && orphaned), "a partition with a live replica has no leader");
        }
    }

    #[test]
    fn a_recovered_cluster_becomes_balanced(
        partitions in 1u16..30,
        nodes in 1u32..7,
        history in proptest::collection::vec((event(), any::<bool>()), 0..30),
    ) {
        let mut test = TestCluster { cluster: Cluster { partitions, ..Cluster::default() } };
        for (event, plans) in &history {
            test.apply_event(event);
            if *plans {
                test.checked_step()?;
            }
        }
        for node in 1..=nodes.max(6) {
            test.start(node);
            test.settled(node);
            test.member(node).eligible = true;
        }
        test.cluster.behind.clear();
        test.cluster.replicas = None;
        test.cluster.write_quorum = None;
        test.cluster.balances = true;
        test.settle()?;
        let led = test.led();
        let most = led.values().max().unwrap();
        let least = led.values().min().unwrap();
        prop_assert!(most - least <= 1, "unbalanced: {:?} in {:?}", led, test.cluster.table);
        let held = |node: &NodeId| {
            test.cluster.table.values().filter(|placement| placement.replicas.contains(node)).count()
        };
        let held: Vec<usize> = test.cluster.nodes.keys().map(held).collect();
        prop_assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "replicas: {:?}", held);
    }
}
