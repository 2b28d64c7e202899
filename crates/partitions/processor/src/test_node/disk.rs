//! Real partition stores, intact or damaged.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_partition_store::{PartitionStore, PartitionStores, Simulation, StoreOptions};
use abide_types::{Epoch, Lsn};
use bytes::Bytes;
use tempfile::TempDir;

use super::node::PARTITION;

/// The stores of a node. They use no background threads.
pub(crate) struct Disk {
    pub(crate) stores: Arc<PartitionStores>,
    pub(crate) dir: TempDir,
}

impl Disk {
    pub(crate) fn new() -> Self {
        Self::open(tempfile::tempdir().unwrap())
    }

    /// A disk whose store has applied record 5, but cannot read that number.
    pub(crate) fn with_lost_position() -> Self {
        let disk = Self::new();
        let mut store = disk.store();
        write(&mut store, Lsn(5), "own");
        store.flush().unwrap();
        drop(store);
        disk.invert_byte("sst", 4);
        let disk = disk.reopen();
        assert!(disk.store().is_position_lost());
        disk
    }

    /// A disk whose store has applied record 9. The second of its two rows has damage that no read has found yet.
    pub(crate) fn with_damaged_value() -> Self {
        Self::with_damaged_value_of("row 2".into())
    }

    /// Like [`Self::with_damaged_value`], with another key for the damaged row.
    pub(crate) fn with_damaged_value_of(key: Bytes) -> Self {
        let disk = Self::new();
        let mut store = disk.store();
        store.put(key, vec![7; 8000]);
        write(&mut store, Lsn(9), "row 1");
        store.flush().unwrap();
        disk.invert_byte("blob", 80);
        disk
    }

    /// A disk that has stopped before it installed the state after record 7. Each of the rows `a`, `b` and `c` has a
    /// block of 4 kB, and the first block also has the position. The byte at `offset` is damaged.
    pub(crate) fn with_damaged_replacement(offset: usize) -> Self {
        let disk = Self::new();
        let mut store = disk.store();
        write(&mut store, Lsn(5), "own");
        store.begin_load().unwrap();
        store.load([b"a", b"b", b"c"].map(|key| (&key[..], &[7; 4000][..]))).unwrap();
        store.finish_load(Lsn(7), Epoch(0)).unwrap();
        drop(store);
        disk.invert_byte("sst", offset);
        disk.reopen()
    }

    pub(crate) fn store(&self) -> PartitionStore {
        self.stores.partition(PARTITION).unwrap()
    }

    fn open(dir: TempDir) -> Self {
        let options = StoreOptions { simulation: Some(Simulation::Files), ..StoreOptions::default() };
        Self { stores: PartitionStores::open(dir.path().join("stores"), options).unwrap(), dir }
    }

    pub(crate) fn reopen(self) -> Self {
        drop(self.stores);
        Self::open(self.dir)
    }

    /// The only file with this extension.
    pub(crate) fn file(&self, extension: &str) -> PathBuf {
        let mut paths = fs::read_dir(self.stores.dir()).unwrap().map(|entry| entry.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|found| found == extension)).unwrap()
    }

    pub(crate) fn invert_byte(&self, extension: &str, offset: usize) {
        invert_byte(&self.file(extension), offset);
    }
}

/// Damages a file. A second call repairs it.
pub(crate) fn invert_byte(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] = !bytes[offset];
    fs::write(path, bytes).unwrap();
}

/// Adds a row as the effect of the records up to `lsn`.
pub(crate) fn write(store: &mut PartitionStore, lsn: Lsn, key: &'static str) {
    store.put(key, "");
    store.set_applied(lsn);
}

/// What readers see of a store: its position and its keys, as in `5: a b`.
pub(crate) fn content(store: &PartitionStore) -> String {
    let reader = store.reader();
    let view = reader.view().unwrap();
    let mut words = vec![format!("{}:", view.applied().0)];
    let scanned = view.scan(b"a", b"~", &mut |key, _| {
        words.push(key.escape_ascii().to_string());
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    words.join(" ")
}
