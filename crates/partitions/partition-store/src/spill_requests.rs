//! Lets another thread wait until the changes of partitions have left their overlays. Only the owner of a partition can
//! spill it. Start at [`SpillRequests::add`].

use std::collections::BTreeMap;

use abide_types::{Lsn, PartitionId};
use parking_lot::Mutex;

/// The partitions that owe a spill, each with the record that it must include. That is `None` until the partition has
/// noticed the request.
#[derive(Default)]
pub(crate) struct SpillRequests(Mutex<BTreeMap<PartitionId, Option<Lsn>>>);

impl SpillRequests {
    /// Asks a partition to spill all records that it has applied by now.
    pub(crate) fn add(&self, partition: PartitionId) {
        self.0.lock().insert(partition, None);
    }

    /// Ends the request of a partition if it has spilled enough.
    pub(crate) fn note_progress(&self, partition: PartitionId, applied: Lsn, spilled: Lsn) {
        let mut requests = self.0.lock();
        let needed = requests.get_mut(&partition).map(|needed| *needed.get_or_insert(applied));
        if needed.is_some_and(|needed| needed <= spilled) {
            requests.remove(&partition);
        }
    }

    pub(crate) fn is_pending(&self, partition: PartitionId) -> bool {
        self.0.lock().contains_key(&partition)
    }
}
