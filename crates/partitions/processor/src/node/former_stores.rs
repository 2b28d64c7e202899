//! Lists the stores of partitions that have moved to other nodes, for the status and for replicas that need a source.
//! [`crate::former`] decides what happens to them.

use std::collections::BTreeMap;

use abide_partition_store::PartitionReader;
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The store of a partition that has moved to other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FormerStore {
    /// The partition.
    pub partition: PartitionId,
    /// The last record that the store has applied.
    pub applied: Lsn,
    /// Whether the store is known to be a prefix of the committed log, so that replicas may copy it.
    pub is_proven: bool,
    /// The epoch of the leader that wrote the last record; zero if it is unknown.
    pub epoch: Epoch,
    /// The last recovery of the log that the store knows.
    pub last_recovery: Epoch,
}

/// How a store relates to the committed log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    Unknown,
    /// It has applied only records of that log.
    Prefix,
    /// It has applied records that the log does not have.
    Diverged,
}

/// The former stores of this node.
#[derive(Default)]
pub(crate) struct FormerStores(Mutex<BTreeMap<PartitionId, Entry>>);

struct Entry {
    reader: PartitionReader,
    epoch: Epoch,
    history: watch::Sender<History>,
}

impl FormerStores {
    pub(crate) fn insert(
        &self,
        partition: PartitionId,
        reader: PartitionReader,
        epoch: Epoch,
        history: watch::Sender<History>,
    ) {
        self.0.lock().insert(partition, Entry { reader, epoch, history });
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        self.0.lock().remove(&partition);
    }

    /// The stores that may belong to the current history.
    pub(crate) fn list(&self) -> Vec<FormerStore> {
        let describe = |(partition, entry): (&PartitionId, &Entry)| {
            let history = *entry.history.borrow();
            let applied = entry.reader.applied().filter(|_| history != History::Diverged)?;
            Some(FormerStore {
                partition: *partition,
                applied,
                is_proven: history == History::Prefix,
                epoch: entry.epoch,
                last_recovery: entry.reader.history(),
            })
        };
        self.0.lock().iter().filter_map(describe).collect()
    }

    /// Reads the store of `partition`, if a replica may copy it.
    pub(crate) fn source(&self, partition: PartitionId) -> Option<PartitionReader> {
        let stores = self.0.lock();
        let proven = stores.get(&partition).filter(|entry| *entry.history.borrow() == History::Prefix);
        proven.map(|entry| entry.reader.clone())
    }

    /// Takes an operator's word on the history of the store of `partition`. Returns `false` unless there is such a store
    /// that ends at `applied`.
    pub(crate) fn decide(&self, partition: PartitionId, applied: Lsn, history: History) -> bool {
        let stores = self.0.lock();
        let Some(entry) = stores.get(&partition).filter(|entry| entry.reader.applied() == Some(applied)) else {
            return false;
        };
        tracing::warn!(%partition, %applied, ?history, "a recovery has decided on a store without proof");
        entry.history.send_replace(history);
        true
    }
}
