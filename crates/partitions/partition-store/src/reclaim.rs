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
use std::time::Instant;

use abide_state_machine::LEAF_BYTES_MAX;
use abide_state_machine::keys::{self, Table};
use abide_types::PartitionId;
use bytes::Bytes;
use rocksdb::{CompactOptions, LiveFile};

use crate::family::{EVERYTHING, Family};
use crate::stores::{PartitionStores, family_name};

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
        self.full_disk.set(is_full);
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
        let mut families: Vec<_> = names.filter_map(|name| self.existing_family(&name)).collect();
        families.sort_by_cached_key(Family::step_bytes);
        // The table files come first, because that also frees the blob files that have expired as a whole.
        let compact = |family: &Family<'_>| family.compact_tables(&EVERYTHING, &CompactOptions::default(), room);
        let mut results: Vec<_> = families.iter().map(compact).collect();
        for (family, result) in families.iter().zip(&mut results) {
            *result = result.and_then(|()| family.rewrite_blobs(room));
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
            let Some(family) = self.existing_family(&family_name(partition)) else {
                continue;
            };
            let blobs = family.blob_bytes();
            let tables = family.table_bytes();
            let all = blobs + tables;
            let period = tables.div_ceil(SEARCH_BYTES).next_power_of_two();
            let is_due = search.is_multiple_of(period) && all / 4 < family.large_blob_bytes();
            let deleted = self.deleted_pieces.lock().counts.insert(partition, 0);
            // Deleting a piece does not read it, so its size is unknown. Assume the largest size.
            let most = deleted.map_or(blobs, |count| blobs.min(count * LEAF_BYTES_MAX as u64));
            let keys = if is_due || is_half_deleted(&files, partition) {
                Some(&EVERYTHING)
            } else {
                (all / 4 < most).then_some(&pieces)
            };
            match (keys.map(|keys| reclaim_family(&family, keys, room)), deleted) {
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
}

/// Compacts `keys`, and then rewrites the blob files if they have much garbage.
fn reclaim_family(family: &Family<'_>, keys: &Range<Bytes>, room: &dyn Fn() -> u64) -> Result<(), u64> {
    family.compact_tables(keys, &CompactOptions::default(), room)?;
    if family.has_much_garbage() { family.rewrite_blobs(room) } else { Ok(()) }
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
