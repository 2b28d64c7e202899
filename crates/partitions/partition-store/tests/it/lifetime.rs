//! A partition lives through writes, purges, restarts, compactions, copies and full disks, in a seeded order.
//!
//! The bounds are those of `docs/internals/storage.md`. The test computes them from the rows alone.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_types::{Epoch, PartitionId};
use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::until;

/// What a row takes besides its value: its key in a table file and in a blob file, and the headers.
const ROW_BYTES: u64 = 80;
/// The headers, filters and indexes of a few files.
const SLACK_BYTES: u64 = 24 << 10;
/// The values of one write.
const WRITE_BYTES: usize = 600_000;

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Adds rows with values of this size.
    Write {
        bytes: usize,
        is_compressible: bool,
    },
    /// Deletes one in so many rows.
    Purge(usize),
    Restart,
    /// The regular search for deleted rows.
    Search,
    /// `abidectl storage compact`.
    Erase,
    /// Replaces the rows by a copy of them.
    Copy,
    /// The disk is full, and its reserve has this percentage of the size of the store.
    FullDisk(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let bytes = prop::sample::select(&[200, 1500, 30_000, 200_000][..]);
    prop_oneof![
        5 => (bytes, any::<bool>()).prop_map(|(bytes, is_compressible)| Step::Write { bytes, is_compressible }),
        3 => (2..12_usize).prop_map(Step::Purge),
        3 => Just(Step::Restart),
        1 => Just(Step::Search),
        1 => Just(Step::Erase),
        1 => Just(Step::Copy),
        2 => (0..300_u64).prop_map(Step::FullDisk),
    ]
}

fn value(row: u64, bytes: usize, is_compressible: bool) -> Vec<u8> {
    let period = if is_compressible { 8 } else { u64::MAX };
    let words = (0..).flat_map(|at: u64| xxh3_64(&((row << 32) + at % period).to_be_bytes()).to_be_bytes());
    words.take(bytes).collect()
}

/// The most that a row takes after a rewrite. Large values are compressed.
fn stored_bytes(value: &[u8]) -> u64 {
    let bytes = if value.len() >= 4096 { lz4_flex::block::compress(value).len() } else { value.len() };
    bytes as u64 + ROW_BYTES
}

fn file_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let has_rows = |file: &fs::DirEntry| file.path().extension().is_some_and(|kind| kind == "sst" || kind == "blob");
    // A compaction can delete a file after it was listed.
    files.filter(has_rows).filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

/// Runs `work`, and returns its result and the largest size that the files had meanwhile.
fn with_peak<T>(dir: &Path, work: impl FnOnce() -> T) -> (T, u64) {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak = 0;
            while !is_done.load(Ordering::Relaxed) {
                peak = peak.max(file_bytes(dir));
                std::thread::sleep(Duration::from_micros(200));
            }
            peak
        });
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_done.store(true, Ordering::Relaxed);
        (result.unwrap(), watcher.join().unwrap())
    })
}

struct Life<'a> {
    dir: &'a Path,
    store: PartitionStore,
    stores: Arc<PartitionStores>,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    written: u64,
    /// What the rows took after the last rewrite, plus all that was written since then.
    bound: u64,
}

fn open(dir: &Path) -> (PartitionStore, Arc<PartitionStores>) {
    let stores = PartitionStores::open(dir, StoreOptions::default()).unwrap();
    (stores.partition(PartitionId(0)).unwrap(), stores)
}

impl Life<'_> {
    fn take(mut self, step: Step) -> Self {
        let before = file_bytes(self.dir);
        match step {
            Step::Write { bytes, is_compressible } => self.write(bytes, is_compressible),
            Step::Purge(every) => self.purge(every),
            Step::Restart => {
                drop((self.store, self.stores));
                (self.store, self.stores) = open(self.dir);
            }
            Step::Search => {
                let now = Instant::now();
                self.stores.reclaim_deleted(&|| u64::MAX, now);
                self.stores.reclaim_deleted(&|| u64::MAX, now + Duration::from_hours(self.written));
            }
            Step::Erase => {
                // This thread would have to spill, and has nothing left to do so.
                self.stores.erase(&|| u64::MAX, Duration::ZERO);
                self.bound = self.live_bytes();
            }
            Step::Copy => self.copy(before),
            Step::FullDisk(percent) => self.heal(before, before * percent / 100),
        }
        let number = |property| self.stores.property(property).unwrap_or(0);
        until("the end of compactions", || {
            number("rocksdb.compaction-pending") == 0 && number("rocksdb.num-running-compactions") == 0
        });
        let bound = match step {
            Step::Write { .. } | Step::Purge(_) | Step::Copy => self.bound,
            _ => self.bound.min(before + before / 20),
        };
        // RocksDB deletes the files of a compaction after its end.
        let fits = || file_bytes(self.dir) <= bound + SLACK_BYTES;
        until(&format!("{} bytes are at most {bound} after {step:?}", file_bytes(self.dir)), fits);
        self
    }

    fn write(&mut self, bytes: usize, is_compressible: bool) {
        for _ in 0..WRITE_BYTES / bytes {
            self.written += 1;
            let key = [&[1], &self.written.reverse_bits().to_be_bytes()[..]].concat();
            let value = value(self.written, bytes, is_compressible);
            self.bound += stored_bytes(&value);
            self.store.put(key.clone(), value.clone());
            self.rows.insert(key, value);
        }
        self.flush();
    }

    fn purge(&mut self, every: usize) {
        let keys: Vec<_> =
            self.rows.keys().filter(|key| (xxh3_64(key) ^ self.bound).is_multiple_of(every as u64)).cloned().collect();
        for key in keys {
            self.bound += ROW_BYTES;
            self.rows.remove(&key);
            self.store.delete(key);
        }
        self.flush();
    }

    fn flush(&mut self) {
        self.store.set_applied(self.store.applied().next());
        self.store.flush().unwrap();
        self.bound += SLACK_BYTES / 8;
    }

    /// The copy is written twice, and the former rows stay until the first one is complete.
    fn copy(&mut self, before: u64) {
        let applied = self.store.applied();
        let ((), peak) = with_peak(self.dir, || {
            self.store.begin_load().unwrap();
            self.store.load(self.rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
            self.store.finish_load(applied, Epoch(0)).unwrap();
            while self.store.is_installing() {
                self.store.install_some().unwrap();
            }
            self.store.flush().unwrap();
        });
        self.bound = self.live_bytes();
        assert!(peak <= before + 2 * (self.bound + SLACK_BYTES), "a copy of {} bytes took {peak}", self.bound);
    }

    fn heal(&mut self, before: u64, reserve: u64) {
        let capacity = before + reserve;
        self.stores.set_disk_full(true);
        let (healed, peak) =
            with_peak(self.dir, || self.stores.reclaim(&|| capacity.saturating_sub(file_bytes(self.dir))));
        self.stores.set_disk_full(false);
        assert!(peak <= capacity + SLACK_BYTES, "{peak} bytes were written to a disk of {capacity}");
        assert!(healed.is_ok() || reserve < before, "a reserve for all files is enough");
        if healed.is_ok() {
            self.bound = self.live_bytes();
        }
    }

    fn live_bytes(&self) -> u64 {
        self.rows.values().map(|value| stored_bytes(value)).sum()
    }
}

fn live(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let (store, stores) = open(dir.path());
    let life = Life { dir: dir.path(), store, stores, rows: BTreeMap::new(), written: 0, bound: 0 };
    let life = steps.iter().copied().fold(life, Life::take);
    let mut found = BTreeMap::new();
    let mut visit = |key: &[u8], value: &bytes::Bytes| {
        found.insert(key.to_vec(), value.to_vec());
        ControlFlow::Continue(())
    };
    life.store.scan(&[1], &[2], &mut visit).unwrap();
    assert!(found == life.rows);
}

const DOCUMENTS: Step = Step::Write { bytes: 30_000, is_compressible: true };
const PHOTOS: Step = Step::Write { bytes: 30_000, is_compressible: false };

#[test]
fn a_rewrite_after_a_restart_keeps_values_compressed() {
    for rewrite in [Step::Erase, Step::Search, Step::FullDisk(200)] {
        live(&[DOCUMENTS, DOCUMENTS, Step::Purge(2), Step::Restart, rewrite]);
    }
}

#[test]
fn a_full_disk_frees_a_few_large_values() {
    live(&[PHOTOS, PHOTOS, PHOTOS, Step::Purge(10), Step::FullDisk(100)]);
}

#[test]
fn a_copy_is_compressed_from_its_beginning() {
    live(&[DOCUMENTS, DOCUMENTS, DOCUMENTS, Step::Copy]);
}

proptest! {
    // A failed case waits for its bound, so shrinking would take hours.
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(12) })]

    #[test]
    fn no_step_makes_a_store_larger_than_its_bound(steps in prop::collection::vec(step(), 10..50)) {
        live(&steps);
    }
}
