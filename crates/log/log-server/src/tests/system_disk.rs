//! The disk of the operating system keeps the promises that the other tests assume.

use futures::executor::block_on;
use rocksdb::{DB, Options, WriteBatch};
use rustix::fs::{OFlags, fcntl_getfl};

use crate::{Platform, durable_file};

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
    let mut batch = WriteBatch::default();
    batch.put("key", "value");
    database.write(batch).unwrap();
    block_on(database.flush()).unwrap();
    // The database stays open, because closing it would flush it too.
    let files = DB::open_for_read_only(&Options::default(), directory.path(), false).unwrap();
    assert_eq!(files.get("key").unwrap().unwrap(), b"value");
}
