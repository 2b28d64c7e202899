//! Exports contain the state after one record, despite concurrent writes, and share files with the
//! store.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::mpsc;

use abide_partition_store::{Export, ExportError, Exported, PartitionStore, PartitionStores, StoreOptions};
use abide_types::{Lsn, PartitionId};
use tempfile::TempDir;

const PARTITION: PartitionId = PartitionId(3);

fn options() -> StoreOptions {
    StoreOptions { memory_bytes: 64 << 20, ..StoreOptions::default() }
}

fn key(number: u64) -> Vec<u8> {
    [&[7], &number.to_be_bytes()[..]].concat()
}

fn write(store: &mut PartitionStore, lsn: u64, rows: std::ops::Range<u64>) {
    for row in rows {
        store.put(key(row), lsn.to_be_bytes().to_vec());
    }
    store.set_applied(Lsn(lsn));
}

fn export(store: &mut PartitionStore, dir: &Path) -> mpsc::Receiver<Result<Export, ExportError>> {
    let (sender, receiver) = mpsc::channel();
    let at = store.applied();
    let lsn = store.begin_export(dir.to_owned(), move |export| sender.send(export).unwrap());
    assert_eq!(lsn.unwrap(), at);
    receiver
}

fn rows(dir: &Path) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut exported = Exported::open(dir, PARTITION).unwrap();
    let mut all = BTreeMap::new();
    loop {
        let rows = exported.next_rows(1000).unwrap();
        if rows.is_empty() {
            return all;
        }
        for (key, value) in rows {
            assert_eq!(all.insert(key.to_vec(), value.to_vec()), None, "a row was returned twice");
        }
    }
}

fn inodes(export: &Export) -> Vec<u64> {
    let tables = export.files.iter().filter(|name| name.ends_with(".sst"));
    tables.map(|name| fs::metadata(export.dir.join(name)).unwrap().ino()).collect()
}

#[test]
fn an_export_has_the_state_at_its_start_and_shares_files() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path().join("stores"), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    let mut other = stores.partition(PartitionId(4)).unwrap();
    write(&mut other, 9, 0..1000);
    other.flush().unwrap();

    write(&mut store, 1, 0..1000);
    let receiver = export(&mut store, &dir.path().join("exports/a"));
    // Apply more records during the export.
    write(&mut store, 2, 500..1500);
    store.delete(key(0));
    store.set_applied(Lsn(3));
    store.maintain().unwrap();
    let first = receiver.recv().unwrap().unwrap();
    assert_eq!(first.applied, Lsn(1));
    let found = rows(&first.dir);
    assert_eq!(found.len(), 1000);
    assert!(found.values().all(|value| value == &1_u64.to_be_bytes()));
    assert_eq!(first.files.iter().filter(|name| name.ends_with(".sst")).count(), 1, "{first:?}");

    let second = export(&mut store, &dir.path().join("exports/b")).recv().unwrap().unwrap();
    assert_eq!(second.applied, Lsn(3));
    let found = rows(&second.dir);
    assert_eq!(found.len(), 1499);
    assert_eq!(found.get(&key(0)), None);
    assert_eq!(found[&key(600)], 2_u64.to_be_bytes());
    assert!(inodes(&second).contains(&inodes(&first)[0]), "the first file was rewritten");

    // Without changes, the export consists of the same files.
    let third = export(&mut store, &dir.path().join("exports/c")).recv().unwrap().unwrap();
    assert_eq!(inodes(&third), inodes(&second));
    drop((store, other));
}

#[test]
fn an_export_can_be_loaded_into_another_store() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path().join("stores"), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    write(&mut store, 5, 0..5000);
    let export = export(&mut store, &dir.path().join("export")).recv().unwrap().unwrap();
    drop((store, stores));

    let stores = PartitionStores::open(dir.path().join("others"), options()).unwrap();
    let mut fresh = stores.partition(PARTITION).unwrap();
    write(&mut fresh, 1, 8000..8010);
    fresh.begin_load().unwrap();
    let mut exported = Exported::open(&export.dir, PARTITION).unwrap();
    loop {
        let rows = exported.next_rows(10_000).unwrap();
        if rows.is_empty() {
            break;
        }
        fresh.load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
    }
    crate::load::finish(&mut fresh, exported.applied());
    assert_eq!(fresh.applied(), Lsn(5));
    assert_eq!(fresh.get(&key(4999)).unwrap().as_deref(), Some(&5_u64.to_be_bytes()[..]));
    assert_eq!(fresh.get(&key(8001)).unwrap(), None);
    drop(fresh);
}

#[test]
fn exports_of_another_partition_and_other_files_are_rejected() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path().join("stores"), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    write(&mut store, 5, 0..10);
    let export = export(&mut store, &dir.path().join("export")).recv().unwrap().unwrap();
    assert!(Exported::open(&export.dir, PartitionId(4)).is_err());
    assert!(Exported::open(&dir.path().join("nothing"), PARTITION).is_err());
    let manifest = export.files.iter().find(|name| name.starts_with("MANIFEST")).unwrap();
    fs::write(export.dir.join(manifest), "nonsense").unwrap();
    assert!(Exported::open(&export.dir, PARTITION).is_err());
    drop(store);
}

#[test]
fn an_export_has_the_large_values_of_its_partition_only() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path().join("stores"), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    let mut other = stores.partition(PartitionId(4)).unwrap();
    let value = |lsn: u64| vec![lsn as u8; 10_000];
    for lsn in 1..=3 {
        for store in [&mut store, &mut other] {
            store.put(key(lsn), value(lsn));
            store.set_applied(Lsn(lsn));
            store.flush().unwrap();
        }
    }
    let exported = export(&mut store, &dir.path().join("export"));
    let exported = exported.recv().unwrap().unwrap();
    let blobs = exported.files.iter().filter(|name| name.ends_with(".blob"));
    assert_eq!(blobs.count(), 3);
    let expected = (1..=3).map(|lsn| (key(lsn), value(lsn)));
    assert_eq!(rows(&exported.dir), expected.collect());
}

#[test]
fn deleted_large_values_free_their_space() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path(), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    let mut compacted_bytes = |lsn, change: &dyn Fn(&mut PartitionStore)| {
        change(&mut store);
        store.set_applied(Lsn(lsn));
        store.flush().unwrap();
        stores.compact();
        stores.property("rocksdb.live-blob-file-size").unwrap()
    };
    let mut all = 0;
    for file in 1..=4 {
        let rows = (file - 1) * 25..file * 25;
        all = compacted_bytes(file, &|store| {
            rows.clone().for_each(|row| store.put(key(row), vec![1; 10_000]));
        });
    }
    // One value of each file remains.
    let deleted = (0..100).filter(|row| row % 25 != 0);
    let before = compacted_bytes(5, &|store| {
        deleted.clone().for_each(|row| store.delete(key(row)));
    });
    assert_eq!(before, all);
    // Each compaction collects a quarter of the files.
    compacted_bytes(6, &|store| store.put(key(1), vec![1]));
    let rest = compacted_bytes(7, &|store| store.put(key(1), vec![1]));
    assert!(rest > 0 && rest < all * 6 / 10, "{rest} of {all}");
}

#[test]
fn the_manifest_in_an_export_does_not_grow_with_the_flushes() {
    let dir = TempDir::new().unwrap();
    let stores = PartitionStores::open(dir.path().join("stores"), options()).unwrap();
    let mut store = stores.partition(PARTITION).unwrap();
    // Together, they add over 300 kB to the manifests.
    for lsn in 1..=2000 {
        write(&mut store, lsn, 0..1);
        store.flush().unwrap();
    }
    let export = export(&mut store, &dir.path().join("export")).recv().unwrap().unwrap();
    let manifest = export.files.iter().find(|name| name.starts_with("MANIFEST")).unwrap();
    let bytes = fs::metadata(export.dir.join(manifest)).unwrap().len();
    assert!(bytes < 140_000, "{bytes}");
}
