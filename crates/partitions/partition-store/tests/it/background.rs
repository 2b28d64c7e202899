//! Reads on other threads fill the cache, change nothing, and do not outlast their store.

use std::sync::mpsc;

use abide_partition_store::{Parallelism, PartitionStores, StoreOptions};
use abide_types::{Lsn, PartitionId};
use futures::executor::block_on;

use crate::filters::blocks_read_by;

#[test]
fn a_row_that_was_read_ahead_costs_no_read_and_is_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let mut store =
        PartitionStores::open(dir.path(), StoreOptions::default()).unwrap().partition(PartitionId(0)).unwrap();
    (0..10).for_each(|row| store.put(vec![1, row], vec![row; 3000]));
    store.set_applied(Lsn(1));
    store.flush().unwrap();
    let read = store.background().read(|scratch| {
        let value = scratch.get(&[1, 3]).unwrap();
        scratch.delete(vec![1, 3].into());
        (value.is_some(), scratch.get(&[1, 3]).unwrap().is_some())
    });
    assert_eq!(block_on(read), Some((true, false)));
    let reads =
        [3, 7].map(|row| blocks_read_by(|| assert_eq!(store.get(&[1, row]).unwrap().unwrap(), vec![row; 3000])));
    assert_eq!(reads, [0, 1]);
}

#[test]
fn a_read_that_is_queued_does_not_keep_the_database_open() {
    let dir = tempfile::tempdir().unwrap();
    let parallelism = Parallelism { read_ahead_threads: 1, ..Parallelism::default() };
    let options = StoreOptions { parallelism, ..StoreOptions::default() };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    let [slow, closed] = [0, 1].map(|number| stores.partition(PartitionId(number)).unwrap());
    let (disk, wait) = mpsc::channel::<()>();
    let running = slow.background().read(move |_| wait.recv().is_err());
    let reader = closed.background().clone();
    let queued = reader.read(|_| ());
    drop(closed);
    drop(disk);
    assert_eq!((block_on(running), block_on(queued)), (Some(true), None));
    drop((slow, stores));
    PartitionStores::open(dir.path(), options).unwrap();
    assert_eq!(block_on(reader.read(|_| ())), None);
}

#[test]
fn rows_that_were_read_ahead_stay_beside_full_memtables_and_used_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let stores = PartitionStores::open(dir.path(), StoreOptions { memory_bytes: 16 << 20, ..StoreOptions::default() });
    let stores = stores.unwrap();
    let mut store = stores.partition(PartitionId(0)).unwrap();
    let key = |row: u16| [&[1], &row.to_be_bytes()[..]].concat();
    (0..4000).for_each(|row| store.put(key(row), vec![7; 3000]));
    store.set_applied(Lsn(1));
    store.flush().unwrap();
    (4000..6100).for_each(|row| store.put(key(row), vec![7; 3000]));
    store.set_applied(Lsn(2));
    store.spill().unwrap();
    assert!(stores.property("rocksdb.size-all-mem-tables").unwrap() > stores.cache_bytes_max() / 2);
    (200..4000).flat_map(|row| [row, row]).for_each(|row| drop(store.get(&key(row))));
    block_on(store.background().read(move |scratch| (0..200).for_each(|row| drop(scratch.get(&key(row))))));
    assert_eq!(blocks_read_by(|| (0..200).for_each(|row| assert!(store.get(&key(row)).unwrap().is_some()))), 0);
    assert!(stores.cache_bytes() <= stores.cache_bytes_max());
}
