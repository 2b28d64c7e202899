//! Checks and counts the changes of the metadata. Start at [`Changes::follow`].
//!
//! - Each partition has a replica in each zone. A replica is removed only after its successor has caught up.
//! - No copy begins at a node that already sends or receives as many as it may.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_controller::MoveLimits;
use abide_metadata::{View, keys};
use abide_types::{NodeId, PartitionId};
use parking_lot::Mutex;

use super::size::ZONES;
use crate::control::checks::Checks;
use crate::partitions::node::engine::Engine;

/// What has changed in some time.
#[derive(Debug, Clone, Default)]
pub(super) struct Counts {
    /// Entries of raft's log, so rejected transactions are included.
    pub(super) transactions: u64,
    /// The documents that were written, and their sizes.
    pub(super) keys: u64,
    pub(super) bytes: u64,
    /// The share of the partition table in these.
    pub(super) tables: u64,
    pub(super) table_bytes: u64,
    /// The replicas that were added.
    pub(super) copies: usize,
    /// The most copies that one node has sent or received at a time.
    pub(super) copies_at_once: usize,
    /// The last new leader of each partition that got one.
    pub(super) leaders: BTreeMap<PartitionId, NodeId>,
}

/// Follows the metadata of a cluster.
pub(super) struct Changes(Arc<Mutex<State>>);

struct State {
    engines: BTreeMap<String, Engine>,
    last: View,
    /// New replicas that have not reported that they have caught up.
    copying: BTreeSet<(PartitionId, NodeId)>,
    counts: Counts,
}

impl Changes {
    /// Examines all versions after `first`.
    pub(super) fn follow(checks: &Checks, engines: &[Engine], first: &View) -> Self {
        let state = Arc::new(Mutex::new(State {
            engines: engines.iter().map(|engine| (engine.name(), engine.clone())).collect(),
            last: first.clone(),
            copying: BTreeSet::new(),
            counts: Counts::default(),
        }));
        // The engines refer to the checks.
        let weak = Arc::downgrade(&state);
        checks.set_rule(move |view| weak.upgrade().map_or(Ok(()), |changes| changes.lock().examine(view)));
        Self(state)
    }

    /// Returns the counts, and begins again at zero.
    pub(super) fn take(&self) -> Counts {
        std::mem::take(&mut self.0.lock().counts)
    }
}

impl State {
    fn examine(&mut self, view: &View) -> Result<(), String> {
        let last = std::mem::replace(&mut self.last, view.clone());
        self.count_writes(&last, view);
        if last.partition_table.version == view.partition_table.version {
            return Ok(());
        }
        let engines = &self.engines;
        self.copying.retain(|(partition, node)| {
            let engine = view.nodes.get(*node).map(|entry| &engines[&entry.name]);
            engine.is_some_and(|engine| !engine.has_caught_up(*partition))
        });
        let mut begun = Vec::new();
        for (partition, entry) in &view.partition_table.partitions {
            let before = &last.partition_table.partitions[partition];
            let [stored, new] = [before, entry].map(|entry| Vec::from_iter(entry.holders()));
            for node in new.iter().filter(|node| !stored.contains(node)) {
                self.copying.insert((*partition, *node));
                begun.push((*partition, *node));
            }
            for node in stored.iter().filter(|node| !new.contains(node)) {
                self.copying.remove(&(*partition, *node));
            }
            let whole = entry.replicas.iter().filter(|node| !self.copying.contains(&(*partition, **node)));
            let zones = whole.filter_map(|node| Some(&view.nodes.get(*node)?.location));
            if zones.collect::<BTreeSet<_>>().len() < ZONES.len() {
                return Err(format!(
                    "partition {partition} lacks a replica in a zone: {before:?} has become {entry:?}"
                ));
            }
            if let Some(leader) = entry.leader.filter(|_| entry.leader != before.leader) {
                self.counts.leaders.insert(*partition, leader.node);
            }
        }
        self.counts.copies += begun.len();
        begun.into_iter().try_for_each(|copy| self.check_limit(&last, copy))
    }

    fn count_writes(&mut self, last: &View, view: &View) {
        let counts = &mut self.counts;
        counts.transactions += view.version - last.version;
        for key in view.keys() {
            let Some(stored) = view.raw(key).filter(|stored| last.version < stored.version) else {
                continue;
            };
            counts.keys += 1;
            counts.bytes += stored.value.len() as u64;
            if key == keys::PARTITION_TABLE {
                counts.tables += 1;
                counts.table_bytes += stored.value.len() as u64;
            }
        }
    }

    /// Checks both ends of a copy that has begun. The leader in the `last` metadata sends it.
    fn check_limit(&mut self, last: &View, copy: (PartitionId, NodeId)) -> Result<(), String> {
        let (partition, to) = copy;
        let sender = |partition| last.partition_table.partitions[&partition].leader;
        let copies = || self.copying.iter();
        let received = copies().filter(|(_, receiver)| *receiver == to).count();
        let sent = copies().filter(|(copied, _)| sender(*copied) == sender(partition)).count();
        let most = received.max(sent);
        self.counts.copies_at_once = self.counts.copies_at_once.max(most);
        if MoveLimits::default().copies < most {
            return Err(format!(
                "{to} receives {received} copies, and the leader of partition {partition} sends {sent}"
            ));
        }
        Ok(())
    }
}
