//! Durable storage of a log server: a write-ahead log and a RocksDB database.
//!
//! A batch is durable when it is in the write-ahead log. Its records stay there (see [`crate::retained`]), and its
//! other changes go to the database at once. At startup, the files that the database does not know yet are replayed.
//! Start at [`Store::open`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_log::{PublishedChain, Record, ReplicaLog, StorageId};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;
use rocksdb::WriteBatch;
use tokio::sync::mpsc::{UnboundedSender, WeakUnboundedSender, unbounded_channel};

use crate::files::{FileTask, Files};
use crate::keys::{
    FORMAT_PLAIN, FORMAT_SEALED, Key, chain_value, put_record, read_number, read_storage, storage_value,
};
use crate::metrics::Metrics;
use crate::platform::{Database, DatabaseError, Join, Platform};
use crate::reader::{Problem, Reader};
use crate::retained::{Retained, Retired, Sealing};
use crate::sealed::{OpenedFiles, SealedFiles};
use crate::space::FreeSpace;
use crate::wal::{FullFile, Start, Wal, WalError, WalFile, WalOptions};

/// The advice in each error that can mean damage. The files must be kept, because a node that fails to start cannot
/// know whether other copies of its records exist.
const KEEP_FILES: &str = "keep the log directory, because it can have the only copy of its records; check the disk and \
                          the permissions, then follow 'Rebuild a corrupt directory' in docs/operate/recovery.md";

/// Why a log server's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// RocksDB failed to open, read or write.
    #[error("cannot use the log database in {}; {KEEP_FILES}", directory.display())]
    Database {
        /// The directory.
        directory: PathBuf,
        /// The cause, which names the file.
        source: DatabaseError,
    },
    /// The write-ahead log could not be opened, read or written.
    #[error("cannot use the write-ahead log; {KEEP_FILES}")]
    Wal(#[from] WalError),
    /// The stored data is invalid.
    #[error("the log database in {} is damaged at {at}; {KEEP_FILES}", directory.display())]
    Damaged {
        /// The directory.
        directory: PathBuf,
        /// The damaged item.
        at: String,
    },
    /// The directory was written by an incompatible version.
    #[error("the log database in {} has format {found}, but this version supports only formats up to {FORMAT_SEALED}", directory.display())]
    Format {
        /// The directory.
        directory: PathBuf,
        /// The version of the directory's disk format.
        found: u32,
    },
    /// A thread cannot be started.
    #[error("cannot start the threads of the log server")]
    Threads(#[source] std::io::Error),
}

/// Options of a store.
pub(crate) struct StoreOptions {
    pub free_space: FreeSpace,
    pub wal: WalOptions,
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

/// Collects changes in a batch, and commits it to the write-ahead log. Owned by the writer's task.
pub(crate) struct Store {
    directory: PathBuf,
    wal: Wal,
    retained: Arc<Retained>,
    /// The uncommitted changes, which become the next frame of the write-ahead log.
    batch: WriteBatch,
    value: Vec<u8>,
    free: Arc<Mutex<Vec<WalFile>>>,
    asked_for_file: bool,
    metrics: Arc<Metrics>,
    /// Sends work to the thread `log-files`. Dropping the sender ends that thread, so this field must precede
    /// `_file_manager_task`.
    file_manager: UnboundedSender<FileTask>,
    /// Dropping it waits for the task, so that the database closes with the last reader.
    _file_manager_task: Box<dyn Join>,
}

/// The buffer of a record or a batch above this size is released instead of reused.
const BATCH_KEPT_BYTES_MAX: usize = 4 << 20;
/// The maximum number of full files that wait for the thread `log-files`. The positions of their records take memory,
/// and a restart must replay them.
const FULL_FILES_MAX: usize = 8;

impl Store {
    pub(crate) async fn open(
        directory: &Path,
        platform: &Platform,
        options: StoreOptions,
        metrics: Arc<Metrics>,
    ) -> Result<Opened, StoreError> {
        let disk = &platform.disk;
        let failed = |source| database_error(directory, source);
        let db = disk.open_database(&directory.join("db"), options.memory_bytes);
        let db = db.map_err(failed)?;
        // Reject an unknown disk format before any file is changed.
        let identity = read_identity(&*db, directory)?;
        if let Some((_, FORMAT_SEALED)) = identity {
            options.wal.use_current_format();
        }
        let path = directory.join("journal");
        let stored = SealedFiles::stored(&*db).map_err(failed)?;
        let found = SealedFiles::open(&**disk, &path, stored)?;
        let start = start_of(&*db, identity, &found).map_err(|error| found_in(directory, error))?;
        let retained = Retained::new(disk.clone(), db.clone(), found.sealed, metrics.clone());
        let retained = Arc::new(retained);
        let opened = Wal::open(platform, &path, options.wal.clone(), start, |frame| {
            retained.apply(&frame).map(drop).map_err(failed)
        });
        let opened = opened.await?;
        retained.unsealed.lock().full.extend(opened.replayed);
        let reader = Reader::new(db.clone(), retained.clone());
        let state = reader.logs().and_then(|logs| Ok((logs, reader.chains()?)));
        let (logs, chains) = state.map_err(|problem| found_in(directory, problem))?;
        for (partition, log) in &logs {
            retained.trim(*partition, log.trim_point());
        }
        let identity = read_identity(&*db, directory)?;
        let free = Arc::new(Mutex::new(opened.free));
        let files = Files {
            db,
            disk: disk.clone(),
            retained: retained.clone(),
            free: free.clone(),
            directory: path,
            free_space: options.free_space,
            wal: options.wal,
            metrics: metrics.clone(),
        };
        let (file_manager, work) = unbounded_channel();
        let task = platform.threads.spawn("log-files", Box::pin(files.run(work)));
        let mut store = Self {
            directory: directory.to_path_buf(),
            wal: opened.wal,
            retained,
            batch: WriteBatch::default(),
            value: Vec::new(),
            free,
            asked_for_file: false,
            metrics,
            file_manager,
            _file_manager_task: task.map_err(StoreError::Threads)?,
        };
        for path in found.spare {
            store.manage(FileTask::Flush(Retired::Emptied(path)));
        }
        store.review_files();
        let storage = match identity {
            Some((storage, _)) => storage,
            None => store.create_identity((platform.random)()).await?,
        };
        Ok(Opened { store, reader, storage, logs, chains })
    }

    async fn create_identity(&mut self, random: u64) -> Result<StorageId, StoreError> {
        let storage = StorageId(random.max(1));
        self.put(Key::Storage, &storage_value(storage, FORMAT_PLAIN));
        self.commit().await?;
        Ok(storage)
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
        let key = Key::Record(partition, record.epoch(), record.lsn());
        self.batch.put(key.encode(), &self.value);
        if self.value.len() > BATCH_KEPT_BYTES_MAX {
            self.value = Vec::new();
        }
    }

    pub(crate) fn trim(
        &mut self,
        partition: PartitionId,
        trimmed: Lsn,
        epochs: impl Iterator<Item = Epoch>,
        dead: &[Epoch],
    ) {
        self.put(Key::Trimmed(partition), &trimmed.0.to_le_bytes());
        for epoch in epochs.chain(dead.iter().copied()) {
            let key = |lsn| Key::Record(partition, epoch, lsn).encode();
            self.batch.delete_range(key(Lsn::ZERO), key(trimmed));
        }
        for epoch in dead {
            self.batch.delete(Key::Segment(partition, *epoch).encode());
        }
    }

    fn put(&mut self, key: Key, value: &[u8]) {
        self.batch.put(key.encode(), value);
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
        let is_outdated = self.wal.is_outdated();
        if self.wal.is_full(bytes) || (is_outdated && !self.free.lock().is_empty()) {
            self.rotate(bytes).await?;
        } else if !self.asked_for_file && (is_outdated || self.wal.is_half_full()) {
            self.asked_for_file = true;
            if self.free.lock().is_empty() {
                let make = self.wal.make_file(self.wal.options().file_bytes);
                self.manage(FileTask::Make(Box::pin(make)));
            }
        }
        let frame = self.wal.append(self.batch.data()).await?;
        let trims = self.retained.apply(&frame);
        if trims.map_err(|source| database_error(&self.directory, source))? {
            self.review_files();
        }
        if bytes <= BATCH_KEPT_BYTES_MAX {
            self.batch.clear()
        } else {
            self.batch = Default::default()
        }
        Ok(())
    }

    /// Frees the files that are not needed, in the background.
    pub(crate) fn review_files(&self) {
        self.manage(FileTask::Review);
    }

    /// Returns a sender for the thread `log-files` that does not keep the thread running.
    pub(crate) fn file_task(&self) -> WeakUnboundedSender<FileTask> {
        self.file_manager.downgrade()
    }

    /// Marks `file` as damaged if it is still the current file of the write-ahead log.
    pub(crate) fn mark_damaged(&mut self, file: u32) {
        let current = self.wal.current();
        current.is_damaged |= current.number() == file;
    }

    /// Continues in another file if the current one is damaged. Once the damaged file is sealed or copied, a restart no
    /// longer needs its frames.
    pub(crate) async fn leave_damaged_file(&mut self) -> Result<(), StoreError> {
        if self.wal.current().is_damaged { self.rotate(0).await } else { Ok(()) }
    }

    /// Continues in a file with room for a payload of `bytes`.
    async fn rotate(&mut self, bytes: usize) -> Result<(), StoreError> {
        let ready = self.free.lock().pop();
        let full = self.wal.rotate(ready, bytes).await?;
        self.metrics.rotations.increment(1);
        self.asked_for_file = false;
        self.retain(full)
    }

    /// Passes a full file to the thread `log-files`. If more than [`FULL_FILES_MAX`] files wait for that thread, the
    /// writer seals or copies the oldest one itself, which slows down the appends.
    fn retain(&self, full: FullFile) -> Result<(), StoreError> {
        let mut unsealed = self.retained.unsealed.lock();
        unsealed.full.push_back(full);
        let is_behind = unsealed.full.len() > FULL_FILES_MAX;
        drop(unsealed);
        if is_behind {
            let retired = self.retained.retire(Sealing::of(self.wal.options(), true));
            if let Some(file) = retired.map_err(|source| database_error(&self.directory, source))? {
                self.manage(FileTask::Flush(file));
            }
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

/// Determines from the database where the replay of the write-ahead log begins, and which of its files must exist.
fn start_of(db: &dyn Database, identity: Option<(StorageId, u32)>, files: &OpenedFiles) -> Result<Start, Problem> {
    let applied = db.get(Key::Applied.encode().as_ref())?;
    let applied = applied.as_deref().and_then(read_number).unwrap_or(0);
    let first_min = match identity {
        // The database learns about the frames of a file only after the next file has begun.
        Some((_, FORMAT_SEALED)) => applied + 1,
        // The storage ID was written to the write-ahead log before the database, so at least one file must exist.
        Some(_) => 1,
        None if files.spare.is_empty() => 0,
        // There are sealed files, but the database is empty. It lists none of them, so all would be deleted as unused.
        None => {
            let at = "the index of the sealed files, which is missing";
            return Err(Problem::Damaged(at.to_owned()));
        }
    };
    Ok(Start { applied, file_min: files.file_next, first_min })
}

fn database_error(directory: &Path, source: DatabaseError) -> StoreError {
    let directory = directory.join("db");
    StoreError::Database { directory, source }
}

fn found_in(directory: &Path, problem: Problem) -> StoreError {
    match problem {
        Problem::Database(source) => database_error(directory, source),
        Problem::Damaged(at) => {
            let directory = directory.join("db");
            StoreError::Damaged { directory, at }
        }
    }
}

/// Reads the storage ID and the disk format of the directory; `None` if the database does not have them yet.
fn read_identity(db: &dyn Database, directory: &Path) -> Result<Option<(StorageId, u32)>, StoreError> {
    let stored = db.get(Key::Storage.encode().as_ref());
    let Some(stored) = stored.map_err(|source| database_error(directory, source))? else {
        return Ok(None);
    };
    let directory = directory.to_path_buf();
    match read_storage(&stored) {
        Some(known @ (_, FORMAT_PLAIN | FORMAT_SEALED)) => Ok(Some(known)),
        Some((_, found)) => Err(StoreError::Format { directory, found }),
        None => Err(StoreError::Damaged { directory, at: "its storage id".to_owned() }),
    }
}
