//! The disk of the operating system makes the syncs that the other tests assume.

use abide_disk_trace::trace;
use futures::executor::block_on;

use crate::Platform;

#[test]
fn a_file_and_all_names_above_it_are_synced() {
    let calls = trace(|root| {
        let disk = Platform::default().disk;
        let directory = root.join("log/wal");
        disk.create_directory(&directory).unwrap();
        let mut file = disk.create(&directory.join("1"), 4096).unwrap();
        block_on(file.sync()).unwrap();
        disk.sync_directory(&directory).unwrap();
    });
    assert_eq!(calls.all(), ["mkdir log", "sync .", "mkdir log/wal", "sync log", "sync log/wal/1", "sync log/wal"]);
}

#[test]
fn the_name_of_a_new_database_is_synced() {
    let calls = trace(|root| drop(Platform::default().disk.open_database(&root.join("db"), 1 << 20).unwrap()));
    calls.assert_order(&["mkdir db", "sync ."]);
}
