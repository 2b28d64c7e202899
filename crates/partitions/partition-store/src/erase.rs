//! Removes the bytes of all deleted rows from the files, when an operator asks for it.
//!
//! [`crate::reclaim`] only wants space, so it spares files with little garbage. An operator may want one value gone. For
//! example, a cleared state of 20 kB can share its blob file with a gigabyte of other values. Start at
//! [`PartitionStores::erase`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use abide_state_machine::keys::{self, Table};
use abide_types::PartitionId;

use crate::family::{EVERYTHING, Family, last_level_too};
use crate::filters::bounds;
use crate::stores::{PartitionStores, family_name};

/// The time between two checks whether the compactions can begin.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// More levels than the tree of a large value has. A value of 32 MiB usually has five.
const TREE_LEVELS_MAX: u32 = 8;

/// Why the files of a partition can still contain deleted rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unerased {
    /// The disk has no room for the copies of the other rows.
    NoRoom {
        /// The bytes that these need.
        needed: u64,
    },
    /// Its files are damaged.
    Damaged,
    /// It has not deleted its unused pieces, or passed its latest deletions to RocksDB, in time.
    NotSpilled,
    /// A view from before the deletions has not ended in time.
    StillRead,
    /// RocksDB has not rewritten all its files.
    Failed,
}

/// The wait until a partition has deleted the pieces of the large values that it has released.
///
/// A value is a tree. Its release only queues the root as garbage, and deleting a piece queues its children. A busy
/// partition always has new garbage, so the wait ends after the queue has been replaced once for each level.
#[derive(Default)]
struct GarbageWait {
    /// The last key of the queue that is awaited now.
    until: Vec<u8>,
    levels: u32,
}

impl GarbageWait {
    /// Whether the wait continues, now that the queue has the keys `queued`.
    fn continues(&mut self, queued: Option<RangeInclusive<Vec<u8>>>) -> bool {
        let Some((first, last)) = queued.map(RangeInclusive::into_inner) else {
            return false;
        };
        if first > self.until {
            self.until = last;
            self.levels += 1;
        }
        self.levels <= TREE_LEVELS_MAX
    }
}

impl PartitionStores {
    /// Rewrites the open partitions without the rows that they have deleted by now, and returns those that can still
    /// have such rows. It frees what it can in these too.
    ///
    /// `room` is as for [`Self::reclaim`]. `patience` limits the wait for spills and for older views. Blocks.
    pub fn erase(&self, room: &dyn Fn() -> u64, patience: Duration) -> BTreeMap<PartitionId, Unerased> {
        let mut unerased = self.wait_for_deletions(Instant::now() + patience);
        let _running = self.full_disk.reclaiming.lock();
        let (intact, damaged): (Vec<_>, Vec<_>) =
            self.open_partitions().into_iter().partition(|partition| self.is_intact(*partition));
        unerased.extend(damaged.into_iter().map(|partition| (partition, Unerased::Damaged)));
        let with_family = |partition| Some((partition, self.existing_family(&family_name(partition))?));
        let mut families: Vec<_> = intact.into_iter().filter_map(with_family).collect();

        // The smallest steps come first, because the space that they free can make room for larger ones.
        families.sort_by_cached_key(|(_, family)| family.step_bytes());
        families.retain(|(partition, family)| {
            let erased = self.rewrite(*partition, || family.compact_tables(&EVERYTHING, &last_level_too(), room));
            unerased.extend(erased.err().map(|reason| (*partition, reason)));
            erased.is_ok() && family.blob_garbage() > 0
        });
        families.sort_by_cached_key(|(_, family)| family.live_blob_bytes());
        for (partition, family) in &families {
            let erased = erase_blobs(family, room);
            unerased.extend(erased.err().map(|reason| (*partition, reason)));
        }
        unerased
    }

    /// Waits until RocksDB has all deletions, and no view protects the deleted rows. Returns the partitions for which
    /// that has not happened by the `deadline`.
    fn wait_for_deletions(&self, deadline: Instant) -> BTreeMap<PartitionId, Unerased> {
        let partitions = self.open_partitions();
        let mut awaited: BTreeMap<_, _> =
            partitions.iter().map(|partition| (*partition, GarbageWait::default())).collect();
        let is_in_use =
            |partition: &PartitionId| self.is_intact(*partition) && self.open_partitions().contains(partition);
        let is_late = |partition: &PartitionId| is_in_use(partition) && self.spill_requests.is_pending(*partition);
        loop {
            awaited.keys().for_each(|partition| self.spill_requests.add(*partition));
            wait_until(deadline, || !awaited.keys().any(is_late));
            awaited.retain(|partition, wait| {
                is_late(partition) || is_in_use(partition) && wait.continues(self.garbage_keys(*partition))
            });
            if awaited.is_empty() || deadline <= Instant::now() {
                break;
            }
        }
        let mut unerased: BTreeMap<_, _> =
            awaited.into_keys().map(|partition| (partition, Unerased::NotSpilled)).collect();

        // A view of one partition protects the rows of all.
        let written = self.db().latest_sequence_number();
        let oldest_view = || self.db().property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten();
        let has_older_view = || oldest_view().is_some_and(|oldest| oldest != 0 && oldest < written);
        wait_until(deadline, || !has_older_view());
        if has_older_view() {
            for partition in partitions {
                unerased.entry(partition).or_insert(Unerased::StillRead);
            }
        }
        unerased
    }

    /// The first and the last key of the unused pieces that RocksDB has. `None` if it has none, or cannot read them; the
    /// compaction then fails too.
    fn garbage_keys(&self, partition: PartitionId) -> Option<RangeInclusive<Vec<u8>>> {
        let family = self.db().cf_handle(&family_name(partition))?;
        let table = bounds(&keys::table_start(Table::Garbage), &keys::table_end(Table::Garbage));
        let mut rows = self.db().raw_iterator_cf_opt(&family, table);
        rows.seek_to_first();
        let first = rows.key()?.to_vec();
        rows.seek_to_last();
        Some(first..=rows.key()?.to_vec())
    }

    /// Runs a compaction of a whole partition. RocksDB does not report its failure, so this checks that it has replaced
    /// all table files.
    fn rewrite(&self, partition: PartitionId, compact: impl FnOnce() -> Result<(), u64>) -> Result<(), Unerased> {
        let before = self.table_files(partition)?;
        compact().map_err(|needed| Unerased::NoRoom { needed })?;
        if before.is_disjoint(&self.table_files(partition)?) { Ok(()) } else { Err(Unerased::Failed) }
    }

    fn table_files(&self, partition: PartitionId) -> Result<BTreeSet<String>, Unerased> {
        let family = family_name(partition);
        let files = self.db().live_files().map_err(|_| Unerased::Failed)?;
        Ok(files.into_iter().filter(|file| file.column_family_name == family).map(|file| file.name).collect())
    }
}

/// Rewrites the blob files of a partition that have garbage, and checks that none of them is left.
fn erase_blobs(family: &Family<'_>, room: &dyn Fn() -> u64) -> Result<(), Unerased> {
    let newest = family.newest_blob_file_with_garbage();
    family.rewrite_blobs(room).map_err(|needed| Unerased::NoRoom { needed })?;
    let has_old_file = family.blob_files().iter().any(|file| Some(file.number) <= newest);
    if has_old_file { Err(Unerased::Failed) } else { Ok(()) }
}

fn wait_until(deadline: Instant, holds: impl Fn() -> bool) {
    while !holds() && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
