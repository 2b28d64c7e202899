//! What a metadata server needs from its disk: ordered databases with a write-ahead log. Implemented
//! with RocksDB, and by the simulation. Start at [`Disk`].

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rocksdb::WriteBatch;

/// Opens databases.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Opens the database in `directory`, which is created if it does not exist.
    fn open(&self, directory: &Path, memory_bytes: usize) -> io::Result<Arc<dyn DiskDatabase>>;

    /// Whether `directory` exists.
    fn exists(&self, directory: &Path) -> bool;

    /// Renames the directory of a closed database.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
}

/// A stored key and its value.
pub type Row = (Box<[u8]>, Box<[u8]>);

/// Called when all previous writes are on disk, or with an error if they may never be.
pub type Synced = Box<dyn FnOnce(io::Result<()>) + Send>;

/// An open database. After a crash, it must contain a prefix of the writes, and that prefix must include all synced
/// writes.
pub trait DiskDatabase: Send + Sync + 'static {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Returns the rows from `from` up to `to`, exclusive. Stops early when the total size of their values reaches
    /// `bytes`.
    fn scan(&self, from: &[u8], to: &[u8], bytes: usize) -> io::Result<Vec<Row>>;

    /// The last row from `from` up to `to`, exclusive.
    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<Row>>;

    /// Applies a batch atomically. It is readable immediately, but not durable yet.
    fn write(&self, batch: WriteBatch) -> io::Result<()>;

    /// Calls `done` when all previous writes are durable.
    fn sync(&self, done: Synced);

    /// A RocksDB property; `None` if it does not exist.
    fn property(&self, name: &str) -> Option<u64>;

    /// Compacts all files into as few as possible. Blocks.
    fn compact(&self);

    /// Completes all syncs and stops background work.
    fn close(&self);
}
