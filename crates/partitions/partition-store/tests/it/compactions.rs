//! How many rows compactions rewrite beside a long history, and when deleted rows return their space.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_types::PartitionId;

use crate::store::until;

/// A tenth of what a partition has in a cluster with five million invocations.
const STORED: u32 = 21_000;
/// A tenth of what it gets in a flush interval, at 3,000 calls a second.
const CALLS: u32 = 750;

struct History {
    stores: Arc<PartitionStores>,
    store: PartitionStore,
    _directory: tempfile::TempDir,
}

impl History {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(directory.path(), StoreOptions::default()).unwrap();
        let store = stores.partition(PartitionId(0)).unwrap();
        let mut history = Self { stores, store, _directory: directory };
        history.flush(0..STORED, 0..0);
        history.stores.compact();
        history
    }

    /// Stores and deletes the two rows of some calls, whose ids have no order, and waits for the compactions that
    /// follow.
    fn flush(&mut self, created: Range<u32>, deleted: Range<u32>) {
        let rows = |call: u32| [1, 2].map(|table| [&[table], &call.reverse_bits().to_be_bytes()[..]].concat());
        created.flat_map(rows).for_each(|key| self.store.put(key, vec![7; 200]));
        deleted.flat_map(rows).for_each(|key| self.store.delete(key));
        self.store.set_applied(self.store.applied().next());
        self.store.flush().unwrap();
        // In the order in which a compaction shows.
        until("the end of compactions", || {
            self.stores.property("rocksdb.compaction-pending") == Some(0)
                && self.stores.property("rocksdb.num-running-compactions") == Some(0)
        });
    }

    fn bytes(&self) -> u64 {
        self.stores.property("rocksdb.live-sst-files-size").unwrap()
    }
}

#[test]
fn a_call_rewrites_fewer_than_five_rows_whichever_calls_expire() {
    const FLUSHES: u32 = 48;
    // The oldest calls expire, or those of the last interval.
    for first_deleted in [0, STORED - CALLS] {
        let mut history = History::new();
        let before = history.stores.compacted_rows();
        for flush in 0..FLUSHES {
            let calls = |first| first + flush * CALLS..first + (flush + 1) * CALLS;
            history.flush(calls(STORED), calls(first_deleted));
        }
        let rows = (history.stores.compacted_rows() - before) / u64::from(FLUSHES * CALLS);
        assert!((1..5).contains(&rows), "{rows}");
    }
}

#[test]
fn deletions_alone_are_compacted_only_when_they_are_half_of_the_rows() {
    let mut history = History::new();
    let rewritten = history.stores.compacted_rows();
    let bytes = history.bytes();
    let mut now = Instant::now();
    let mut search = |history: &History| {
        now += Duration::from_secs(600);
        history.stores.reclaim_deleted(&|| u64::MAX, now);
    };
    search(&history);
    history.flush(0..0, 0..STORED / 3);
    search(&history);
    assert_eq!(history.stores.compacted_rows(), rewritten);
    history.flush(0..0, STORED / 3..STORED / 3 * 2);
    assert!(bytes < history.bytes());
    search(&history);
    assert!(history.bytes() < bytes / 2, "{} of {bytes}", history.bytes());
}
