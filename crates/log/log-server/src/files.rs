//! The thread `log-files`, which seals and frees the files of the write-ahead log, and prepares new ones.
//!
//! A full file is *retired*: either it is sealed, or its records are copied to the database. A sealed file is *emptied*
//! when few of its records are left: these are copied to the database too. A file is renamed, reused or deleted only
//! after the database has been flushed. Start at [`Files::run`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_log::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::metrics::Metrics;
use crate::platform::{Database, Disk};
use crate::retained::{FEW_DIVISOR, Retained, Retired, Sealing};
use crate::space::FreeSpace;
use crate::wal::{WalError, WalFile, WalOptions};

/// If the disk has room for fewer files than this, saving space matters more than saving writes. New records then go to
/// the database, which compresses them. Half-empty files are copied too, and no spare files are kept.
const ROOM_FILES_MIN: u64 = 128;
/// If the disk has room for fewer files than this, no records are copied from sealed files, because the flush could
/// fail.
const COPY_FILES_MIN: u64 = 4;
/// The maximum number of unused files that are kept open for the writer.
const FREE_FILES_MAX: usize = 2;
/// Up to one spare file is kept for each sealed file, because a log grows again by what a trim has freed. On a busy log
/// server, which has filled a file within the last [`BUSY_WITHIN`], that limit is at least this number.
const BUSY_SPARE_FILES: usize = 8;
const BUSY_WITHIN: Duration = Duration::from_secs(2);

/// Work for the task.
pub(crate) enum FileTask {
    /// Flush the database, then rename, reuse or delete this file.
    Flush(Retired),
    /// Prepare the next file.
    Make(BoxFuture<'static, Result<WalFile, WalError>>),
    /// A file has become full.
    Rotated,
    /// Look for files that can be freed.
    Review,
    /// Damaged records were restored in the database. Flush it, and replace their files.
    Restored,
}

/// The state of the task.
pub(crate) struct Files {
    pub db: Arc<dyn Database>,
    pub disk: Arc<dyn Disk>,
    pub retained: Arc<Retained>,
    pub free: Arc<Mutex<Vec<WalFile>>>,
    /// The directory of the write-ahead log.
    pub directory: PathBuf,
    pub free_space: FreeSpace,
    pub wal: WalOptions,
    pub metrics: Arc<Metrics>,
}

impl Files {
    /// Works until the sender is dropped.
    pub(crate) async fn run(self, mut work: UnboundedReceiver<FileTask>) {
        let mut rotated_at: Option<Instant> = None;
        let mut has_more = false;
        loop {
            let mut tasks = Vec::new();
            let continues = has_more && work.is_empty() && !work.is_closed();
            if !continues && work.recv_many(&mut tasks, usize::MAX).await == 0 {
                return;
            }
            let mut retired = Vec::new();
            let mut has_restored = false;
            for task in tasks {
                match task {
                    FileTask::Flush(file) => retired.push(file),
                    FileTask::Make(make) => match make.await {
                        Ok(file) => self.free.lock().push(file),
                        Err(error) => {
                            tracing::warn!(%error, "cannot prepare the next write-ahead log file")
                        }
                    },
                    FileTask::Rotated => rotated_at = Some(now()),
                    FileTask::Review => {}
                    FileTask::Restored => has_restored = true,
                }
            }
            if has_restored {
                self.retained.sealed.lock().retry_damaged();
            }
            if self.room() < ROOM_FILES_MIN {
                self.remove_spare(0);
            }
            let room = self.room();
            self.retire_full(room, &mut retired);
            has_more = self.empty_sparse(room, &mut retired);
            if has_restored || !retired.is_empty() {
                self.flush(retired).await;
            }
            // Files can have filled up during a slow flush.
            let is_busy = !work.is_empty() || rotated_at.is_some_and(|at| now() < at + BUSY_WITHIN);
            let sealed = self.retained.sealed.lock().len();
            self.metrics.sealed_files.set(sealed as f64);
            self.remove_spare(match (room >= ROOM_FILES_MIN, is_busy) {
                (false, _) => 0,
                (true, false) => sealed,
                (true, true) => sealed.max(BUSY_SPARE_FILES),
            });
        }
    }

    /// The number of further files that fit into the free space of the disk; [`COPY_FILES_MIN`] if that is unknown.
    fn room(&self) -> u64 {
        let free = (self.free_space)(&self.directory);
        free.map_or(COPY_FILES_MIN, |free| free / self.wal.file_bytes)
    }

    fn retire_full(&self, room: u64, retired: &mut Vec<Retired>) {
        let sealing = Sealing::of(&self.wal, room >= ROOM_FILES_MIN);
        // Retire only the files that are full now. Otherwise a busy writer could postpone the flush forever.
        let count = self.retained.unsealed.lock().full.len();
        for _ in 0..count {
            match self.retained.retire(sealing) {
                Ok(file) => retired.extend(file),
                // The next `FileTask` causes another try. If too many full files remain, the writer retires one itself,
                // and stops if that fails too.
                Err(error) => {
                    return tracing::error!(%error, "cannot move a write-ahead log file to the database");
                }
            }
        }
    }

    /// Empties the sealed files that have few records left, and adds them to `retired`. Stops after copying as many
    /// bytes as one file holds. Returns true if it stopped there and more such files are left.
    fn empty_sparse(&self, room: u64, retired: &mut Vec<Retired>) -> bool {
        let bytes_max = match room {
            ..COPY_FILES_MIN => 0,
            COPY_FILES_MIN..ROOM_FILES_MIN => self.wal.file_bytes / 2,
            ROOM_FILES_MIN.. => self.wal.file_bytes / FEW_DIVISOR,
        };
        let mut copied = 0;
        for (bytes, file) in self.retained.sparse(bytes_max) {
            if self.wal.file_bytes <= copied {
                return true;
            }
            if bytes > 0 {
                // Even a few records can be spread over the whole file, so each file counts as at least
                // `1 / FEW_DIVISOR` of its size.
                copied += bytes.max(self.wal.file_bytes / FEW_DIVISOR);
            }
            match self.retained.empty(file) {
                Ok(file) => retired.push(file),
                Err(error) => {
                    self.retained.sealed.lock().mark_damaged(file);
                    tracing::error!(file, %error, "cannot copy the records of a sealed log file; \
                        keeping it until they are restored or trimmed");
                }
            }
        }
        false
    }

    async fn flush(&self, retired: Vec<Retired>) {
        if let Err(error) = self.db.flush().await {
            self.metrics.flush_failures.increment(1);
            // The files of the write-ahead log are kept, and the next start finds them.
            return tracing::error!(%error, "cannot flush the log database");
        }
        self.metrics.flushes.increment(1);
        for file in retired {
            match file {
                Retired::Copied(file) if file.is_damaged => self.remove(file.into_path()),
                Retired::Replaced(path) => self.remove(path),
                Retired::Copied(file) => self.free.lock().push(file),
                Retired::Sealed(file) => self.rename(file),
                Retired::Emptied(path) => match self.disk.size(&path) {
                    Ok(bytes) if bytes == self.wal.file_bytes => {
                        self.wal.spare.lock().push(path);
                    }
                    _ => self.remove(path),
                },
            }
        }
    }

    fn rename(&self, file: u32) {
        let renamed = self.retained.rename(file);
        if let Err(error) = renamed.and_then(|()| self.disk.sync_directory(&self.directory)) {
            // The file stays readable, and the next start renames it.
            tracing::warn!(file, %error, "cannot rename a sealed log file");
        }
    }

    fn remove_spare(&self, spare_max: usize) {
        for file in excess(&self.free, FREE_FILES_MAX) {
            self.remove(file.into_path());
        }
        for path in excess(&self.wal.spare, spare_max) {
            self.remove(path);
        }
    }

    fn remove(&self, path: PathBuf) {
        if let Err(error) = self.disk.remove(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "cannot remove a spare write-ahead log file");
        }
    }
}

/// Removes and returns the items after the first `count`.
fn excess<T>(items: &Mutex<Vec<T>>, count: usize) -> Vec<T> {
    let mut items = items.lock();
    let kept = items.len().min(count);
    items.split_off(kept)
}
