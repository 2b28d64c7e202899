//! Returns the space of deleted rows to the disk.
//!
//! Deleting a row frees nothing until the deletion is flushed and a compaction has rewritten the file with the row.
//! RocksDB starts compactions only after many writes, which is too late in two cases. A node with a full disk accepts
//! no such writes, and a few deletions can remove many large values.
//!
//! This module therefore starts compactions itself. It first checks the free space, because a compaction writes its new
//! files before it deletes the old ones. Start at [`PartitionStores::reclaim`] and
//! [`PartitionStores::reclaim_deleted`].

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Instant;

use abide_state_machine::LEAF_BYTES_MAX;
use abide_state_machine::keys::{self, Table};
use abide_types::PartitionId;
use bytes::Bytes;
use rocksdb::{AsColumnFamilyRef, BottommostLevelCompaction, CompactOptions, LiveFile};

use crate::blobs::{BlobFile, FILES_PROPERTY};
use crate::stores::{PartitionStores, family_name};

/// The space that one step of a compaction can need with [`SMALL_STEPS`]: one file and the files below it.
const STEP_BYTES_MAX: u64 = 384 << 20;

/// An option of RocksDB, its value during a compaction, and its usual value.
type Override<'a> = (&'a str, &'a str, &'a str);

/// Makes RocksDB delete old files after every 128 MiB instead of every 300 MiB, which are 25 files.
const SMALL_STEPS: Override<'static> = ("max_compaction_bytes", "134217728", "314572800");

/// All keys of a partition.
pub(crate) static EVERYTHING: Range<Bytes> = Bytes::new()..Bytes::from_static(&[u8::MAX]);

/// The flush intervals between two searches for the space of deleted rows.
const SEARCH_FLUSHES: u32 = 10;
/// Limits the compactions that [`PartitionStores::reclaim_deleted`] starts without evidence of deletions. They rewrite
/// at most this many bytes of a partition's table files per search, on average. For example, a partition with 64 MiB of
/// table files is compacted by every fourth search.
const SEARCH_BYTES: u64 = 16 << 20;

impl PartitionStores {
    /// Tells the stores whether their disk is full. While it is, they flush their changes within seconds, so that
    /// [`Self::reclaim`] finds the deletions and the logs can be trimmed.
    pub fn set_disk_full(&self, is_full: bool) {
        self.full_disk.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Compacts each open, intact partition for which there is enough free space. `room` returns the bytes that may be
    /// used now. The smallest partition comes first, because the space that it frees can make room for a larger one.
    /// Blocks.
    ///
    /// # Errors
    /// Some partitions did not fit. The error is the space that the smallest of them needs.
    pub fn reclaim(&self, room: &dyn Fn() -> u64) -> Result<(), u64> {
        let _running = self.full_disk.reclaiming.lock();
        let names = self.intact_partitions().map(family_name);
        let mut families: Vec<_> = names.filter_map(|name| self.db().cf_handle(&name)).collect();
        families.sort_by_cached_key(|family| self.step_bytes(family));
        // The table files come first, because that also frees the blob files that have expired as a whole.
        let compact = |family| self.compact_tables(family, &EVERYTHING, &CompactOptions::default(), room);
        let mut results: Vec<_> = families.iter().map(compact).collect();
        for (family, result) in families.iter().zip(&mut results) {
            // Copying large values takes long, so it has to free enough.
            if result.is_ok() && self.blob_garbage(family) > self.large_blob_bytes(family) / 4 {
                *result = self.rewrite_blobs(family, room);
            }
        }
        results.into_iter().filter_map(Result::err).min().map_or(Ok(()), Err)
    }

    /// Compacts the partitions in which deleted rows probably take much space. Call it every few seconds; it searches
    /// only once in ten flush intervals. `room` is as for [`Self::reclaim`]. Blocks.
    ///
    /// 1. A partition in which half of the rows are deleted is compacted completely.
    /// 2. Earlier versions have left large values in rows of any table, and their deletions are not counted. A
    ///    partition is therefore compacted regularly if large values take more than a quarter of its space. Each search
    ///    does so if its table files are small, and fewer searches otherwise.
    /// 3. In the other partitions, only the table of pieces is compacted, if deleted pieces may take more than a
    ///    quarter of the space.
    pub fn reclaim_deleted(&self, room: &dyn Fn() -> u64, now: Instant) {
        let _running = self.full_disk.reclaiming.lock();
        let interval = SEARCH_FLUSHES * self.options().flush_interval;
        if now < *self.deleted_pieces.lock().searched_at.get_or_insert(now) + interval {
            return;
        }
        let search = {
            let mut deleted = self.deleted_pieces.lock();
            deleted.searched_at = Some(now);
            deleted.searches += 1;
            deleted.searches
        };
        let pieces = keys::table_start(Table::Piece)..keys::table_end(Table::Piece);
        let files = self.db().live_files().unwrap_or_default();
        for partition in self.intact_partitions() {
            let Some(family) = self.db().cf_handle(&family_name(partition)) else {
                continue;
            };
            let blobs = self.number(&family, "rocksdb.live-blob-file-size");
            let tables = self.number(&family, "rocksdb.live-sst-files-size");
            let all = blobs + tables;
            let period = tables.div_ceil(SEARCH_BYTES).next_power_of_two();
            let is_due = search.is_multiple_of(period) && all / 4 < self.large_blob_bytes(&family);
            let deleted = self.deleted_pieces.lock().counts.insert(partition, 0);
            // Deleting a piece does not read it, so its size is unknown. Assume the largest size.
            let most = deleted.map_or(blobs, |count| blobs.min(count * LEAF_BYTES_MAX as u64));
            let keys = if is_due || is_half_deleted(&files, partition) {
                Some(&EVERYTHING)
            } else {
                Some(&pieces).filter(|_| all / 4 < most)
            };
            match (keys.map(|keys| self.reclaim_family(&family, keys, room)), deleted) {
                (Some(Ok(())), _) => {}
                // There was no room. The number stays unknown, so that the next search tries again.
                (Some(Err(_)), None) => _ = self.deleted_pieces.lock().counts.remove(&partition),
                (_, count) => self.note_deleted_pieces(partition, count.unwrap_or(0)),
            }
        }
    }

    /// Adds `count` to the deleted pieces of a partition, after RocksDB has received the deletions. An unknown number
    /// stays unknown.
    pub(crate) fn note_deleted_pieces(&self, partition: PartitionId, count: u64) {
        if let Some(known) = self.deleted_pieces.lock().counts.get_mut(&partition) {
            *known += count;
        }
    }

    pub(crate) fn is_intact(&self, partition: PartitionId) -> bool {
        self.health(partition).damage().is_none()
    }

    fn intact_partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.open_partitions().into_iter().filter(|partition| self.is_intact(*partition))
    }

    /// Compacts `keys`, and then rewrites the blob files if a quarter of them is garbage.
    fn reclaim_family(
        &self,
        family: &impl AsColumnFamilyRef,
        keys: &Range<Bytes>,
        room: &dyn Fn() -> u64,
    ) -> Result<(), u64> {
        self.compact_tables(family, keys, &CompactOptions::default(), room)?;
        if self.blob_garbage(family) <= self.number(family, "rocksdb.live-blob-file-size") / 4 {
            return Ok(());
        }
        self.rewrite_blobs(family, room)
    }

    /// Compacts the table files. That also deletes the blob files without live values, and counts the garbage in the others.
    /// The error is the space that it needs.
    pub(crate) fn compact_tables(
        &self,
        family: &impl AsColumnFamilyRef,
        keys: &Range<Bytes>,
        options: &CompactOptions,
        room: &dyn Fn() -> u64,
    ) -> Result<(), u64> {
        require(self.step_bytes(family), room())?;
        self.compact_with(family, keys, &[SMALL_STEPS], options);
        Ok(())
    }

    /// Copies the live values to new blob files, up to the last file with garbage, and deletes the old files. Each step
    /// takes as many of the oldest files as there is room for, and so makes room for the next. The error is the space
    /// that the next step needs.
    pub(crate) fn rewrite_blobs(&self, family: &impl AsColumnFamilyRef, room: &dyn Fn() -> u64) -> Result<(), u64> {
        let mut files = self.blob_files(family);
        let newest = self.newest_blob_file_with_garbage(family);
        while let Some(oldest) = files.first().copied().filter(|file| file.number <= newest) {
            let step_bytes = self.step_bytes(family);
            let available = room();
            require(step_bytes + oldest.live_bytes(), available)?;
            let mut needed = step_bytes;
            let fitting = files.iter().take_while(|file| {
                // RocksDB takes a share of the files, which include those that the step has written. It can thus copy more.
                needed += 2 * file.live_bytes();
                file.number <= newest && needed <= available
            });
            self.rewrite_oldest_blobs(family, fitting.count().max(1), files.len());
            files = self.blob_files(family);
            if files.first().is_some_and(|file| file.number == oldest.number) {
                // RocksDB does not report that a compaction has failed.
                tracing::warn!(file = oldest.number, "cannot rewrite a blob file; its garbage stays on the disk");
                break;
            }
        }
        Ok(())
    }

    /// Rewrites the oldest `count` of `all` blob files.
    #[expect(clippy::cast_precision_loss, reason = "a partition has far fewer files")]
    fn rewrite_oldest_blobs(&self, family: &impl AsColumnFamilyRef, count: usize, all: usize) {
        // RocksDB rounds the number of files down.
        let share = ((count as f64 + 0.5) / all as f64).min(1.0).to_string();
        let overrides = [
            SMALL_STEPS,
            ("enable_blob_garbage_collection", "true", "false"),
            ("blob_garbage_collection_age_cutoff", &share, "0.25"),
        ];
        self.compact_with(family, &EVERYTHING, &overrides, &last_level_too());
        self.full_disk.blob_rewrites.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of that file, or 0 if no blob file has garbage.
    pub(crate) fn newest_blob_file_with_garbage(&self, family: &impl AsColumnFamilyRef) -> u64 {
        self.blob_files(family).iter().rfind(|file| file.live_bytes() < file.bytes).map_or(0, |file| file.number)
    }

    pub(crate) fn blob_files(&self, family: &impl AsColumnFamilyRef) -> Vec<BlobFile> {
        BlobFile::all_in(self.db().property_value_cf(family, FILES_PROPERTY).ok().flatten())
    }

    /// The size of the blob files that consist mainly of large values.
    fn large_blob_bytes(&self, family: &impl AsColumnFamilyRef) -> u64 {
        self.blob_files(family).iter().filter(|file| file.has_large_values()).map(|file| file.bytes).sum()
    }

    /// The bytes of the values in blob files that compactions have found deleted.
    pub(crate) fn blob_garbage(&self, family: &impl AsColumnFamilyRef) -> u64 {
        self.number(family, "rocksdb.live-blob-file-garbage-size")
    }

    pub(crate) fn live_blob_bytes(&self, family: &impl AsColumnFamilyRef) -> u64 {
        self.number(family, "rocksdb.live-blob-file-size").saturating_sub(self.blob_garbage(family))
    }

    fn compact_with(
        &self,
        family: &impl AsColumnFamilyRef,
        keys: &Range<Bytes>,
        overrides: &[Override<'_>],
        options: &CompactOptions,
    ) {
        let set = |values: Vec<(&str, &str)>| {
            if let Err(error) = self.db().set_options_cf(family, &values) {
                tracing::warn!(%error, "cannot change the options of a compaction");
            }
        };
        set(overrides.iter().map(|(name, temporary, _)| (*name, *temporary)).collect());
        self.db().compact_range_cf_opt(family, Some(&keys.start), Some(&keys.end), options);
        set(overrides.iter().map(|(name, _, usual)| (*name, *usual)).collect());
    }

    /// The most space that a compaction of the table files needs at one time.
    pub(crate) fn step_bytes(&self, family: &impl AsColumnFamilyRef) -> u64 {
        self.number(family, "rocksdb.live-sst-files-size").min(STEP_BYTES_MAX)
    }

    pub(crate) fn number(&self, family: &impl AsColumnFamilyRef, property: &str) -> u64 {
        let value = self.db().property_int_value_cf(family, property);
        value.ok().flatten().unwrap_or(0)
    }
}

fn require(bytes: u64, room: u64) -> Result<(), u64> {
    if bytes <= room { Ok(()) } else { Err(bytes) }
}

/// Makes a compaction also rewrite the files of the last level into which it merges nothing.
pub(crate) fn last_level_too() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}

/// Whether the files of a partition have a deletion for every second row.
fn is_half_deleted(files: &[LiveFile], partition: PartitionId) -> bool {
    let name = family_name(partition);
    let own = || files.iter().filter(|file| file.column_family_name == name);
    let deletions: u64 = own().map(|file| file.num_deletions).sum();
    let entries: u64 = own().map(|file| file.num_entries).sum();
    deletions > 0 && entries.saturating_sub(deletions) <= 2 * deletions
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::Lsn;

    use super::*;
    use crate::stores::StoreOptions;

    const VALUE_BYTES: u64 = 64 << 10;

    /// Bytes that cannot be compressed.
    fn value(mut state: u64) -> Vec<u8> {
        let words = (0..VALUE_BYTES / 8).flat_map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_le_bytes()
        });
        words.collect()
    }

    /// Deletes most large values of a table beside 100 times `rows` small rows. `before_last` gets the stores and a
    /// function that searches with the given room. One more search then has to free the values.
    fn check_space_returns(table: Table, rows: u16, before_last: impl FnOnce(&PartitionStores, &mut dyn FnMut(u64))) {
        let directory = tempfile::tempdir().unwrap();
        let options = StoreOptions::default();
        let stores = PartitionStores::open(directory.path(), options).unwrap();
        stores.allow_blobs();
        let mut store = stores.partition(PartitionId(0)).unwrap();
        let key = |number| vec![table as u8, number];
        let values = || stores.property("rocksdb.live-blob-file-size").unwrap() / VALUE_BYTES;
        let mut now = Instant::now();
        let mut search = |room| {
            stores.reclaim_deleted(&|| room, now);
            now += SEARCH_FLUSHES * options.flush_interval;
        };
        for number in 0..rows {
            // These values stay in table files.
            for (row, small) in (0..100).zip(value(number.into()).chunks(400)) {
                store.put([&[Table::State as u8, row], &number.to_be_bytes()[..]].concat(), small.to_vec());
            }
        }
        store.set_applied(Lsn(1));
        store.flush().unwrap();
        (0..100).for_each(|number| store.put(key(number), value(number.into())));
        store.set_applied(Lsn(2));
        store.flush().unwrap();
        (0..3).for_each(|_| search(u64::MAX));
        (5..100).for_each(|number| store.delete(key(number)));
        store.set_applied(Lsn(3));
        store.flush().unwrap();
        before_last(&stores, &mut search);
        assert_eq!(values(), 100);
        search(u64::MAX);
        assert_eq!(values(), 5);
        assert_eq!(store.get(&key(4)).unwrap().unwrap(), value(4));
    }

    /// The table files are too large for the regular compaction of this search.
    #[test]
    fn deleted_pieces_free_their_space_beside_rows_that_stay() {
        check_space_returns(Table::Piece, 450, |_, _| {});
    }

    #[test]
    fn an_unknown_number_of_deleted_pieces_is_remembered_until_there_is_room() {
        check_space_returns(Table::Piece, 450, |stores, search| {
            // The next search is the regular compaction. A restart then forgets the numbers.
            search(0);
            stores.deleted_pieces.lock().counts.clear();
            search(0);
        });
    }

    #[test]
    fn deleted_values_in_the_rows_of_earlier_versions_free_their_space() {
        check_space_returns(Table::Journal, 15, |_, _| {});
    }

    #[test]
    fn deleted_values_free_their_files_as_far_as_there_is_room() {
        let directory = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(directory.path(), StoreOptions::default()).unwrap();
        stores.allow_blobs();
        let mut store = stores.partition(PartitionId(0)).unwrap();
        for row in 0..20 {
            store.put(vec![1, row], value(row.into()));
        }
        store.set_applied(Lsn(1));
        store.flush().unwrap();
        // Two values keep the file of all others.
        for row in 2..20 {
            store.delete(vec![1, row]);
        }
        store.set_applied(Lsn(2));
        store.flush().unwrap();
        let values = || stores.property("rocksdb.live-blob-file-size").unwrap() / VALUE_BYTES;

        assert!(stores.reclaim(&|| 0).is_err());
        let needed = stores.reclaim(&|| VALUE_BYTES).unwrap_err();
        assert_eq!((needed / VALUE_BYTES, values()), (2, 20));
        assert_eq!((stores.reclaim(&|| needed), values()), (Ok(()), 2));
        assert_eq!(store.get(&[1, 1]).unwrap().unwrap(), value(1));
    }
}
