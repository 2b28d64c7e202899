//! What a log server needs from its surroundings: a disk, threads and random numbers.
//!
//! The default is the operating system. The simulation in `tests/simulation` replaces it, so that
//! every crash, delay and fault can be replayed. Start at [`Platform`].

use std::error::Error;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_log::{BoxFuture, ReadReply};
use rocksdb::WriteBatch;

/// The surroundings of a log server.
#[derive(Clone)]
pub struct Platform {
    /// Stores the write-ahead log and the database.
    pub disk: Arc<dyn Disk>,
    /// Runs the server's tasks.
    pub threads: Arc<dyn Threads>,
    /// Returns 64 random bits.
    pub random: Arc<dyn Fn() -> u64 + Send + Sync>,
}

/// Why the database cannot be used.
pub type DatabaseError = Box<dyn Error + Send + Sync>;

/// The file operations that the write-ahead log needs, and the way to open the database.
pub trait Disk: Send + Sync + 'static {
    /// Creates a directory and its parents. Succeeds if it exists.
    fn create_directory(&self, directory: &Path) -> io::Result<()>;

    /// The paths of all files in `directory`, in any order.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    /// The size of a file.
    fn size(&self, file: &Path) -> io::Result<u64>;

    /// The first `bytes_max` bytes of a file.
    fn read(&self, file: &Path, bytes_max: u64) -> io::Result<Vec<u8>>;

    /// A part of a file, which may be open for writing.
    fn read_range(&self, file: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let mut content = self.read(file, bytes.end)?;
        if (content.len() as u64) < bytes.end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(content.split_off(bytes.start as usize))
    }

    /// As [`Self::read_range`], through a cache that the readers of all logs share. The result can be outdated if the
    /// file is being written.
    fn read_cached(&self, file: &Path, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        self.read_range(file, bytes)
    }

    /// Creates a file of `bytes` zeros. It reserves their space, but need not write them. The file is durable after
    /// [`DiskFile::sync`].
    fn create(&self, file: &Path, bytes: u64) -> io::Result<Box<dyn DiskFile>>;

    /// Opens a file whose writes are durable when they return.
    fn open(&self, file: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Replaces `to` with `from`. Durable after [`Self::sync_directory`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file.
    fn remove(&self, file: &Path) -> io::Result<()>;

    /// Makes created, renamed and deleted files of `directory` durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;

    /// Opens the database in `directory`. Creates the directory and its parents if they do not exist.
    fn open_database(&self, directory: &Path, memory_bytes: usize) -> Result<Arc<dyn Database>, DatabaseError>;
}

/// A file that is open for writing.
pub trait DiskFile: Send + Sync {
    /// Writes all `bytes` at the position `at`.
    fn write<'a>(&'a mut self, bytes: &'a [u8], at: u64) -> BoxFuture<'a, io::Result<()>>;

    /// The position of the first block that was never written, or any larger number if there is none.
    fn written(&self) -> u64 {
        u64::MAX
    }

    /// Makes all writes durable.
    fn sync(&mut self) -> BoxFuture<'_, io::Result<()>>;
}

/// An ordered database without a write-ahead log of its own. A crash keeps all writes before the last [`Self::flush`].
/// Of the later writes, it loses all from some point on.
pub trait Database: Send + Sync + 'static {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DatabaseError>;

    /// Applies a batch atomically, in memory.
    fn write(&self, batch: WriteBatch) -> Result<(), DatabaseError>;

    /// Makes everything durable that was written before the call.
    fn flush(&self) -> BoxFuture<'_, Result<(), DatabaseError>>;

    /// Passes the entries in `[from, until)` to `visit`, in order, until it breaks.
    fn scan(&self, from: &[u8], until: &[u8], visit: &mut Visitor<'_>) -> Result<(), DatabaseError>;

    /// The last entry whose key is at most `key`.
    fn last_until(&self, key: &[u8]) -> Result<Option<Entry>, DatabaseError>;

    /// A RocksDB property; `None` if it does not exist.
    fn property(&self, name: &str) -> Option<u64>;

    /// The approximate size of the keys in `[from, until)` in files, including deleted ones.
    fn file_bytes(&self, _from: &[u8], _until: &[u8]) -> u64 {
        0
    }

    /// Compacts the database into as few files as possible. Blocks.
    fn compact(&self);
}

/// Receives keys and values until it breaks.
pub type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A key and its value.
pub type Entry = (Box<[u8]>, Box<[u8]>);

/// Runs the tasks of a log server. They block while they wait for the disk.
pub trait Threads: Send + Sync + 'static {
    /// Runs a long-lived task. Dropping the result waits until the task has ended, except on the
    /// task's own thread.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> io::Result<Box<dyn Join>>;

    /// Runs a read from the disk. Returns `None` if the process is shutting down.
    fn read(&self, read: Box<dyn FnOnce() -> ReadReply + Send>) -> BoxFuture<'static, Option<ReadReply>>;

    /// Runs other short work that blocks. The work is dropped if the process is shutting down.
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// A running task. Dropping it waits for the task's end.
pub trait Join: Send + Sync {}
