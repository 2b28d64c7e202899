//! Durable storage of a log server: a journal and a RocksDB database.
//!
//! A batch is durable when it is in the journal. Its records reach the database only if they live
//! long or many are read (see [`crate::retained`]), and its other changes at once. After a crash, the
//! journal is replayed from the last frame that the database has completely. Start at
//! [`Store::open`].

use std::collections::BTreeMap;
use std::mem;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_log::{PublishedChain, Record, ReplicaLog, StorageId, StoredSegment};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::files::{FileTask, Files, RETAINED_FILES_MAX};
use crate::journal::{Journal, JournalError, JournalFile, JournalOptions, OpenedJournal};
use crate::keys::{
    FORMAT, Key, chain_value, kind, put_record, read_chain, read_number, read_record, read_storage,
    storage_value,
};
use crate::metrics::Metrics;
use crate::platform::{Database, DatabaseError, Join, Platform};
use crate::retained::{Location, Retained};
use crate::space::FreeSpace;

/// Why a log server's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// RocksDB failed to open, read or write.
    #[error(
        "cannot use the log database in {}; check the disk, then move the directory away and restart: the \
         node rejoins as an empty replica and copies its records from the other replicas",
        directory.display()
    )]
    Database {
        /// The directory.
        directory: PathBuf,
        /// The cause, which names the file.
        source: DatabaseError,
    },
    /// The journal failed to open, read or write.
    #[error(
        "cannot use the log journal; check the disk, then move the log directory away and restart: the node \
         rejoins as an empty replica and copies its records from the other replicas"
    )]
    Journal(#[from] JournalError),
    /// The stored data is invalid.
    #[error(
        "the log database in {} is damaged at {at}; move the directory away and restart: the node rejoins \
         as an empty replica and copies its records from the other replicas",
        directory.display()
    )]
    Damaged {
        /// The directory.
        directory: PathBuf,
        /// The damaged item.
        at: String,
    },
    /// The directory was written by an incompatible version.
    #[error("the log database in {} has format {found}, but this version requires {FORMAT}", directory.display())]
    Format {
        /// The directory.
        directory: PathBuf,
        /// Its format.
        found: u32,
    },
    /// A thread cannot be started.
    #[error("cannot start the threads of the log server")]
    Threads(#[source] std::io::Error),
}

/// Options of a store.
pub(crate) struct StoreOptions {
    pub free_space: FreeSpace,
    pub journal: JournalOptions,
    pub memory_bytes: usize,
}

/// The state found at startup.
pub(crate) struct Opened {
    pub store: Store,
    pub reader: Reader,
    pub storage: StorageId,
    pub logs: BTreeMap<PartitionId, ReplicaLog>,
    pub chains: BTreeMap<PartitionId, PublishedChain>,
}

/// The write side. Owned by the writer's task.
pub(crate) struct Store {
    directory: PathBuf,
    journal: Journal,
    db: Arc<dyn Database>,
    retained: Arc<Retained>,
    /// The next frame, and its parts: the records, the trims, and all changes except the records.
    batch: WriteBatch,
    records: Vec<Location>,
    trims: Vec<(PartitionId, Lsn)>,
    marks: WriteBatch,
    value: Vec<u8>,
    free: Arc<Mutex<Vec<JournalFile>>>,
    asked_for_file: bool,
    metrics: Arc<Metrics>,
    /// Dropped before the task that receives from it, which ends the task.
    file_manager: UnboundedSender<FileTask>,
    /// Dropping it waits for the task, so that the database closes with the last reader.
    _file_manager_task: Box<dyn Join>,
}

/// The read side. Shared between threads.
#[derive(Clone)]
pub(crate) struct Reader {
    db: Arc<dyn Database>,
    retained: Arc<Retained>,
}

/// The result of a read from disk.
pub(crate) enum DiskRead {
    Records(Vec<Record>),
    Corrupt(Lsn),
}

/// Larger buffers are released after their commit.
const BATCH_KEPT_BYTES_MAX: usize = 4 << 20;

impl Store {
    pub(crate) async fn open(
        directory: &Path,
        platform: &Platform,
        options: StoreOptions,
        metrics: Arc<Metrics>,
    ) -> Result<Opened, StoreError> {
        let disk = &platform.disk;
        let path = directory.join("db");
        let db = disk.open_database(&path, options.memory_bytes);
        let db = db.map_err(|source| database_error(directory, source))?;
        let OpenedJournal {
            journal,
            free,
            replayed,
        } = Self::replay(directory, platform, &options.journal, &*db).await?;
        let free = Arc::new(Mutex::new(free));
        let (file_manager, work) = unbounded_channel();
        if !replayed.is_empty() {
            // Until the flush, the replayed frames are durable only in these files.
            let _ = file_manager.send(FileTask::Flush(replayed));
        }
        let retained = Arc::new(Retained::new(disk.clone(), db.clone(), journal.path()));
        let files = Files {
            db: db.clone(),
            disk: disk.clone(),
            retained: retained.clone(),
            free: free.clone(),
            directory: directory.to_path_buf(),
            free_space: options.free_space,
            file_bytes: options.journal.file_bytes,
            metrics: metrics.clone(),
        };
        let file_manager_task = platform
            .threads
            .spawn("log-files", Box::pin(files.run(work)))
            .map_err(StoreError::Threads)?;
        let mut store = Self {
            directory: directory.to_path_buf(),
            journal,
            db: db.clone(),
            retained: retained.clone(),
            batch: WriteBatch::default(),
            records: Vec::new(),
            trims: Vec::new(),
            marks: WriteBatch::default(),
            value: Vec::new(),
            free,
            asked_for_file: false,
            metrics,
            file_manager,
            _file_manager_task: file_manager_task,
        };
        let storage = store.storage(&*platform.random).await?;
        let reader = Reader { db, retained };
        let found = reader.logs().and_then(|logs| Ok((logs, reader.chains()?)));
        let (logs, chains) = found.map_err(|problem| problem.found_in(path))?;
        Ok(Opened {
            store,
            reader,
            storage,
            logs,
            chains,
        })
    }

    /// Opens the journal, and writes the frames to the database that it may lack.
    async fn replay(
        directory: &Path,
        platform: &Platform,
        options: &JournalOptions,
        db: &dyn Database,
    ) -> Result<OpenedJournal, StoreError> {
        let failed = |source| database_error(directory, source);
        let stored = db.get(Key::Applied.encode().as_ref()).map_err(failed)?;
        let applied = stored.as_deref().and_then(read_number).unwrap_or(0);
        let journal = directory.join("journal");
        Journal::open(platform, &journal, options.clone(), applied, |frame| {
            let mut batch = WriteBatch::from_data(frame.payload);
            batch.put(Key::Applied.encode(), frame.number.to_le_bytes());
            db.write(batch).map_err(failed)
        })
        .await
    }

    async fn storage(
        &mut self,
        random: &(dyn Fn() -> u64 + Send + Sync),
    ) -> Result<StorageId, StoreError> {
        let directory = self.directory.clone();
        let stored = self
            .db
            .get(Key::Storage.encode().as_ref())
            .map_err(|source| StoreError::Database {
                directory: directory.clone(),
                source,
            })?;
        let Some(stored) = stored else {
            let storage = StorageId(random().max(1));
            self.put(Key::Storage, &storage_value(storage));
            self.commit().await?;
            return Ok(storage);
        };
        match read_storage(&stored) {
            Some((storage, FORMAT)) => Ok(storage),
            Some((_, found)) => Err(StoreError::Format { directory, found }),
            None => Err(StoreError::Damaged {
                directory,
                at: "its storage id".to_owned(),
            }),
        }
    }

    pub(crate) fn put_promise(&mut self, partition: PartitionId, epoch: Epoch) {
        self.put(Key::Promised(partition), &epoch.0.to_le_bytes());
    }

    pub(crate) fn put_segment(&mut self, partition: PartitionId, epoch: Epoch, base: Lsn) {
        self.put(Key::Segment(partition, epoch), &base.0.to_le_bytes());
    }

    pub(crate) fn put_chain(&mut self, partition: PartitionId, chain: &PublishedChain) {
        self.put(Key::Chain(partition), &chain_value(chain));
    }

    pub(crate) fn put_record(&mut self, partition: PartitionId, record: &Record, committed: Lsn) {
        self.value.clear();
        put_record(&mut self.value, record, committed);
        let (epoch, lsn) = (record.epoch(), record.lsn());
        let key = Key::Record(partition, epoch, lsn);
        self.batch.put(key.encode(), &self.value);
        debug_assert!(self.batch.data().ends_with(&self.value));
        let end = self.batch.size_in_bytes() as u64;
        self.records.push(Location {
            partition,
            epoch,
            lsn,
            bytes: end - self.value.len() as u64..end,
        });
    }

    pub(crate) fn trim(
        &mut self,
        partition: PartitionId,
        trimmed: Lsn,
        epochs: impl Iterator<Item = Epoch>,
        dead: &[Epoch],
    ) {
        self.trims.push((partition, trimmed));
        self.put(Key::Trimmed(partition), &trimmed.0.to_le_bytes());
        for epoch in epochs.chain(dead.iter().copied()) {
            let key = |lsn| Key::Record(partition, epoch, lsn).encode();
            self.mark(|batch| batch.delete_range(key(Lsn::ZERO), key(trimmed)));
        }
        for epoch in dead {
            self.mark(|batch| batch.delete(Key::Segment(partition, *epoch).encode()));
        }
    }

    fn put(&mut self, key: Key, value: &[u8]) {
        self.mark(|batch| batch.put(key.encode(), value));
    }

    fn mark(&mut self, change: impl Fn(&mut WriteBatch)) {
        change(&mut self.batch);
        change(&mut self.marks);
    }

    /// Whether there are changes to commit.
    pub(crate) fn is_dirty(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Size of the uncommitted changes.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.batch.size_in_bytes()
    }

    /// Makes all changes since the last commit durable. After an error, the content of the disk is
    /// unknown and the process must end.
    pub(crate) async fn commit(&mut self) -> Result<(), StoreError> {
        let bytes = self.batch.data().len();
        let is_outdated = self.journal.is_outdated();
        if self.journal.is_full(bytes) || (is_outdated && !self.free.lock().is_empty()) {
            let ready = self.free.lock().pop();
            let full = self.journal.rotate(ready, bytes).await?;
            self.metrics.rotations.increment(1);
            self.asked_for_file = false;
            self.retain(full)?;
        } else if !self.asked_for_file && (is_outdated || self.journal.is_half_full()) {
            self.asked_for_file = true;
            if self.free.lock().is_empty() {
                let make = Box::pin(self.journal.make_next_file());
                self.manage(FileTask::Make(make));
            }
        }
        let position = self.journal.append(self.batch.data()).await?;
        match bytes <= BATCH_KEPT_BYTES_MAX {
            true => self.batch.clear(),
            false => (self.batch, self.value) = Default::default(),
        }
        // First, because the records can be below a trim point that a recovery has lowered.
        for (partition, trimmed) in &self.trims {
            self.retained.trim(*partition, *trimmed);
        }
        self.retained.add(position, self.records.drain(..));
        if self.marks.is_empty() {
            return Ok(());
        }
        let written = self.db.write(mem::take(&mut self.marks));
        if !mem::take(&mut self.trims).is_empty() {
            self.manage(FileTask::Trimmed);
        }
        written.map_err(|source| database_error(&self.directory, source))
    }

    /// Passes a full file to the task. If that is far behind, the writer does its work, which slows down the appends.
    fn retain(&self, full: JournalFile) -> Result<(), StoreError> {
        let (last, files_max) = (self.journal.next() - 1, 2 * RETAINED_FILES_MAX);
        if files_max < self.retained.rotate(full, last, self.journal.path()) {
            let retired = self.retained.retire(files_max);
            let retired = retired.map_err(|source| database_error(&self.directory, source))?;
            self.manage(FileTask::Flush(retired.into_iter().collect()));
        }
        self.manage(FileTask::Rotated);
        Ok(())
    }

    fn manage(&self, work: FileTask) {
        // The task ends only after this sender is dropped. Without it, the writer creates the files
        // itself.
        let _ = self.file_manager.send(work);
    }
}

fn database_error(directory: &Path, source: DatabaseError) -> StoreError {
    let directory = directory.join("db");
    StoreError::Database { directory, source }
}

enum Problem {
    Database(DatabaseError),
    Damaged(String),
}

impl Problem {
    fn found_in(self, directory: PathBuf) -> StoreError {
        match self {
            Self::Database(source) => StoreError::Database { directory, source },
            Self::Damaged(at) => StoreError::Damaged { directory, at },
        }
    }
}

impl From<DatabaseError> for Problem {
    fn from(error: DatabaseError) -> Self {
        Self::Database(error)
    }
}

impl Reader {
    /// A RocksDB property.
    pub(crate) fn property(&self, name: &str) -> Option<u64> {
        self.db.property(name)
    }

    /// Compacts all files into as few as possible.
    pub(crate) fn compact(&self) {
        self.db.compact();
    }

    /// The approximate size in files of the records of a log between two positions, including trimmed ones.
    pub(crate) fn file_bytes(&self, log: PartitionId, records: Range<(Epoch, Lsn)>) -> u64 {
        let key = |(epoch, lsn)| Key::Record(log, epoch, lsn).encode();
        (self.db).file_bytes(key(records.start).as_ref(), key(records.end).as_ref())
    }

    /// The same for a range of records in each of the segments.
    pub(crate) fn segment_bytes(
        &self,
        log: PartitionId,
        segments: &[Epoch],
        records: &Range<Lsn>,
    ) -> u64 {
        let bytes =
            |epoch: &Epoch| self.file_bytes(log, (*epoch, records.start)..(*epoch, records.end));
        segments.iter().map(bytes).sum()
    }

    /// Reads the state of all logs.
    fn logs(&self) -> Result<BTreeMap<PartitionId, ReplicaLog>, Problem> {
        type Parts = (Epoch, Lsn, BTreeMap<Epoch, StoredSegment>);
        let mut logs: BTreeMap<PartitionId, Parts> = BTreeMap::new();
        let mut problem = None;
        let mut visit = |key: &[u8], value: &[u8]| -> Result<(), Problem> {
            let damaged = || Problem::Damaged(format!("key {key:02x?}"));
            let number = read_number(value).ok_or_else(damaged)?;
            match Key::decode(key).ok_or_else(damaged)? {
                Key::Promised(partition) => logs.entry(partition).or_default().0 = Epoch(number),
                Key::Trimmed(partition) => logs.entry(partition).or_default().1 = Lsn(number),
                Key::Segment(partition, epoch) => {
                    let segment = self.segment(partition, epoch, Lsn(number))?;
                    logs.entry(partition).or_default().2.insert(epoch, segment);
                }
                Key::Storage | Key::Applied | Key::Record(..) | Key::Chain(_) => {
                    return Err(damaged());
                }
            }
            Ok(())
        };
        let (first, end) = ([kind::PROMISED], [kind::RECORD]);
        self.db
            .scan(&first, &end, &mut |key, value| match visit(key, value) {
                Ok(()) => ControlFlow::Continue(()),
                Err(found) => {
                    problem = Some(found);
                    ControlFlow::Break(())
                }
            })?;
        if let Some(problem) = problem {
            return Err(problem);
        }
        let restored = |(partition, (promised, trimmed, segments))| {
            (partition, ReplicaLog::restored(promised, trimmed, segments))
        };
        Ok(logs.into_iter().map(restored).collect())
    }

    /// Reads the copies of the chains of all logs.
    fn chains(&self) -> Result<BTreeMap<PartitionId, PublishedChain>, Problem> {
        let mut chains = BTreeMap::new();
        let mut problem = None;
        let (first, end) = ([kind::CHAIN], [kind::CHAIN + 1]);
        self.db.scan(&first, &end, &mut |key, value| {
            let Some((Key::Chain(partition), chain)) = Key::decode(key).zip(read_chain(value))
            else {
                problem = Some(Problem::Damaged(format!("key {key:02x?}")));
                return ControlFlow::Break(());
            };
            chains.insert(partition, chain);
            ControlFlow::Continue(())
        })?;
        problem.map_or(Ok(chains), Err)
    }

    /// Returns the tail of a segment and the last commit position stored with a record.
    fn segment(
        &self,
        partition: PartitionId,
        epoch: Epoch,
        base: Lsn,
    ) -> Result<StoredSegment, Problem> {
        let mut segment = StoredSegment {
            base,
            tail: base,
            committed: Lsn::ZERO,
        };
        let end = Key::Record(partition, epoch, Lsn(u64::MAX)).encode();
        let Some((key, value)) = self.db.last_until(end.as_ref())? else {
            return Ok(segment);
        };
        let Some(Key::Record(of, under, lsn)) = Key::decode(&key) else {
            return Ok(segment);
        };
        if (of, under) != (partition, epoch) {
            return Ok(segment);
        }
        let damaged = || Problem::Damaged(format!("record {lsn} of log {partition} under {epoch}"));
        let (_, committed) = read_record(partition, epoch, lsn, &value).ok_or_else(damaged)?;
        if lsn < base || lsn == Lsn(u64::MAX) {
            return Err(damaged());
        }
        segment.tail = lsn.next();
        segment.committed = committed;
        Ok(segment)
    }

    /// Reads the records `[from, end)` of a segment until their size exceeds `bytes_max`.
    pub(crate) fn read(
        &self,
        partition: PartitionId,
        epoch: Epoch,
        from: Lsn,
        end: Lsn,
        bytes_max: usize,
    ) -> DiskRead {
        let records = self.retained.read((partition, epoch), from..end, bytes_max);
        if !records.is_empty() {
            return DiskRead::Records(records);
        }
        // One more than the files, because the first read copies nothing.
        let mut reads_left = self.retained.len() + 1;
        loop {
            let read = self.read_database(partition, epoch, from, end, bytes_max);
            reads_left -= 1;
            if matches!(read, DiskRead::Records(_)) || reads_left == 0 {
                return read;
            }
            match self.retained.copy_more() {
                Ok(true) => {}
                // Another thread may have copied it since the read.
                Ok(false) => reads_left = 1,
                Err(error) => {
                    tracing::error!(%partition, lsn = %from, %error, "cannot read the log journal");
                    return read;
                }
            }
        }
    }

    fn read_database(
        &self,
        partition: PartitionId,
        epoch: Epoch,
        from: Lsn,
        end: Lsn,
        bytes_max: usize,
    ) -> DiskRead {
        let first = Key::Record(partition, epoch, from).encode();
        let last = Key::Record(partition, epoch, end).encode();
        let mut records: Vec<Record> = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        let mut visit = |key: &[u8], value: &[u8]| {
            let record = match Key::decode(key) {
                Some(Key::Record(_, _, lsn)) if lsn == next => {
                    read_record(partition, epoch, lsn, value)
                }
                // A record in between is missing.
                _ => None,
            };
            // Return the intact records first. The next read starts at the corrupt one.
            let Some((record, _)) = record else {
                return ControlFlow::Break(());
            };
            bytes += record.weight();
            next = next.next();
            records.push(record);
            match bytes_max <= bytes {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let scanned = self.db.scan(first.as_ref(), last.as_ref(), &mut visit);
        if let Err(error) = scanned {
            tracing::error!(%partition, lsn = %next, %error, "cannot read the log database");
        }
        if records.is_empty() && from < end {
            return DiskRead::Corrupt(from);
        }
        DiskRead::Records(records)
    }
}
