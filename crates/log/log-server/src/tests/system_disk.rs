//! The disk of the operating system keeps the promises that the other tests assume.

use std::fs;
use std::ops::ControlFlow;

use futures::executor::block_on;
use rocksdb::{DB, Options, WriteBatch};
use rustix::fs::{OFlags, fcntl_getfl};

use crate::{Platform, durable_file};

fn one_row() -> WriteBatch {
    let mut batch = WriteBatch::default();
    batch.put("key", "value");
    batch
}

#[test]
fn each_write_to_a_file_is_synced() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let flags = fcntl_getfl(durable_file::open(file.path()).unwrap()).unwrap();
    assert!(flags.intersects(OFlags::DSYNC) || durable_file::WRITES_NEED_SYNC, "{flags:?}");
}

#[test]
fn a_flush_puts_the_rows_into_the_files_of_the_database() {
    let directory = tempfile::tempdir().unwrap();
    let database = Platform::default().disk.open_database(directory.path(), 1 << 20).unwrap();
    database.write(one_row()).unwrap();
    block_on(database.flush()).unwrap();
    // The database stays open, because closing it would flush it too.
    let files = DB::open_for_read_only(&Options::default(), directory.path(), false).unwrap();
    assert_eq!(files.get("key").unwrap().unwrap(), b"value");
}

#[test]
fn a_failed_write_to_a_file_is_reported() {
    let path = tempfile::NamedTempFile::new().unwrap();
    let mut file = Platform::default().disk.open(path.path()).unwrap();
    // No file has this position.
    block_on(file.write(&[0; 4096], 1 << 63)).unwrap_err();
}

#[test]
fn a_failed_flush_is_reported_and_stops_later_writes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let database = Platform::default().disk.open_database(&path, 1 << 20).unwrap();
    database.write(one_row()).unwrap();
    fs::remove_dir_all(&path).unwrap();
    block_on(database.flush()).unwrap_err();
    database.write(one_row()).unwrap_err();
}

#[test]
fn a_damaged_table_is_not_taken_for_missing_rows() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Platform::default().disk;
    let database = disk.open_database(directory.path(), 1 << 20).unwrap();
    database.write(one_row()).unwrap();
    block_on(database.flush()).unwrap();
    let files = disk.list(directory.path()).unwrap();
    let table = files.iter().find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap();
    let mut content = fs::read(table).unwrap();
    content[10] ^= 1;
    fs::write(table, content).unwrap();
    database.get(b"key").unwrap_err();
    database.scan(b"a", b"z", &mut |_, _| ControlFlow::Continue(())).unwrap_err();
    database.last_until(b"z").unwrap_err();
}
