//! Deliberate mistakes in a [`Layout`], with which the simulation proves that it finds them. See [`abide_probe::flaw`].

use abide_probe::flaw::{self, Flaw};
use abide_types::{Lsn, NodeId};

use super::layout::{Layout, Partition};

impl Layout {
    /// Returns the layout unchanged, unless a simulation has turned a defect on.
    pub(super) fn with_planted_flaw(mut self) -> Self {
        if flaw::is_planted(Flaw::WaitIgnoresCopies) {
            self.partitions.values_mut().for_each(Partition::catch_up);
        }
        if flaw::is_planted(Flaw::RemovedNodeStillCounts) {
            let former = self.clone();
            for partition in self.partitions.values_mut() {
                count_lost_members(partition, |node| former.answers(node));
            }
        }
        self
    }
}

/// Ignores a closed segment while most of its members answer, and takes its records for lost otherwise.
fn count_lost_members(partition: &mut Partition, answers: impl Fn(NodeId) -> bool) {
    partition.closed.retain_mut(|segment| {
        segment.holders.clear();
        let lost = segment.members.iter().filter(|node| !answers(**node));
        segment.members.len() / 2 < lost.count()
    });
    for store in partition.stores.values_mut() {
        store.durable = Lsn::ZERO;
    }
}
