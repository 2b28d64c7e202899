//! Frees the disk space of trimmed records in the database.
//!
//! A trim only marks records as deleted. RocksDB removes this *garbage* in a compaction, which it starts only after
//! further writes. The [`Reclaimer`] starts one when more than half of the bytes in the database's files are garbage.
//! The compaction then never writes more than it frees.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use abide_types::{Epoch, Lsn, PartitionId};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::reader::Reader;
use crate::space::FreeSpace;
use crate::view::Views;

/// Compacts the database after trims. It has its own task, because a compaction can take long.
pub(crate) struct Reclaimer {
    pub reader: Reader,
    pub views: Views,
    pub directory: PathBuf,
    pub free_space: FreeSpace,
    /// A compaction starts only if the garbage exceeds this size.
    pub garbage_bytes_min: u64,
}

impl Reclaimer {
    /// Examines all logs, and then each log that `trimmed` names, until its sender is dropped.
    pub(crate) async fn run(self, mut trimmed: UnboundedReceiver<PartitionId>) {
        let mut garbage = BTreeMap::new();
        let mut changed = BTreeSet::from_iter(self.views.partitions());
        while !trimmed.is_closed() {
            garbage.extend(changed.iter().map(|log| (*log, self.garbage_bytes(*log))));
            if self.is_worthwhile(garbage.values().sum()) {
                // A compaction of RocksDB may have removed the garbage of the other logs.
                for (log, bytes) in &mut garbage {
                    *bytes = self.garbage_bytes(*log);
                }
                if self.is_worthwhile(garbage.values().sum()) {
                    self.reader.compact();
                    garbage.clear();
                }
            }
            let mut logs = Vec::new();
            trimmed.recv_many(&mut logs, usize::MAX).await;
            changed = logs.into_iter().collect();
        }
    }

    /// The approximate size of the trimmed records of a log that are still in the files of the database.
    fn garbage_bytes(&self, log: PartitionId) -> u64 {
        let Some(view) = self.views.get(log) else {
            return 0;
        };
        let (first, epochs) = view.lock().stored_from();
        let end = Lsn(u64::MAX);
        let all = (Epoch(0), Lsn::ZERO)..(Epoch(u64::MAX), end);
        let live = self.reader.segment_bytes(log, &epochs, &(first..end));
        self.reader.file_bytes(log, all).saturating_sub(live)
    }

    fn is_worthwhile(&self, garbage: u64) -> bool {
        let total = self.reader.property("rocksdb.live-sst-files-size");
        let live = total.unwrap_or(0).saturating_sub(garbage);
        // A compaction needs free space, because it deletes the old files only after it has written the new ones.
        let fits = || (self.free_space)(&self.directory).is_ok_and(|free| live < free / 2);
        self.garbage_bytes_min.max(live) < garbage && fits()
    }
}
