//! What a replica does if the disk damages the new copy of its store.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_partition_store::PartitionStore;
use abide_types::Lsn;
use parking_lot::Mutex;

use super::halts::{DRY_RUN, Following, SALVAGE};
use super::host;
use crate::reporting::status::PartitionRole::{Follower, Stopped};
use crate::reporting::status::PartitionStatus;
use crate::test_node::{Disk, PARTITION, invert_byte, pass, write};

/// Offsets for [`Disk::with_damaged_replacement`].
const IN_POSITION: usize = 4;
const IN_ROW_B: usize = 6_000;

/// Longer than the pauses between a few repairs.
const A_WHILE: Duration = Duration::from_secs(120);

/// Connects a replica whose rows `large` and `peer` need one piece each.
async fn connect_peer(test: &mut Following, disk: &Disk, applied: Lsn) -> PartitionStore {
    let mut source = disk.store();
    source.put("large", vec![0; 1 << 20]);
    write(&mut source, applied, "peer");
    host(&test.node.connect(2).await, &source);
    source
}

fn status(test: &Following) -> PartitionStatus {
    test.node.context.statuses.all()[&PARTITION].clone()
}

/// Which of the rows of these tests the replica has.
fn rows(test: &Following) -> Vec<&'static str> {
    let reader = test.node.context.inbox.reader(PARTITION).unwrap();
    let view = reader.view().unwrap();
    let keys = ["a", "b", "c", "large", "own", "peer"].into_iter();
    keys.filter(|key| view.get(key.as_bytes()).unwrap().is_some()).collect()
}

/// Lets the disk damage the next `count` copies while they are loaded.
fn damage_copies(test: &mut Following, disk: &Disk, count: usize) {
    let stores = disk.stores.clone();
    let seen = Mutex::new(BTreeSet::new());
    // A replica asks for room before it loads a piece.
    Arc::get_mut(&mut test.node.context).unwrap().disk_full = Arc::new(move || {
        // The copy flushes the loaded rows, as a large load does by itself.
        stores.copy(&tempfile::tempdir().unwrap().path().join("copy")).unwrap();
        let paths = fs::read_dir(stores.dir()).unwrap().map(|entry| entry.unwrap().path());
        let has_large_row = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "blob");
        let mut seen = seen.lock();
        for file in paths.filter(has_large_row) {
            if seen.len() < count && seen.insert(file.clone()) {
                invert_byte(&file, 1000);
            }
        }
        false
    });
}

#[tokio::test]
async fn a_damaged_replacement_stays_until_another_copy_has_replaced_it() {
    for offset in [IN_POSITION, IN_ROW_B] {
        let mut test = Following::new().await;
        let disk = Disk::with_damaged_replacement(offset);
        let table = disk.file("sst");
        assert_eq!(test.start(disk.store()).await, (Stopped, None));
        assert!(status(&test).damage.unwrap().contains(table.to_str().unwrap()));

        let peer = Disk::new();
        let _source = connect_peer(&mut test, &peer, Lsn(6)).await;
        test.node.set_disk_full(true);
        pass(Duration::from_secs(20)).await;
        assert_eq!(test.state().await, (Stopped, None));
        assert!(table.exists(), "the transfer has failed");

        test.node.set_disk_full(false);
        pass(A_WHILE).await;
        assert_eq!(test.state().await, (Follower, Some(9)));
        assert_eq!(rows(&test), ["large", "peer"]);
        assert_eq!(status(&test).damage, None);
    }
}

#[tokio::test]
async fn a_damaged_replacement_with_the_last_copy_of_a_record_waits_for_a_salvage() {
    let mut test = Following::new().await;
    *test.node.log.first.lock() = Lsn(8);
    let peer = Disk::new();
    let _source = connect_peer(&mut test, &peer, Lsn(6)).await;
    let disk = Disk::with_damaged_replacement(IN_ROW_B);
    let table = disk.file("sst");
    test.start(disk.store()).await;
    pass(A_WHILE).await;
    assert!(!test.ask(DRY_RUN).await.unwrap().is_repaired);
    assert_eq!(test.state().await, (Stopped, None));

    let kept = disk.stores.dir().with_extension(format!("salvaged-{}", test.node.context.now().0));
    assert!(test.ask(SALVAGE).await.unwrap().may_lose_more);
    assert_eq!(test.state().await, (Follower, Some(9)));
    assert_eq!(rows(&test), ["a", "c"]);
    assert!(kept.join(table.file_name().unwrap()).exists());
}

#[tokio::test]
async fn a_copy_that_is_damaged_while_it_is_loaded_is_fetched_again() {
    let mut test = Following::new().await;
    let disk = Disk::with_lost_position();
    damage_copies(&mut test, &disk, 1);
    let peer = Disk::new();
    let _source = connect_peer(&mut test, &peer, Lsn(7)).await;
    test.start(disk.store()).await;
    pass(A_WHILE).await;
    assert_eq!(test.state().await, (Follower, Some(9)));
    assert_eq!(rows(&test), ["large", "peer"]);
    assert_eq!(status(&test).copied_bytes >> 20, 2);
}

#[tokio::test]
async fn a_replica_stops_and_keeps_its_files_if_the_disk_damages_each_copy() {
    for disk in [Disk::with_lost_position(), Disk::with_damaged_replacement(IN_ROW_B)] {
        let mut test = Following::new().await;
        let table = disk.file("sst");
        damage_copies(&mut test, &disk, usize::MAX);
        let peer = Disk::new();
        let _source = connect_peer(&mut test, &peer, Lsn(7)).await;
        test.start(disk.store()).await;
        pass(A_WHILE).await;
        assert_eq!(test.state().await, (Stopped, None));
        assert!(status(&test).stopped.unwrap().ends_with("is damaged again: check the disk"));
        assert!(table.exists());
    }
}
