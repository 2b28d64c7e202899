//! Remembers when leaders moved, so that balancing does not move the same ones again. Start at
//! [`Moves::observe`].

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_metadata::PartitionTable;
use abide_types::{NodeId, PartitionId};

/// The leaders of all partitions and when they last moved to another node.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// The version of the partition table that was last observed.
    version: u64,
    leaders: BTreeMap<PartitionId, NodeId>,
    latest: BTreeMap<PartitionId, Instant>,
}

impl Moves {
    /// Records `now` for each partition whose leader is on another node than in the previously observed table.
    pub(crate) fn observe(&mut self, now: Instant, table: &PartitionTable) {
        if table.version == self.version {
            return;
        }
        self.version = table.version;
        for (partition, entry) in &table.partitions {
            let Some(leader) = entry.leader else {
                continue;
            };
            let before = self.leaders.insert(*partition, leader.node);
            if before.is_some_and(|before| before != leader.node) {
                self.latest.insert(*partition, now);
            }
        }
    }

    /// When each leader last moved.
    pub(crate) fn latest(&self) -> &BTreeMap<PartitionId, Instant> {
        &self.latest
    }
}
