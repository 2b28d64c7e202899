//! The database of a metadata server.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_rpc::proto::metadata as pb;
use parking_lot::RwLock;
use prost::Message as _;
use rocksdb::WriteBatch;
use tokio::sync::oneshot;

use super::keys::Key;
use super::values::{Format, InvalidValue};
use crate::disk::{Disk, DiskDatabase, Row, Synced};
use crate::errors::StartError;

/// The database of one server. Operations fail after it is closed.
pub(crate) struct Database {
    directory: PathBuf,
    open: RwLock<Option<Arc<dyn DiskDatabase>>>,
    format: RwLock<Format>,
}

impl Database {
    /// Opens the database in `directory`, which is created if it does not exist.
    pub(crate) fn open(disk: &dyn Disk, directory: &Path, memory_bytes: usize) -> Result<Self, StartError> {
        let corrupt = |detail: String| StartError::Corrupt { directory: directory.to_owned(), detail };
        let unreadable = |error: io::Error| corrupt(error.to_string());
        let db = disk
            .open(directory, memory_bytes)
            .map_err(|source| StartError::Open { directory: directory.to_owned(), source })?;
        let format = match db.get(&Key::Format.bytes()).map_err(unreadable)? {
            Some(name) => Format::named(&name).ok_or_else(|| {
                corrupt(format!("this version does not support its format {:?}", String::from_utf8_lossy(&name),))
            })?,
            None if !db.scan(&[], &[u8::MAX], 1).map_err(unreadable)?.is_empty() => {
                return Err(corrupt("it contains data without a format version".into()));
            }
            None => {
                // The format changes when the server learns that its cluster has reached the floor.
                let format = Format::Protobuf;
                let mut batch = WriteBatch::default();
                batch.put(Key::Format.bytes(), format.name());
                db.write(batch).map_err(unreadable)?;
                format
            }
        };
        Ok(Self { directory: directory.to_owned(), open: RwLock::new(Some(db)), format: RwLock::new(format) })
    }

    /// The format of new values.
    pub(crate) fn format(&self) -> Format {
        *self.format.read()
    }

    /// Writes new values in bincode. Existing values remain as they are.
    pub(crate) fn use_bincode(&self) -> io::Result<()> {
        let mut format = self.format.write();
        // Record the format before any value uses it. The write-ahead log preserves this order, so
        // an earlier version rejects the store instead of failing at one of its values.
        let mut batch = WriteBatch::default();
        batch.put(Key::Format.bytes(), Format::Bincode.name());
        self.write(batch)?;
        *format = Format::Bincode;
        Ok(())
    }

    /// The directory of the database.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// A RocksDB property; `None` if the database is closed.
    pub(crate) fn property(&self, name: &str) -> Option<u64> {
        self.db().ok()?.property(name)
    }

    /// Compacts all files into as few as possible. Does nothing if the database is closed.
    pub(crate) fn compact(&self) {
        if let Ok(db) = self.db() {
            db.compact();
        }
    }

    fn db(&self) -> io::Result<Arc<dyn DiskDatabase>> {
        self.open.read().clone().ok_or_else(closed)
    }

    /// Reads the bytes of a key.
    pub(crate) fn get(&self, key: Key<'_>) -> io::Result<Option<Vec<u8>>> {
        self.db()?.get(&key.bytes())
    }

    /// Reads the value of a key and decodes it with `read`.
    pub(crate) fn value<T>(
        &self,
        key: Key<'_>,
        read: impl FnOnce(&[u8]) -> Result<T, InvalidValue>,
    ) -> io::Result<Option<T>> {
        self.get(key)?
            .map(|bytes| read(&bytes).map_err(|error| self.corrupt(format_args!("cannot decode {key:?}: {error}"))))
            .transpose()
    }

    /// Reads the rows from `from` up to `to`, exclusive, until the size of the values reaches
    /// `bytes`.
    pub(crate) fn scan(&self, from: &[u8], to: &[u8], bytes: usize) -> io::Result<Vec<Row>> {
        self.db()?.scan(from, to, bytes)
    }

    /// Reads the last row from `from` up to `to`, exclusive.
    pub(crate) fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<Row>> {
        self.db()?.last(from, to)
    }

    /// Writes a batch, which is readable immediately. It is durable after a later [`Self::flush`].
    pub(crate) fn write(&self, batch: WriteBatch) -> io::Result<()> {
        self.db()?.write(batch)
    }

    /// Calls `done` when all previous writes are on disk.
    pub(crate) fn flush(&self, done: Synced) {
        match self.db() {
            Ok(db) => db.sync(done),
            Err(error) => done(Err(error)),
        }
    }

    /// Writes a batch and waits until it is on disk.
    pub(crate) async fn write_durably(&self, batch: WriteBatch) -> io::Result<()> {
        self.write(batch)?;
        self.sync().await
    }

    /// Waits until all previous writes are on disk.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.flush(Box::new(move |result| {
            // The receiver is gone if the caller was cancelled.
            let _ = sender.send(result);
        }));
        receiver.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Writes one value and waits until it is on disk.
    pub(crate) async fn put_durably(&self, key: Key<'_>, value: Vec<u8>) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        batch.put(key.bytes(), value);
        self.write_durably(batch).await
    }

    /// Reads the identity of this directory, if it has one.
    pub(crate) fn identity(&self) -> io::Result<Option<pb::IdentityRecord>> {
        self.value(Key::Identity, |bytes| Ok(pb::IdentityRecord::decode(bytes)?))
    }

    /// Writes the identity of this directory and waits until it is on disk.
    pub(crate) async fn save_identity(&self, identity: &pb::IdentityRecord) -> io::Result<()> {
        self.put_durably(Key::Identity, identity.encode_to_vec()).await
    }

    /// Closes the database. Later operations fail.
    pub(crate) fn close(&self) {
        if let Some(db) = self.open.write().take() {
            db.close();
        }
    }

    /// Creates an error about corrupt data.
    pub(crate) fn corrupt(&self, what: impl std::fmt::Display) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("metadata store in {}: {what}", self.directory.display()))
    }

    /// Converts an error of reading the store to a start error.
    pub(crate) fn start_error(&self, error: &io::Error) -> StartError {
        StartError::Corrupt { directory: self.directory.clone(), detail: error.to_string() }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.close();
    }
}

fn closed() -> io::Error {
    io::Error::other("the metadata store is closed")
}
