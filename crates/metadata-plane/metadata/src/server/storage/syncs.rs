//! The local disk makes the syncs that the tests with a simulated one assume.

use std::fs;
use std::sync::mpsc;

use abide_disk_trace::{note, trace};
use rocksdb::WriteBatch;

use super::rocks::LocalDisk;
use crate::disk::Disk as _;

#[test]
fn a_write_is_confirmed_after_the_syncs_of_its_file_and_of_the_database_name() {
    let calls = trace(|root| {
        let database = LocalDisk.open(&root.join("db"), 1 << 20).unwrap();
        note("opened");
        let mut batch = WriteBatch::default();
        batch.put("key", "value");
        database.write(batch).unwrap();
        let (done, result) = mpsc::channel();
        database.sync(Box::new(move |synced| {
            note("confirmed");
            done.send(synced).unwrap();
        }));
        result.recv().unwrap().unwrap();
        database.close();
    });
    calls.assert_order(&["mkdir db", "sync .", "opened", "write db/*.log", "sync db/*.log", "confirmed"]);
}

#[test]
fn a_database_that_was_moved_aside_does_not_return() {
    let calls = trace(|root| {
        fs::create_dir(root.join("db")).unwrap();
        LocalDisk.rename(&root.join("db"), &root.join("aside")).unwrap();
    });
    calls.assert_order(&["rename db aside", "sync ."]);
}
