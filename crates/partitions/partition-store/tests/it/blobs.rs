//! Values of a kilobyte move to blob files, which stay few, expire whole, and return their space on a full disk.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_types::PartitionId;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::until;

const VALUE_BYTES: u64 = 1000;
/// The rows of a flush. Sixteen flushes have about the size of the base level.
const ROWS: u32 = 1400;

struct Partition {
    store: PartitionStore,
    stores: Arc<PartitionStores>,
    _directory: tempfile::TempDir,
}

fn key(row: u32) -> Vec<u8> {
    [&[1], &row.reverse_bits().to_be_bytes()[..]].concat()
}

/// Bytes that do not compress.
fn value(row: u32, bytes: u64) -> Vec<u8> {
    (0..bytes / 8).flat_map(|at| xxh3_64(&(u64::from(row) << 32 | at).to_be_bytes()).to_be_bytes()).collect()
}

fn rows_of(flush: u32) -> Range<u32> {
    flush * ROWS..(flush + 1) * ROWS
}

impl Partition {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(directory.path(), StoreOptions::default()).unwrap();
        Self { store: stores.partition(PartitionId(0)).unwrap(), stores, _directory: directory }
    }

    /// A partition that has enabled blob files, because a minority of its first flush was a large value.
    fn with_blobs() -> Self {
        let mut partition = Self::new();
        partition.store.put(vec![2], value(0, 5000));
        partition.flush(0..10, 0..0);
        partition.store.delete(vec![2]);
        partition
    }

    fn flush(&mut self, created: Range<u32>, deleted: impl Iterator<Item = u32>) {
        created.for_each(|row| self.store.put(key(row), value(row, VALUE_BYTES)));
        deleted.for_each(|row| self.store.delete(key(row)));
        self.store.set_applied(self.store.applied().next());
        self.store.flush().unwrap();
        until("the end of compactions", || {
            self.number("compaction-pending") == 0 && self.number("num-running-compactions") == 0
        });
    }

    fn number(&self, property: &str) -> u64 {
        self.stores.property(&format!("rocksdb.{property}")).unwrap()
    }

    fn assert_rows(&self, expected: impl Iterator<Item = u32>) {
        let mut found = BTreeMap::new();
        let mut visit = |key: &[u8], value: &bytes::Bytes| {
            found.insert(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        };
        self.store.scan(&[1], &[2], &mut visit).unwrap();
        assert!(found == expected.map(|row| (key(row), value(row, VALUE_BYTES))).collect());
    }
}

#[test]
fn a_history_has_one_blob_file_for_sixteen_flushes_and_keeps_its_size() {
    const RETAINED: u32 = 48;
    let mut partition = Partition::new();
    for flush in 0..3 * RETAINED {
        let expired = flush.checked_sub(RETAINED).map_or(0..0, rows_of);
        partition.flush(rows_of(flush), expired);
        if flush < 16 {
            assert_eq!(partition.number("num-blob-files"), 0, "a small partition needs none");
        }
    }
    let live = u64::from(RETAINED * ROWS) * VALUE_BYTES;
    assert!((3..=4).contains(&partition.number("num-blob-files")), "{}", partition.number("num-blob-files"));
    assert!((live / 10 * 9..live / 10 * 14).contains(&partition.number("live-blob-file-size")));
    assert!(partition.number("live-sst-files-size") < live / 10);
    partition.assert_rows(2 * RETAINED * ROWS..3 * RETAINED * ROWS);
}

#[test]
fn only_a_flush_of_mostly_large_values_writes_a_blob_file() {
    let mut partition = Partition::with_blobs();
    assert_eq!(partition.number("num-blob-files"), 0);
    partition.store.put(vec![3], value(1, 100_000));
    partition.flush(10..20, 0..0);
    assert_eq!(partition.number("num-blob-files"), 1);
    partition.flush(20..30, 0..0);
    assert_eq!(partition.number("num-blob-files"), 1);
}

#[test]
fn tiny_blob_files_whose_values_stay_are_merged() {
    let mut partition = Partition::new();
    let mut most = 0;
    for row in 0..300 {
        partition.store.put(key(row), value(row, 5000));
        partition.flush(0..0, 0..0);
        most = most.max(partition.number("num-blob-files"));
    }
    assert!((128..170).contains(&most), "{most}");
    assert!((0..300).all(|row| partition.store.get(&key(row)).unwrap().unwrap() == value(row, 5000)));
}

#[test]
fn compactions_copy_the_values_that_stay_out_of_files_with_much_garbage() {
    const FLUSHES: u32 = 112;
    const LARGE_BYTES: u64 = 5000;
    let mut partition = Partition::new();
    for flush in 0..FLUSHES {
        let rows = flush * 8..flush * 8 + 8;
        rows.clone().for_each(|row| partition.store.put(key(row), value(row, LARGE_BYTES)));
        // One row of each flush stays.
        partition.flush(0..0, rows.start.saturating_sub(7)..rows.start);
    }
    let written = u64::from(FLUSHES) * 8 * LARGE_BYTES;
    assert!(partition.number("live-blob-file-size") < written / 4 * 3, "{}", partition.number("live-blob-file-size"));
}

/// A partition that has shrunk can have compressed files in the level that is otherwise not compressed.
#[test]
fn a_full_disk_compresses_the_tables_of_a_small_partition() {
    let mut partition = Partition::new();
    for flush in 0..2 {
        rows_of(flush).for_each(|row| partition.store.put(key(row), vec![7; 400]));
        partition.flush(0..0, 0..0);
    }
    let before = partition.number("live-sst-files-size");
    assert_eq!(partition.stores.reclaim(&|| before), Ok(()));
    assert!(partition.number("live-sst-files-size") < before / 4);
}

#[test]
fn the_regular_search_does_not_rewrite_a_history_of_small_values() {
    let mut partition = Partition::with_blobs();
    partition.flush(rows_of(0), 0..0);
    partition.stores.compact();
    partition.flush(rows_of(1), 0..0);
    assert_eq!(partition.number("num-blob-files"), 1);
    let start = Instant::now();
    let search = |partition: &Partition, number: u32| {
        partition.stores.reclaim_deleted(&|| u64::MAX, start + number * Duration::from_secs(600));
    };
    // The first search compacts, because it does not know yet that no piece of a large value was deleted.
    (0..2).for_each(|number| search(&partition, number));
    partition.flush(rows_of(2), 0..0);
    let rewritten = partition.stores.compacted_rows();
    (2..5).for_each(|number| search(&partition, number));
    assert_eq!(partition.stores.compacted_rows(), rewritten);
}

#[test]
fn a_full_disk_frees_a_tenth_of_the_values_with_room_for_only_one_file() {
    let mut partition = Partition::with_blobs();
    for flush in 0..6 {
        partition.flush(rows_of(flush), 0..0);
        partition.stores.compact();
    }
    let before = partition.number("live-blob-file-size");
    let all = 0..6 * ROWS;
    partition.flush(0..0, all.clone().step_by(10));
    let room = partition.number("live-sst-files-size") + before / 6;
    assert_eq!(partition.stores.reclaim(&|| room), Ok(()));
    assert!(partition.number("live-blob-file-size") < before / 100 * 91);
    partition.assert_rows(all.filter(|row| row % 10 != 0));
}
