//! The contents of a store after writes, spills, flushes, crashes and damage.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_partition_store::{OpenError, PartitionStore, PartitionStores, StoreOptions, is_corruption, needs_reopening};
use abide_types::{Lsn, PartitionId};
use bytes::Bytes;
use futures::executor::block_on;
use tempfile::TempDir;

const P1: PartitionId = PartitionId(1);
const P2: PartitionId = PartitionId(2);

fn open(dir: &Path) -> Arc<PartitionStores> {
    let options = StoreOptions { memory_bytes: 64 << 20, ..StoreOptions::default() };
    PartitionStores::open(dir, options).unwrap()
}

fn dir() -> TempDir {
    tempfile::tempdir().unwrap()
}

fn put(store: &mut PartitionStore, lsn: u64, key: &str, value: &str) {
    store.put(key.as_bytes().to_vec(), value.as_bytes().to_vec());
    store.set_applied(Lsn(lsn));
}

fn delete(store: &mut PartitionStore, lsn: u64, key: &str) {
    store.delete(key.as_bytes().to_vec());
    store.set_applied(Lsn(lsn));
}

fn get(store: &PartitionStore, key: &str) -> Option<String> {
    let value = store.get(key.as_bytes()).unwrap();
    value.map(|value| String::from_utf8(value.to_vec()).unwrap())
}

/// Formats all rows between two keys as `key=value`.
fn rows(store: &PartitionStore, from: &str, to: &str) -> String {
    let mut text = Vec::new();
    store
        .scan(from.as_bytes(), to.as_bytes(), &mut |key, value| {
            text.push(format!("{}={}", key.escape_ascii(), value.escape_ascii()));
            ControlFlow::Continue(())
        })
        .unwrap();
    text.join(" ")
}

fn all(store: &PartitionStore) -> String {
    rows(store, "", "~")
}

pub(crate) fn until(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::yield_now();
    }
}

#[test]
fn the_overlay_hides_spilled_rows() {
    let dir = dir();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "1");
    put(&mut store, 2, "b", "2");
    put(&mut store, 3, "c", "3");
    store.spill().unwrap();
    assert_eq!(store.overlay_bytes(), 0);
    put(&mut store, 4, "b", "two");
    delete(&mut store, 5, "c");
    put(&mut store, 6, "aa", "new");
    assert_eq!(all(&store), "a=1 aa=new b=two");
    assert_eq!(rows(&store, "aa", "b"), "aa=new");
    assert_eq!(rows(&store, "b", "a"), "");
    assert_eq!(get(&store, "c"), None);
    store.spill().unwrap();
    assert_eq!(all(&store), "a=1 aa=new b=two");
    assert_eq!(get(&store, "b").unwrap(), "two");
    assert_eq!(store.applied(), Lsn(6));
}

#[test]
fn a_scan_ends_when_the_visitor_breaks() {
    let dir = dir();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "");
    put(&mut store, 2, "c", "");
    store.spill().unwrap();
    put(&mut store, 3, "b", "");
    put(&mut store, 4, "d", "");
    let mut seen = Vec::new();
    store
        .scan(b"a", b"z", &mut |key, _| {
            seen.push(key.to_vec());
            // The visitor can read from the store.
            assert!(store.get(key).unwrap().is_some());
            if key == b"c" { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
        .unwrap();
    assert_eq!(seen, [b"a", b"b", b"c"]);
}

#[test]
fn after_a_crash_the_store_has_the_state_of_the_last_flush() {
    let dir = dir();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    assert_eq!((store.applied(), store.durable_applied()), (Lsn(0), Lsn(0)));
    put(&mut store, 1, "a", "flushed");
    put(&mut store, 2, "b", "flushed");
    store.flush().unwrap();
    assert_eq!(store.durable_applied(), Lsn(2));
    put(&mut store, 3, "a", "spilled");
    delete(&mut store, 4, "b");
    store.spill().unwrap();
    put(&mut store, 5, "c", "in the overlay");
    store.maintain().unwrap();
    assert_eq!(store.durable_applied(), Lsn(2), "a spill is not a flush");

    let crashed = crate::crash::copy(stores.dir());
    let after = open(crashed.path()).partition(P1).unwrap();
    assert_eq!(all(&after), "a=flushed b=flushed");
    assert_eq!((after.applied(), after.durable_applied()), (Lsn(2), Lsn(2)));
    assert_eq!(all(&store), "a=spilled c=in the overlay");
}

#[test]
fn flushed_rows_are_kept_when_a_store_is_closed_and_reopened() {
    let dir = dir();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 7, "a", "1");
    store.flush().unwrap();
    put(&mut store, 8, "b", "lost");
    drop(store);
    let store = open(dir.path()).partition(P1).unwrap();
    assert_eq!((all(&store).as_str(), store.applied()), ("a=1", Lsn(7)));
    assert_eq!(store.durable_applied(), Lsn(7));
}

#[test]
fn a_partially_applied_record_is_never_spilled() {
    let dir = dir();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 1, "a", "1");
    store.flush().unwrap();
    put(&mut store, 2, "b", "2");
    store.put("half", "");
    let error = store.flush().unwrap_err().to_string();
    assert!(error.starts_with("cannot spill in the middle of a record in partition-1 of /"), "{error}");
    drop(store);
    let mut store = stores.partition(P1).unwrap();
    assert_eq!((all(&store).as_str(), store.applied()), ("a=1", Lsn(1)));

    put(&mut store, 2, "b", "2");
    store.delete("a");
    store.flush().unwrap_err();
}

#[test]
fn short_lived_rows_never_reach_the_database() {
    let dir = dir();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    let entries = || stores.property("rocksdb.num-entries-active-mem-table").unwrap();
    put(&mut store, 1, "q/0", "stays");
    store.spill().unwrap();
    let before = entries();
    for number in 1..1_000 {
        put(&mut store, number * 2, &format!("q/{number}"), "in the queue");
        delete(&mut store, number * 2 + 1, &format!("q/{number}"));
    }
    store.spill().unwrap();
    assert_eq!(entries() - before, 1, "the applied LSN alone");
    delete(&mut store, 3_000, "q/0");
    store.spill().unwrap();
    assert_eq!(entries() - before, 3, "the deletion of an existing row has to be written");
    assert_eq!(all(&store), "");
}

#[test]
fn partitions_are_isolated_and_dropped_separately() {
    let dir = dir();
    let stores = open(dir.path());
    let mut one = stores.partition(P1).unwrap();
    let mut two = stores.partition(P2).unwrap();
    put(&mut one, 1, "a", "of one");
    put(&mut two, 9, "a", "of two");
    one.flush().unwrap();
    two.flush().unwrap();
    assert!(matches!(stores.partition(P1), Err(OpenError::InUse { partition: P1 })));
    assert!(matches!(stores.drop_partition(P1), Err(OpenError::InUse { .. })));
    drop(one);
    stores.drop_partition(P1).unwrap();
    stores.drop_partition(P1).unwrap();
    assert!(!stores.contains(P1));
    assert!(stores.contains(P2));
    assert_eq!(all(&two), "a=of two");
    let one = stores.partition(P1).unwrap();
    assert_eq!((all(&one).as_str(), one.applied()), ("", Lsn(0)));
}

#[test]
fn blocks_of_deleted_files_are_evicted_from_the_cache() {
    const ROUNDS: u64 = 20;
    const KEYS: u64 = 1250;
    let dir = dir();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    let used = || stores.cache_bytes();
    // Incompressible values that are too small for blob files.
    let value = |round: u64, key: u64| -> String {
        let mut state = (round * KEYS + key + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let letters = (0..400).map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            char::from(b' ' + (state % 64) as u8)
        });
        letters.collect()
    };
    let mut lsn = 0;
    let mut first = 0;
    for round in 0..ROUNDS {
        for key in 0..KEYS {
            lsn += 1;
            put(&mut store, lsn, &format!("key {key}"), &value(round, key));
        }
        store.flush().unwrap();
        stores.compact();
        for key in 0..KEYS {
            assert_eq!(get(&store, &format!("key {key}")), Some(value(round, key)));
        }
        if round == 0 {
            first = used();
        }
    }
    assert!(first > 400_000, "the rows were read through the cache: {first}");
    assert!(used() < first * 3, "the cache grew from {first} to {}", used());
}

#[test]
fn maintenance_spills_and_flushes_automatically() {
    let dir = dir();
    let options = StoreOptions {
        memory_bytes: 64 << 20,
        spill_after_bytes: 64 << 10,
        flush_after_bytes: 256 << 10,
        flush_interval: Duration::from_secs(3600),
        ..StoreOptions::default()
    };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let mut store = stores.partition(P1).unwrap();
    let mut lsn = 0;
    until("a flush by size", || {
        lsn += 1;
        put(&mut store, lsn, &format!("key {lsn}"), "some value or other");
        if store.maintain().unwrap() {
            block_on(store.catch_up()).unwrap();
        }
        // Twice the limit is being written, the same amount is waiting, and one row can exceed
        // each.
        assert!(store.overlay_bytes() < 257 << 10);
        store.durable_applied() > Lsn(0)
    });
    let crashed = crate::crash::copy(stores.dir());
    let after = open(crashed.path()).partition(P1).unwrap();
    assert!(store.durable_applied() <= after.applied());
    assert_eq!(get(&after, &format!("key {}", after.applied())).unwrap(), "some value or other");
    assert_eq!(get(&after, &format!("key {}", after.applied().next())), None);
}

#[test]
fn expected_partitions_get_their_families_at_once_and_count_only_with_rows() {
    let dir = dir();
    let options = StoreOptions { expected_partitions: 3, ..StoreOptions::default() };
    let families = || rocksdb::DB::list_cf(&rocksdb::Options::default(), dir.path()).unwrap();
    for applied in [0, 1] {
        let stores = PartitionStores::open(dir.path(), options).unwrap();
        let [mut one, two] = [P1, P2].map(|partition| stores.partition(partition).unwrap());
        assert_eq!((one.applied(), two.applied()), (Lsn(applied), Lsn(0)));
        assert_eq!(families().len(), 1 + 3);
        put(&mut one, applied + 1, "a", "1");
        one.flush().unwrap();
        assert!(stores.contains(P1));
        assert!(!stores.contains(P2));
    }
}

#[test]
fn many_small_partitions_leave_most_memory_for_rows() {
    let dir = dir();
    // The second time, only the files tell the number.
    for expected_partitions in [256, 0] {
        let options = StoreOptions { memory_bytes: 64 << 20, expected_partitions, ..StoreOptions::default() };
        let stores = PartitionStores::open(dir.path(), options).unwrap();
        let families = rocksdb::DB::list_cf(&rocksdb::Options::default(), dir.path()).unwrap();
        assert_eq!(families.len(), 1 + 256);
        let mut open: Vec<_> = (0..256).map(|number| stores.partition(PartitionId(number)).unwrap()).collect();
        // RocksDB measures a memtable when it is written.
        for store in &mut open {
            put(store, store.applied().next().0, "a", "1");
            store.spill().unwrap();
        }
        let used = stores.property("rocksdb.size-all-mem-tables").unwrap();
        assert!((1 << 20..8 << 20).contains(&used), "{used}");
    }
}

#[test]
fn an_idle_partition_is_flushed_after_the_interval() {
    let dir = dir();
    let options =
        StoreOptions { memory_bytes: 64 << 20, flush_interval: Duration::from_millis(100), ..StoreOptions::default() };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 1, "a", "1");
    until("a flush by time", || {
        store.maintain().unwrap();
        store.durable_applied() == Lsn(1)
    });
    assert_eq!(store.overlay_bytes(), 0);
}

#[test]
fn a_flush_can_be_requested_before_the_interval_ends() {
    let dir = dir();
    let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 1, "a", "1");
    store.maintain().unwrap();
    assert_eq!(store.durable_applied(), Lsn(0));
    store.flush_within(Duration::ZERO);
    until("the requested flush", || {
        store.maintain().unwrap();
        store.durable_applied() == Lsn(1)
    });
}

#[test]
fn a_view_does_not_change() {
    let dir = dir();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "1");
    store.spill().unwrap();
    put(&mut store, 2, "b", "2");
    let reader = store.reader();
    let view = reader.view().unwrap();
    put(&mut store, 3, "a", "changed");
    delete(&mut store, 4, "b");
    store.flush().unwrap();
    let mut seen = Vec::new();
    view.scan(b"", b"~", &mut |key, value| {
        seen.push((key.to_vec(), value.clone()));
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(seen, [(b"a".to_vec(), Bytes::from_static(b"1")), (b"b".to_vec(), Bytes::from_static(b"2"))]);
    assert_eq!(view.get(b"b").unwrap().unwrap(), "2");
    assert_eq!(view.applied(), Lsn(2));
    assert_eq!(reader.view().unwrap().get(b"a").unwrap().unwrap(), "changed");
}

#[test]
fn views_see_whole_records_during_writes_and_spills() {
    let dir = dir();
    let options = StoreOptions {
        memory_bytes: 64 << 20,
        spill_after_bytes: 8 << 10,
        flush_after_bytes: 64 << 10,
        ..StoreOptions::default()
    };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let mut store = stores.partition(P1).unwrap();
    let reader = store.reader();
    let (done, stop) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let reading = scope.spawn(move || {
            let mut views = 0;
            while stop.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                let view = reader.view().unwrap();
                let mut values = Vec::new();
                view.scan(b"k", b"l", &mut |_, value| {
                    values.push(value.clone());
                    ControlFlow::Continue(())
                })
                .unwrap();
                let expected = view.applied().to_string();
                let count = if view.applied() == Lsn(0) { 0 } else { 50 };
                assert_eq!(values.len(), count);
                assert!(values.iter().all(|value| *value == expected));
                views += 1;
            }
            views
        });
        for lsn in 1..2_000_u64 {
            for row in 0..50_u8 {
                store.put(vec![b'k', row], lsn.to_string());
            }
            store.set_applied(Lsn(lsn));
            store.maintain().unwrap();
        }
        drop(done);
        assert!(reading.join().unwrap() > 0);
    });
}

#[test]
fn damage_is_reported_and_can_be_repaired() {
    let dir = dir();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    for number in 0..5_000 {
        put(&mut store, number + 1, &format!("key {number:05}"), &"value ".repeat(20));
    }
    store.flush().unwrap();
    let crashed = crate::crash::copy(stores.dir());

    // Corrupt a block of a table, which is detected when it is read.
    let table = find(crashed.path(), |name| name.ends_with(".sst"));
    let mut bytes = fs::read(&table).unwrap();
    let middle = bytes.len() / 2;
    for byte in &mut bytes[middle..middle + 64] {
        *byte ^= 0xff;
    }
    fs::write(&table, &bytes).unwrap();
    let damaged = open(crashed.path());
    let store = damaged.partition(P1).unwrap();
    let error = store.scan(b"a", b"z", &mut |_, _| ControlFlow::Continue(())).unwrap_err();
    assert!(is_corruption(&error), "{error:?}");
    assert!(error.place.contains(&*crashed.path().to_string_lossy()));
    drop(store);
    damaged.drop_partition(P1).unwrap();
    assert_eq!(all(&damaged.partition(P1).unwrap()), "");
    drop(damaged);

    // The manifest is shared by all partitions.
    let crashed = crate::crash::copy(stores.dir());
    let manifest = find(crashed.path(), |name| name.starts_with("MANIFEST"));
    let manifest = fs::File::options().write(true).open(manifest).unwrap();
    manifest.set_len(10).unwrap();
    let opened = PartitionStores::open(crashed.path(), StoreOptions::default());
    let error = opened.err().unwrap();
    assert!(matches!(error, OpenError::Corrupt { .. }), "{error:?}");
    assert!(error.to_string().contains(&*crashed.path().to_string_lossy()));
    PartitionStores::destroy(crashed.path()).unwrap();
    assert_eq!(all(&open(crashed.path()).partition(P1).unwrap()), "");
}

fn find(dir: &Path, matches: impl Fn(&str) -> bool) -> std::path::PathBuf {
    fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| matches(&path.file_name().unwrap().to_string_lossy()))
        .unwrap()
}

#[test]
fn a_store_of_a_later_format_is_not_taken_for_an_empty_one() {
    let dir = dir();
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let later = rocksdb::DB::open_cf(&options, dir.path(), ["partition-1"]).unwrap();
    let family = later.cf_handle("partition-1").unwrap();
    later.put_cf(family, [0_u8], [2_u8; 9]).unwrap();
    later.flush_cf(family).unwrap();
    drop(later);
    assert!(matches!(open(dir.path()).partition(P1), Err(OpenError::Format { format: 2, .. })));
}

#[test]
fn two_processes_cannot_open_the_same_directory() {
    let dir = dir();
    let _stores = open(dir.path());
    let again = PartitionStores::open(dir.path(), StoreOptions::default());
    assert!(matches!(again, Err(OpenError::Failed { .. })));
}

#[test]
fn a_new_partition_on_a_full_disk_needs_another_opening() {
    let dir = dir();
    {
        let mut store = open(dir.path()).partition(P1).unwrap();
        crate::full_disk::reject_options(dir.path());
        put(&mut store, 1, "a", "1");
        let full = store.spill().unwrap_err();
        assert!(!needs_reopening(&full), "{full:?}");
        let unusable = store.spill().unwrap_err();
        assert!(needs_reopening(&unusable), "{unusable:?}");
        assert_eq!(all(&store), "a=1");
        store.begin_empty().unwrap();
        assert_eq!(all(&store), "", "the rows of the failed spill are deleted too");
    }
    let mut store = open(dir.path()).partition(P1).unwrap();
    assert_eq!(store.applied(), Lsn::ZERO);
    put(&mut store, 1, "a", "1");
    store.spill().unwrap();
}

#[test]
fn the_rows_of_a_failed_spill_stay_until_they_are_written() {
    let dir = dir();
    let mut store = open(dir.path()).partition(P1).unwrap();
    crate::full_disk::reject_options(dir.path());
    put(&mut store, 1, "a", "1");
    store.spill().unwrap_err();

    store.put("b", "2");
    store.discard_partial_record().unwrap_err();
    store.set_applied(Lsn(2));
    store.spill().unwrap_err();
    block_on(store.catch_up()).unwrap();
    assert_eq!(all(&store), "a=1 b=2");
    assert_eq!(store.durable_applied(), Lsn::ZERO);
}

#[test]
fn memtables_stay_near_their_budget_while_many_partitions_write_large_rows() {
    let dir = dir();
    let options = StoreOptions {
        memory_bytes: 32 << 20,
        spill_after_bytes: 256 << 10,
        expected_partitions: 32,
        ..StoreOptions::default()
    };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let mut partitions: Vec<_> = (0..32).map(|id| stores.partition(PartitionId(id)).unwrap()).collect();
    let value = "x".repeat(256 << 10);
    for lsn in 1..=24 {
        for store in &mut partitions {
            put(store, lsn, &format!("key {lsn}"), &value);
            if store.maintain().unwrap() {
                block_on(store.catch_up()).unwrap();
            }
        }
        let used = stores.property("rocksdb.cur-size-all-mem-tables").unwrap();
        assert!(used < 32 << 20, "memtables have {used} bytes");
    }
    assert!(partitions.iter().all(|store| get(store, "key 1").unwrap() == value));
}
