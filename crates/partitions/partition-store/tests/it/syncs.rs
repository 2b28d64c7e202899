//! The files of a store are synced before a caller relies on them.

use std::fs;
use std::path::Path;

use abide_disk_trace::{note, trace};
use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_types::{Lsn, PartitionId, Timestamp};

fn flushed_store(root: &Path) -> PartitionStore {
    let stores = PartitionStores::open(root.join("db"), StoreOptions::default()).unwrap();
    let mut store = stores.partition(PartitionId(3)).unwrap();
    store.put(vec![1], "row");
    store.set_applied(Lsn(1));
    store.flush().unwrap();
    note("flushed");
    store
}

#[test]
fn a_flush_returns_after_the_syncs_of_the_rows_and_of_the_database_name() {
    let calls = trace(|root| drop(flushed_store(root)));
    calls.assert_order(&["mkdir db", "sync .", "sync db/*.sst", "sync db/MANIFEST-*", "flushed"]);
}

#[test]
fn a_store_that_is_set_aside_is_synced_with_all_names_above_it() {
    let calls = trace(|root| drop(flushed_store(root).set_aside().unwrap()));
    calls.assert_order(&["rename partitions.kept/3-*", "sync partitions.kept/3-*", "sync partitions.kept", "sync ."]);
}

#[test]
fn a_store_without_a_position_is_synced_with_its_manifest_when_it_is_set_aside() {
    let calls = trace(|root| {
        drop(flushed_store(root));
        let paths = fs::read_dir(root.join("db")).unwrap().map(|entry| entry.unwrap().path());
        for table in paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
            fs::write(table, "damaged").unwrap();
        }
        let stores = PartitionStores::open(root.join("db"), StoreOptions::default()).unwrap();
        stores.partition(PartitionId(3)).unwrap().set_aside().unwrap();
    });
    calls.assert_order(&["sync partitions.kept/3-*/CURRENT", "sync partitions.kept"]);
    // After the links: `CURRENT` and the manifest in any order, and then their directory.
    let kept = "sync partitions.kept/3-*";
    calls.assert_order(&["sync partitions.kept", kept, kept, kept, "sync partitions.kept", "sync ."]);
}

#[test]
fn the_files_that_a_salvage_keeps_are_synced_with_their_directory() {
    let calls = trace(|root| drop(flushed_store(root).keep_files(Timestamp(7)).unwrap()));
    calls.assert_order(&["mkdir db.salvaged-7", "sync db.salvaged-7", "sync ."]);
}

#[test]
fn the_repaired_name_of_the_manifest_is_synced() {
    let calls = trace(|root| {
        drop(flushed_store(root));
        fs::remove_file(root.join("db/CURRENT")).unwrap();
        PartitionStores::open(root.join("db"), StoreOptions::default()).unwrap();
    });
    calls.assert_order(&["unlink db/CURRENT", "write db/CURRENT", "sync db/CURRENT"]);
}
