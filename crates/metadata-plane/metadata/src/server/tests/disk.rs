//! A disk in memory that knows which writes are synced.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::WriteBatch;

use crate::{Disk, DiskDatabase, Row, Synced};

type Rows = BTreeMap<Box<[u8]>, Box<[u8]>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    SlowSyncs(Duration),
    FailedSyncs,
    /// Syncs end without a result, as after a panic of their thread.
    DroppedSyncs,
    FailedWrites,
}

#[derive(Debug, Default)]
pub(super) struct MemoryDisk {
    databases: Mutex<BTreeMap<PathBuf, Arc<MemoryDatabase>>>,
    fault: Arc<Mutex<Option<Fault>>>,
}

/// The synced content of a disk. The default is an empty disk.
#[derive(Clone, Default)]
pub(super) struct DiskCopy(BTreeMap<PathBuf, Rows>);

impl MemoryDisk {
    pub(super) fn set_fault(&self, fault: Fault) {
        *self.fault.lock() = Some(fault);
    }

    pub(super) fn copy(&self) -> DiskCopy {
        let databases = self.databases.lock();
        DiskCopy(databases.iter().map(|(path, database)| (path.clone(), database.synced.lock().clone())).collect())
    }

    /// Replaces the content, and ends the fault.
    pub(super) fn restore(&self, copy: DiskCopy) {
        *self.fault.lock() = None;
        *self.databases.lock() = copy.0.into_iter().map(|(path, rows)| (path, self.database(rows))).collect();
    }

    /// Loses all writes that are not synced.
    pub(super) fn cut_power(&self) {
        self.restore(self.copy());
    }

    fn database(&self, rows: Rows) -> Arc<MemoryDatabase> {
        let synced = Arc::new(Mutex::new(rows.clone()));
        Arc::new(MemoryDatabase { rows: Mutex::new(rows), synced, fault: Arc::clone(&self.fault) })
    }
}

impl Disk for MemoryDisk {
    fn open(&self, directory: &Path, _: usize) -> io::Result<Arc<dyn DiskDatabase>> {
        let mut databases = self.databases.lock();
        Ok(databases.entry(directory.to_owned()).or_insert_with(|| self.database(Rows::new())).clone())
    }

    fn exists(&self, directory: &Path) -> bool {
        self.databases.lock().contains_key(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut databases = self.databases.lock();
        let database = databases.remove(from).ok_or(io::ErrorKind::NotFound)?;
        databases.insert(to.to_owned(), database);
        Ok(())
    }
}

#[derive(Debug)]
struct MemoryDatabase {
    rows: Mutex<Rows>,
    synced: Arc<Mutex<Rows>>,
    fault: Arc<Mutex<Option<Fault>>>,
}

impl DiskDatabase for MemoryDatabase {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.rows.lock().get(key).map(|value| value.to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], bytes: usize) -> io::Result<Vec<Row>> {
        let mut found = Vec::new();
        let mut read = 0;
        for (key, value) in self.rows.lock().range::<[u8], _>((Included(from), Excluded(to))) {
            found.push((key.clone(), value.clone()));
            read += value.len();
            if read >= bytes {
                break;
            }
        }
        Ok(found)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<Row>> {
        Ok(self.scan(from, to, usize::MAX)?.pop())
    }

    fn write(&self, batch: WriteBatch) -> io::Result<()> {
        if *self.fault.lock() == Some(Fault::FailedWrites) {
            return Err(io::Error::other("the write failed"));
        }
        apply(&mut self.rows.lock(), &batch);
        Ok(())
    }

    fn sync(&self, done: Synced) {
        let fault = *self.fault.lock();
        let delay = match fault {
            Some(Fault::FailedSyncs) => return done(Err(io::Error::other("the sync failed"))),
            Some(Fault::DroppedSyncs) => return,
            Some(Fault::SlowSyncs(delay)) => delay,
            Some(Fault::FailedWrites) | None => Duration::from_millis(1),
        };
        let rows = self.rows.lock().clone();
        let synced = Arc::clone(&self.synced);
        tokio::spawn(async move {
            abide_clock::sleep(delay).await;
            *synced.lock() = rows;
            done(Ok(()));
        });
    }

    fn property(&self, _: &str) -> Option<u64> {
        None
    }

    fn compact(&self) {}

    fn close(&self) {}
}

/// Decodes the batch itself, because RocksDB's visitor does not report the deletion of a range.
fn apply(rows: &mut Rows, batch: &WriteBatch) {
    const HEADER_BYTES: usize = 12;
    const DELETE: u8 = 0;
    const PUT: u8 = 1;
    const DELETE_RANGE: u8 = 15;
    let mut rest = &batch.data()[HEADER_BYTES..];
    while let Some(kind) = rest.split_off_first() {
        let key = take_field(&mut rest);
        match *kind {
            PUT => drop(rows.insert(key, take_field(&mut rest))),
            DELETE => drop(rows.remove(&key)),
            DELETE_RANGE => {
                let deleted = key..take_field(&mut rest);
                rows.retain(|key, _| !deleted.contains(key));
            }
            kind => panic!("unknown kind of write: {kind}"),
        }
    }
}

fn take_field(rest: &mut &[u8]) -> Box<[u8]> {
    let length = prost::decode_length_delimiter(&mut *rest).unwrap();
    rest.split_off(..length).unwrap().into()
}
