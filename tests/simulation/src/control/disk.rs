//! The databases of a host's metadata server. They survive restarts, but a power failure loses writes
//! that were not synced. Start at [`MetadataDisk`].

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep_until};
use abide_metadata::{Disk, DiskDatabase, Row, Synced};
use parking_lot::Mutex;
use rocksdb::WriteBatch;

use super::hosts::HostId;
use crate::database::{Rows, apply};
use crate::random::Random;

/// The first byte of the keys of Raft's entries. Their index follows.
const ENTRY_PREFIX: u8 = 16;

/// The disk of one host. Clones share it.
#[derive(Clone)]
pub struct MetadataDisk(Arc<Inner>);

/// The content of a disk at some time.
pub struct MetadataCopy(BTreeMap<PathBuf, Rows>);

struct Inner {
    random: Random,
    databases: Mutex<BTreeMap<PathBuf, Arc<Mutex<Tables>>>>,
    /// No sync completes before.
    stalled_until: Mutex<Instant>,
    /// See [`MetadataDisk::synced_entry`].
    synced_entry: Mutex<u64>,
}

#[derive(Default)]
struct Tables {
    /// What the process sees.
    rows: Rows,
    durable: Rows,
    /// Applied to `rows`, but not to `durable`.
    unsynced: VecDeque<WriteBatch>,
    /// The number of batches in `durable`.
    synced: u64,
    /// Incremented when a process opens the database, so that its predecessor cannot write.
    opened: u64,
}

impl Tables {
    /// The number of batches that were written.
    fn written(&self) -> u64 {
        self.synced + self.unsynced.len() as u64
    }

    /// The index of the last durable entry of Raft's log.
    fn last_entry(&self) -> Option<u64> {
        let entries = (Included(&[ENTRY_PREFIX][..]), Excluded(&[ENTRY_PREFIX + 1][..]));
        let (key, _) = self.durable.range::<[u8], _>(entries).next_back()?;
        Some(u64::from_be_bytes(key[1..].try_into().ok()?))
    }

    /// Makes the first `written` batches durable.
    fn sync(&mut self, written: u64) {
        while self.synced < written
            && let Some(batch) = self.unsynced.pop_front()
        {
            apply(&mut self.durable, &batch);
            self.synced += 1;
        }
    }
}

impl MetadataDisk {
    /// Creates an empty disk.
    pub fn new(seed: u64, host: HostId) -> Self {
        Self(Arc::new(Inner {
            random: Random::new(seed, &format!("metadata disk {host}")),
            databases: Mutex::default(),
            stalled_until: Mutex::new(now()),
            synced_entry: Mutex::default(),
        }))
    }

    /// Loses the last writes that were not synced, and ends a stall.
    pub fn cut_power(&self) {
        *self.0.stalled_until.lock() = now();
        for tables in self.0.databases.lock().values() {
            let mut tables = tables.lock();
            let kept = self.0.random.index(tables.unsynced.len() + 1) as u64;
            let kept = tables.synced + kept;
            tables.sync(kept);
            tables.unsynced.clear();
            tables.rows = tables.durable.clone();
        }
    }

    /// The highest index of Raft's log that has ever been durable here, also if the disk was replaced since.
    pub fn synced_entry(&self) -> u64 {
        let databases = self.0.databases.lock();
        let present = databases.values().filter_map(|tables| tables.lock().last_entry()).max();
        let mut highest = self.0.synced_entry.lock();
        *highest = present.unwrap_or(0).max(*highest);
        *highest
    }

    /// Delays all syncs until `duration` has passed.
    pub fn stall(&self, duration: Duration) {
        *self.0.stalled_until.lock() = now() + duration;
    }

    /// What a snapshot of the volume would contain now.
    pub fn copy(&self) -> MetadataCopy {
        let databases = self.0.databases.lock();
        let durable = databases.iter();
        let durable = durable.map(|(path, tables)| (path.clone(), tables.lock().durable.clone()));
        MetadataCopy(durable.collect())
    }

    /// Replaces the disk with a copy.
    pub fn restore(&self, copy: MetadataCopy) {
        self.wipe();
        let tables = |(path, durable): (PathBuf, Rows)| {
            let tables = Tables { rows: durable.clone(), durable, ..Tables::default() };
            (path, Arc::new(Mutex::new(tables)))
        };
        *self.0.databases.lock() = copy.0.into_iter().map(tables).collect();
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        // The acknowledgements of the old disk can still be on their way.
        self.synced_entry();
        self.0.databases.lock().clear();
    }
}

impl fmt::Debug for MetadataDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetadataDisk")
    }
}

impl Disk for MetadataDisk {
    fn open(&self, directory: &Path, _: usize) -> io::Result<Arc<dyn DiskDatabase>> {
        let mut databases = self.0.databases.lock();
        let tables = databases.entry(directory.to_path_buf()).or_default();
        tables.lock().opened += 1;
        Ok(Arc::new(Open { disk: self.clone(), opened: tables.lock().opened, tables: Arc::clone(tables) }))
    }

    fn exists(&self, directory: &Path) -> bool {
        self.0.databases.lock().contains_key(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut databases = self.0.databases.lock();
        let missing = || io::Error::from(io::ErrorKind::NotFound);
        let tables = databases.remove(from).ok_or_else(missing)?;
        databases.insert(to.to_path_buf(), tables);
        Ok(())
    }
}

/// A database that a process has opened.
struct Open {
    disk: MetadataDisk,
    opened: u64,
    tables: Arc<Mutex<Tables>>,
}

impl Open {
    fn access<T>(&self, access: impl FnOnce(&mut Tables) -> T) -> io::Result<T> {
        let mut tables = self.tables.lock();
        if tables.opened == self.opened {
            Ok(access(&mut tables))
        } else {
            Err(io::Error::other("another process has opened the database"))
        }
    }
}

impl DiskDatabase for Open {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.access(|tables| tables.rows.get(key).map(|value| value.to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], bytes: usize) -> io::Result<Vec<Row>> {
        self.access(|tables| {
            let mut read = 0;
            let rows = tables.rows.range::<[u8], _>((Included(from), Excluded(to.max(from))));
            let rows = rows.take_while(|(_, value)| {
                let takes = read < bytes;
                read += value.len();
                takes
            });
            rows.map(|(key, value)| (key.clone(), value.clone())).collect()
        })
    }

    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<Row>> {
        self.access(|tables| {
            let last = tables.rows.range::<[u8], _>((Included(from), Excluded(to.max(from)))).next_back();
            last.map(|(key, value)| (key.clone(), value.clone()))
        })
    }

    fn write(&self, batch: WriteBatch) -> io::Result<()> {
        self.access(|tables| {
            apply(&mut tables.rows, &batch);
            tables.unsynced.push_back(batch);
        })
    }

    fn sync(&self, done: Synced) {
        let random = &self.disk.0.random;
        let delay = if random.chance(0.02) { random.millis(5..100) } else { random.millis(0..3) };
        let written = self.access(|tables| tables.written());
        let tables = Arc::clone(&self.tables);
        let opened = self.opened;
        let stalled_until = *self.disk.0.stalled_until.lock();
        tokio::spawn(async move {
            let done_at = stalled_until.max(now() + delay);
            if now() < done_at {
                sleep_until(done_at).await;
            }
            done(written.map(|written| {
                let mut tables = tables.lock();
                if tables.opened == opened {
                    tables.sync(written);
                }
            }));
        });
    }

    fn property(&self, _: &str) -> Option<u64> {
        None
    }

    fn compact(&self) {}

    fn close(&self) {}
}
