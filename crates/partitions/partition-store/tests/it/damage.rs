//! Damage is found, deletes nothing, and costs a salvage only the rows that it hits.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions, is_corruption, is_damaged_copy};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

const P1: PartitionId = PartitionId(1);
const P2: PartitionId = PartitionId(2);
const ROWS: u32 = 2_000;

/// Stores that check their files at each opportunity.
fn open(dir: &Path) -> Arc<PartitionStores> {
    let options = StoreOptions { flush_interval: Duration::from_millis(1), ..StoreOptions::default() };
    PartitionStores::open(dir, options).unwrap()
}

fn key(number: u32) -> Bytes {
    format!("key {number:05}").into()
}

/// Bytes that do not compress.
fn noise(seed: u32, bytes: u32) -> Bytes {
    let word = |at: u32| xxh3_64(&[seed.to_be_bytes(), at.to_be_bytes()].concat()).to_be_bytes();
    (0..bytes / 8).flat_map(word).collect()
}

/// Writes one table file with these rows, and a blob file if they are large.
fn write(store: &mut PartitionStore, numbers: impl Iterator<Item = u32>, bytes: u32) {
    for number in numbers {
        store.put(key(number), noise(number, bytes));
    }
    store.set_applied(store.applied().next());
    store.flush().unwrap();
}

/// The latest file with this extension.
fn latest(dir: &Path, extension: &str) -> PathBuf {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|found| found == extension));
    paths.max().unwrap()
}

/// Inverts a byte. A second call restores it.
fn flip(path: &Path, offset: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[!byte[0]], offset).unwrap();
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

/// Maintains the store, as its processor does, until damage is known or forgotten.
fn wait_for_health(store: &mut PartitionStore, is_damaged: bool) -> Option<String> {
    let deadline = Instant::now() + Duration::from_secs(120);
    while store.health().damage().is_some() != is_damaged {
        assert!(Instant::now() < deadline, "{:?}", store.health());
        store.maintain().unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    store.health().damage()
}

/// Whether the files pass the check that precedes a snapshot.
fn is_export_intact(store: &mut PartitionStore, dir: &Path) -> bool {
    let (sender, receiver) = mpsc::channel();
    let done = move |export| sender.send(export).unwrap();
    store.begin_export(dir.join("export"), done).unwrap();
    receiver.recv().unwrap().is_ok_and(|report| report.is_intact())
}

/// Salvages the store, and returns the numbers of the rows that are reported as lost, and whether others may be.
fn salvage(store: &mut PartitionStore, applied: Lsn) -> (BTreeSet<u32>, bool) {
    store.begin_load().unwrap();
    let unreadable = store.load_readable_rows().unwrap();
    crate::load::finish(store, applied);
    assert_eq!(store.health().damage(), None);
    let lost = (0..ROWS).filter(|number| unreadable.keys.contains(&key(*number)));
    (lost.collect(), unreadable.has_unknown_keys)
}

#[test]
fn damage_that_nothing_reads_is_found_and_does_not_stop_the_store() {
    for extension in ["sst", "blob"] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path()).partition(P1).unwrap();
        write(&mut store, 0..200, 5_000);
        // The rows are in the cache now, so no read would reach the disk.
        (0..200).for_each(|number| drop(store.get(&key(number))));
        let file = latest(dir.path(), extension);
        flip(&file, length(&file) / 3);
        let damage = wait_for_health(&mut store, true).unwrap();
        assert!(damage.contains(&*file.to_string_lossy()), "{damage}");
        write(&mut store, 200..201, 8);
        assert_eq!(store.get(&key(0)).unwrap(), Some(noise(0, 5_000)));

        flip(&file, length(&file) / 3);
        wait_for_health(&mut store, false);
    }
}

#[test]
fn a_failed_compaction_finds_its_damaged_partition_without_waiting_for_the_regular_check() {
    let dir = tempfile::tempdir().unwrap();
    let options = StoreOptions { flush_interval: Duration::from_secs(3600), ..StoreOptions::default() };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let mut intact = stores.partition(P2).unwrap();
    write(&mut intact, 0..ROWS, 100);
    let mut store = stores.partition(P1).unwrap();
    write(&mut store, 0..ROWS, 100);
    let file = latest(dir.path(), "sst");
    flip(&file, length(&file) / 3);
    // So many files on the first level start a compaction, which has to merge them.
    for _ in 0..16 {
        write(&mut store, [0, ROWS].into_iter(), 100);
    }
    let damage = wait_for_health(&mut store, true).unwrap();
    assert!(damage.contains(&*file.to_string_lossy()), "{damage}");
    intact.maintain().unwrap();
    assert_eq!(intact.health().damage(), None);
}

#[test]
fn every_part_of_a_file_is_checked_before_it_enters_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let stores = open(&data);
    let mut store = stores.partition(P1).unwrap();
    write(&mut store, 0..3, 4_096);
    // Only the header of a blob file has no checksum.
    for (extension, first) in [("sst", 0), ("blob", 30)] {
        let file = latest(&data, extension);
        let (sender, receiver) = mpsc::channel();
        let done = move |export| sender.send(export).unwrap();
        store.begin_export(dir.path().join("export"), done).unwrap();
        let export = receiver.recv().unwrap().unwrap();
        for offset in (first..length(&file)).step_by(7) {
            // The export links to the same file.
            flip(&file, offset);
            assert!(!export.is_intact(), "{extension} at {offset}");
            flip(&file, offset);
        }
    }
    assert!(is_export_intact(&mut store, dir.path()));
}

#[test]
fn each_part_of_split_filters_and_indexes_is_checked_and_a_salvage_knows_their_rows() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut store = crate::filters::open(&data, true).partition(P1).unwrap();
    // The second file is the first with split filters. They take its last few percent.
    write(&mut store, 0..100, 16);
    write(&mut store, 0..10 * ROWS, 96);
    let file = latest(&data, "sst");
    assert!(fs::read(&file).unwrap().windows(17).any(|name| name == b"partitionedfilter"));
    let (sender, receiver) = mpsc::channel();
    store.begin_export(dir.path().join("export"), move |export| sender.send(export).unwrap()).unwrap();
    let export = receiver.recv().unwrap().unwrap();
    for offset in (length(&file) * 97 / 100..length(&file)).step_by(499) {
        flip(&file, offset);
        assert!(!export.is_intact(), "at {offset}");
        flip(&file, offset);
    }
    assert!(export.is_intact());
    drop((export, store));

    flip(&file, length(&file) / 20);
    let mut store = crate::filters::open(&data, true).partition(P1).unwrap();
    let (lost, has_unknown_keys) = salvage(&mut store, Lsn(2));
    assert!((5..30).contains(&lost.len()) && has_unknown_keys, "{lost:?}");
    let kept = (0..10 * ROWS).filter(|number| store.get(&key(*number)).unwrap() == Some(noise(*number, 96)));
    assert!(kept.count() > 10 * ROWS as usize - 30);
}

#[test]
fn a_damaged_value_costs_only_its_row() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..100, 8_000);
    let exports = tempfile::tempdir().unwrap();
    assert!(is_export_intact(&mut store, exports.path()));
    let blob = latest(dir.path(), "blob");
    flip(&blob, length(&blob) * 101 / 200);
    assert!(is_corruption(&store.get(&key(50)).unwrap_err()));
    assert!(store.health().damage().is_some());
    assert!(!is_export_intact(&mut store, exports.path()), "the earlier check of the file no longer counts");
    assert_eq!(salvage(&mut store, Lsn(1)), ([50].into(), false));
    for number in 0..100 {
        let expected = (number != 50).then(|| noise(number, 8_000));
        assert_eq!(store.get(&key(number)).unwrap(), expected);
    }
}

#[test]
fn a_damaged_block_costs_only_its_rows_and_revives_no_older_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..ROWS, 16);
    // Each block of the second file spans many rows of the first one.
    store.delete(key(1));
    write(&mut store, (0..ROWS).step_by(20), 200);
    drop(store);
    let table = latest(dir.path(), "sst");
    flip(&table, length(&table) / 2);

    let mut store = open(dir.path()).partition(P1).unwrap();
    let (lost, has_unknown_keys) = salvage(&mut store, Lsn(2));
    // The block has ten rows, and the filter lets one in 250 others through.
    assert!((5..20).contains(&lost.len()) && has_unknown_keys, "{lost:?}");
    for number in 0..ROWS {
        let expected = noise(number, if number % 20 == 0 { 200 } else { 16 });
        let expected = (number != 1 && !lost.contains(&number)).then_some(expected);
        assert_eq!(store.get(&key(number)).unwrap(), expected, "{number}");
    }
}

#[test]
fn a_store_whose_position_is_damaged_opens_and_keeps_its_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..1, 16);
    write(&mut store, 0..ROWS, 16);
    drop(store);
    flip(&latest(dir.path(), "sst"), 200);

    let mut store = open(dir.path()).partition(P1).unwrap();
    assert!(store.is_position_lost() && store.health().damage().is_some());
    assert!(store.reader().view().is_err());
    assert_eq!(store.guess_position(), Some((Lsn(2), Epoch(0))));
    salvage(&mut store, Lsn(2));
    assert_eq!(store.get(&key(100)).unwrap(), Some(noise(100, 16)));
}

#[test]
fn an_older_position_is_not_guessed_if_damage_hides_the_latest_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..1, 16);
    write(&mut store, 0..ROWS, 16);
    drop(store);
    // The first key of a table follows three lengths.
    flip(&latest(dir.path(), "sst"), 3);

    let store = open(dir.path()).partition(P1).unwrap();
    assert!(store.is_position_lost());
    assert_eq!(store.guess_position(), None);
}

#[test]
fn damage_at_the_start_of_a_table_hides_none_of_its_other_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..ROWS, 16);
    let table = latest(dir.path(), "sst");
    write(&mut store, 0..1, 16);
    drop(store);
    flip(&table, 200);

    let store = open(dir.path()).partition(P1).unwrap();
    assert_eq!(store.get(&key(1000)).unwrap(), Some(noise(1000, 16)));
    assert!(store.health().damage().is_some());
}

#[test]
fn a_missing_or_truncated_file_affects_only_its_partition() {
    for is_missing in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let stores = open(dir.path());
        write(&mut stores.partition(P2).unwrap(), 0..10, 16);
        write(&mut stores.partition(P1).unwrap(), 0..ROWS, 16);
        drop(stores);
        let table = latest(dir.path(), "sst");
        if is_missing {
            fs::remove_file(table).unwrap()
        } else {
            File::options().write(true).open(table).unwrap().set_len(100).unwrap()
        }
        let stores = open(dir.path());
        assert!(stores.partition(P1).unwrap().health().damage().is_some());
        let other = stores.partition(P2).unwrap();
        assert_eq!(other.get(&key(3)).unwrap(), Some(noise(3, 16)));
        assert_eq!(other.health().damage(), None);
    }
}

#[test]
fn the_loss_of_the_name_of_the_manifest_deletes_no_rows() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut open(dir.path()).partition(P1).unwrap(), 0..10, 16);
    let current = dir.path().join("CURRENT");
    for content in [None, Some("MANIF\0\0\0")] {
        content.map_or_else(|| fs::remove_file(&current), |content| fs::write(&current, content)).unwrap();
        let store = open(dir.path()).partition(P1).unwrap();
        assert_eq!(store.get(&key(3)).unwrap(), Some(noise(3, 16)));
    }
    fs::remove_file(&current).unwrap();
    fs::write(dir.path().join("MANIFEST-999999"), "").unwrap();
    let opened = PartitionStores::open(dir.path(), StoreOptions::default());
    assert!(opened.is_err_and(|error| error.is_damage()));
    assert!(latest(dir.path(), "sst").exists());
}

#[test]
fn a_store_continues_after_a_record_that_has_failed_halfway() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    write(&mut store, 0..1, 16);
    store.put(key(1), "whole");
    store.set_applied(Lsn(2));
    store.put(key(2), "half");
    store.discard_partial_record().unwrap();
    let rows = [0, 1, 2].map(|number| store.get(&key(number)).unwrap().is_some());
    assert_eq!((store.applied(), rows), (Lsn(1), [true, false, false]));
}

#[test]
fn a_store_without_a_position_stays_listed_and_unreadable_after_an_aborted_load() {
    let dir = tempfile::tempdir().unwrap();
    write(&mut open(dir.path()).partition(P1).unwrap(), 0..10, 16);
    let table = latest(dir.path(), "sst");
    flip(&table, 4);
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    store.begin_load().unwrap();
    store.abort_load().unwrap();
    assert!(store.reader().view().is_err());
    assert!(stores.contains(P1));
    assert!(table.exists());
}

/// A store with one row, and a load of many others that is not finished.
fn loading(stores: &Arc<PartitionStores>) -> PartitionStore {
    let mut store = stores.partition(P1).unwrap();
    write(&mut store, 0..1, 16);
    store.begin_load().unwrap();
    let rows: Vec<_> = (1..200).map(|number| (key(number), noise(number, 200))).collect();
    store.load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
    store
}

#[test]
fn a_replacement_that_the_disk_has_damaged_replaces_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(&dir.path().join("stores"));
    let mut store = loading(&stores);
    // The copy flushes the loaded rows, as a large load does by itself.
    stores.copy(&dir.path().join("copy")).unwrap();
    let table = latest(stores.dir(), "sst");
    flip(&table, length(&table) / 2);
    assert!(is_damaged_copy(&store.finish_load(Lsn(9), Epoch(0)).unwrap_err()));
    store.abort_load().unwrap();
    assert_eq!(store.get(&key(0)).unwrap(), Some(noise(0, 16)));
}

#[test]
fn an_installation_does_not_take_a_damaged_row_for_the_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = loading(&open(dir.path()));
    store.finish_load(Lsn(9), Epoch(0)).unwrap();
    drop(store);
    let table = latest(dir.path(), "sst");
    flip(&table, length(&table) / 2);
    let mut store = open(dir.path()).partition(P1).unwrap();
    assert!(is_damaged_copy(&store.install_some().unwrap_err()));
    assert!(store.reader().view().is_err());
    assert_eq!(store.reader().verified_position(), Some((Lsn(9), Epoch(0))));
    drop(store);
    flip(&table, length(&table) / 2);
    let mut store = open(dir.path()).partition(P1).unwrap();
    store.install_some().unwrap();
    assert_eq!(store.get(&key(199)).unwrap(), Some(noise(199, 200)));
}

#[test]
fn a_damaged_replacement_survives_each_crash_until_the_next_copy_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    loading(&open(dir.path())).finish_load(Lsn(9), Epoch(0)).unwrap();
    let table = latest(dir.path(), "sst");
    flip(&table, length(&table) / 2);
    let stores = open(dir.path());
    let after_crash = || {
        let crashed = crate::crash::copy(stores.dir());
        let mut store = open(crashed.path()).partition(P1).unwrap();
        (store.install_some().is_ok(), store.reader().verified_position().unwrap().0)
    };
    let mut store = stores.partition(P1).unwrap();
    store.install_some().unwrap_err();
    store.begin_load().unwrap();
    store.load([(&key(500)[..], &b"aborted"[..])]).unwrap();
    // The copy flushes the loaded rows.
    stores.copy(&tempfile::tempdir().unwrap().path().join("copy")).unwrap();
    assert_eq!(after_crash(), (false, Lsn(9)));
    store.abort_load().unwrap();
    assert_eq!(after_crash(), (false, Lsn(9)));

    store.begin_load().unwrap();
    store.load([(&key(501)[..], &b"new"[..])]).unwrap();
    crate::load::finish(&mut store, Lsn(12));
    assert_eq!(after_crash(), (true, Lsn(12)));
    assert_eq!(store.health().damage(), None);
    assert_eq!([1, 500, 501].map(|number| store.get(&key(number)).unwrap()), [None, None, Some("new".into())]);
}

/// A store that has installed the first of two large rows, and has flushed it.
fn half_installed(stores: &Arc<PartitionStores>) -> PartitionStore {
    let mut store = stores.partition(P1).unwrap();
    write(&mut store, 0..1, 16);
    store.begin_load().unwrap();
    let value = vec![7; 1 << 20];
    store.load([(&key(1)[..], &value[..]), (&key(2)[..], &value[..])]).unwrap();
    store.finish_load(Lsn(9), Epoch(0)).unwrap();
    store.install_some().unwrap();
    stores.copy(&tempfile::tempdir().unwrap().path().join("copy")).unwrap();
    store
}

#[test]
fn an_intact_replacement_stays_if_its_copy_is_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = half_installed(&open(dir.path()));
    flip(&latest(dir.path(), "blob"), 100);
    assert!(is_damaged_copy(&store.install_some().unwrap_err()));
    store.abort_load().unwrap();
    store.install_some().unwrap();
    store.install_some().unwrap();
    assert_eq!((store.applied(), store.health().damage()), (Lsn(9), None));
    assert_eq!(store.get(&key(1)).unwrap().unwrap(), vec![7; 1 << 20]);
}

#[test]
fn a_store_without_a_position_installs_a_replacement_only_if_that_is_intact() {
    for is_intact in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let stores = open(dir.path());
        let mut store = loading(&stores);
        let own = latest(dir.path(), "sst");
        // A failed check leaves both families complete.
        stores.copy(&tempfile::tempdir().unwrap().path().join("copy")).unwrap();
        let replacement = latest(dir.path(), "sst");
        flip(&replacement, 5000);
        store.finish_load(Lsn(9), Epoch(0)).unwrap_err();
        drop((store, stores));
        if is_intact {
            flip(&replacement, 5000);
        }
        flip(&own, 4);

        let mut store = open(dir.path()).partition(P1).unwrap();
        store.install_some().unwrap();
        assert_eq!(store.reader().applied(), is_intact.then_some(Lsn(9)));
        assert!(is_intact || own.exists());
    }
}
