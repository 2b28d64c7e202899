//! Reads the disks of all nodes, running or not, during an outage. Start at [`Watch::run`].
//!
//! - No failure lowers the write quorum. Only the operator's [`Withdrawals`] can.
//! - A node deletes a moved store only when all voters have its records' effects on their disks.
//! - The effects of a trimmed record are on as many disks as the write quorum says, or in a snapshot.
//! - A log server has the records that its leader counts as stored there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep};
use abide_log::LocalLog as _;
use abide_metadata::{PartitionEntry, View};
use abide_types::{Lsn, NodeId, PartitionId};
use parking_lot::Mutex;

use crate::control::checks::Checks;
use crate::control::hosts::HostId;
use crate::partitions::durability::Durability;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::partitions::shape::Shape;

const INTERVAL: Duration = Duration::from_millis(100);

/// The workers that the scenario has withdrawn, as an operator would.
#[derive(Default)]
pub(super) struct Withdrawals {
    pub(super) drained: BTreeSet<HostId>,
    /// Those that were ever restarted without their roles.
    pub(super) without_roles: BTreeSet<HostId>,
}

pub(super) struct Watch {
    engines: Vec<Engine>,
    durability: Durability,
    checks: Checks,
    /// The workers at the beginning, if the write quorum is a majority instead of a configured number.
    workers: Option<Vec<HostId>>,
    withdrawals: Arc<Mutex<Withdrawals>>,
    /// The lowest write quorum that each partition may have.
    quorums: BTreeMap<PartitionId, usize>,
    /// The stores on nodes that their partitions have left.
    moved: BTreeMap<(PartitionId, NodeId), MovedStore>,
}

#[derive(Default)]
struct MovedStore {
    applied: Lsn,
    /// The voters since the move. They can change between a node's decision and its deletion.
    voter_sets: BTreeSet<Vec<NodeId>>,
}

/// The last record whose effects are on the disk of each node.
type Disks = BTreeMap<NodeId, Lsn>;

impl Watch {
    pub(super) fn new(parts: &Parts, checks: Checks, shape: &Shape, withdrawals: Arc<Mutex<Withdrawals>>) -> Self {
        Self {
            engines: parts.engines.clone(),
            durability: parts.durability.clone(),
            checks,
            workers: shape.write_quorum.is_none().then(|| shape.workers()),
            withdrawals,
            quorums: parts.settings().partition_ids().map(|partition| (partition, shape.quorum())).collect(),
            moved: BTreeMap::new(),
        }
    }

    /// Checks the rules again and again.
    pub(super) async fn run(mut self) {
        loop {
            let view = self.checks.newest_view();
            for (partition, entry) in &view.partition_table.partitions {
                if let Err(violation) = self.check(&view, *partition, entry) {
                    self.checks.fail(format!("partition {partition}: {violation}"));
                }
            }
            sleep(INTERVAL).await;
        }
    }

    fn check(&mut self, view: &View, partition: PartitionId, entry: &PartitionEntry) -> Result<(), String> {
        self.allow_for_withdrawals(view, partition, entry);
        let quorum = self.quorums[&partition];
        if usize::from(entry.write_quorum) < quorum {
            return Err(format!("the write quorum has fallen from {quorum} to {}", entry.write_quorum));
        }
        let read = |(node, _)| Some((node, self.engine(view, node)?.on_disk(partition)));
        let disks: Disks = view.nodes.members().filter_map(read).collect();
        self.check_deletions(partition, entry, &disks)?;
        self.check_trimmed(partition, &disks)?;
        self.overestimate(view, partition, entry).map_or(Ok(()), Err)
    }

    /// The exception of `docs/reference/guarantees.md`. It rests on what the scenario has done, and not on the roles and
    /// states that the controller reads.
    fn allow_for_withdrawals(&mut self, view: &View, partition: PartitionId, entry: &PartitionEntry) {
        let Some(workers) = &self.workers else {
            return;
        };
        let voters: Vec<_> =
            entry.replicas.iter().filter_map(|node| self.engine(view, *node)).map(Engine::name).collect();
        let withdrawals = self.withdrawals.lock();
        let is_withdrawn = |host: &HostId| {
            let has_vote = voters.contains(&self.engines[*host].name());
            withdrawals.drained.contains(host) || withdrawals.without_roles.contains(host) && !has_vote
        };
        let majority = workers.iter().filter(|host| !is_withdrawn(host)).count() / 2 + 1;
        self.quorums.entry(partition).and_modify(|quorum| *quorum = majority.min(*quorum));
    }

    fn check_deletions(&mut self, partition: PartitionId, entry: &PartitionEntry, disks: &Disks) -> Result<(), String> {
        for (node, applied) in disks {
            let mut store = self.moved.remove(&(partition, *node)).unwrap_or_default();
            store.voter_sets.insert(entry.replicas.clone());
            let have_it = |voters: &Vec<NodeId>| voters.iter().all(|voter| disks[voter] >= store.applied);
            if entry.holds(*node) {
                store.voter_sets.clear();
            } else if *applied < store.applied && !store.voter_sets.iter().any(have_it) {
                let voters = &entry.replicas;
                let last = store.applied;
                return Err(format!("{node} has deleted its store at {last} too early: {voters:?} have {disks:?}"));
            }
            store.applied = *applied;
            self.moved.insert((partition, *node), store);
        }
        Ok(())
    }

    fn check_trimmed(&self, partition: PartitionId, disks: &Disks) -> Result<(), String> {
        let trimmed = self.durability.trimmed(partition);
        let copies = disks.values().filter(|applied| **applied >= trimmed).count();
        let quorum = self.quorums[&partition];
        if copies < quorum && self.durability.in_snapshot(partition) < trimmed {
            return Err(format!("the trimmed record {trimmed} is on {copies} of {quorum} disks: {disks:?}"));
        }
        Ok(())
    }

    /// A log server that has fewer records than the leader counts.
    fn overestimate(&self, view: &View, partition: PartitionId, entry: &PartitionEntry) -> Option<String> {
        let leader = self.engine(view, entry.leader?.node)?.statuses().remove(&partition);
        let leader = leader.filter(|leader| leader.serves(entry.epoch))?;
        leader.log_copies.iter(now()).find_map(|(copy, _)| {
            let stored = self.engine(view, copy.node)?.log_server()?.tail(partition);
            let segment = stored.segments.iter().find(|segment| segment.epoch == entry.epoch)?;
            let tail = segment.tail.max(stored.trimmed);
            let counted = copy.acknowledged;
            (tail < counted).then(|| format!("the leader counts {counted} on {}, whose log ends at {tail}", copy.node))
        })
    }

    fn engine(&self, view: &View, node: NodeId) -> Option<&Engine> {
        let name = &view.nodes.get(node)?.name;
        self.engines.iter().find(|engine| engine.name() == *name)
    }
}
