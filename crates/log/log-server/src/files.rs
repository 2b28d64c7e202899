//! The task that frees journal files and prepares new ones. Start at [`Files::run`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_log::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::journal::{JournalError, JournalFile};
use crate::metrics::Metrics;
use crate::platform::{Database, Disk};
use crate::retained::Retained;
use crate::space::FreeSpace;

/// The number of full files that are retained.
pub(crate) const RETAINED_FILES_MAX: usize = 8;
/// None is retained on a disk without room for this many files.
const ROOM_FILES_MIN: u64 = 128;
/// The number of free files that are kept. Further ones are deleted, except while files are filled within [`BUSY_WITHIN`].
const FREE_FILES_MAX: usize = 2;
const BUSY_WITHIN: Duration = Duration::from_secs(2);

/// Work for the task.
pub(crate) enum FileTask {
    /// Flush the database, then free these files.
    Flush(Vec<JournalFile>),
    /// Prepare the next file.
    Make(BoxFuture<'static, Result<JournalFile, JournalError>>),
    /// A file has become full.
    Rotated,
    /// Records were trimmed.
    Trimmed,
}

/// The state of the task.
pub(crate) struct Files {
    pub db: Arc<dyn Database>,
    pub disk: Arc<dyn Disk>,
    pub retained: Arc<Retained>,
    pub free: Arc<Mutex<Vec<JournalFile>>>,
    pub directory: PathBuf,
    pub free_space: FreeSpace,
    pub file_bytes: u64,
    pub metrics: Arc<Metrics>,
}

impl Files {
    /// Works until the sender is dropped.
    pub(crate) async fn run(self, mut work: UnboundedReceiver<FileTask>) {
        let mut rotated_at: Option<Instant> = None;
        while let Some(task) = work.recv().await {
            let mut copied = Vec::new();
            match task {
                FileTask::Flush(files) => copied = files,
                FileTask::Make(make) => match make.await {
                    Ok(file) => self.free.lock().push(file),
                    Err(error) => {
                        tracing::warn!(%error, "cannot prepare the next log journal file")
                    }
                },
                FileTask::Rotated => rotated_at = Some(now()),
                FileTask::Trimmed => {}
            }
            let free = (self.free_space)(&self.directory);
            let has_room = free.is_ok_and(|free| ROOM_FILES_MIN <= free / self.file_bytes);
            let files_max = if has_room { RETAINED_FILES_MAX } else { 0 };
            self.retire(files_max, &mut copied);
            self.flush(copied).await;
            // Files can have filled up during a slow flush.
            let is_busy = !work.is_empty() || rotated_at.is_some_and(|at| now() < at + BUSY_WITHIN);
            self.remove_spare(FREE_FILES_MAX + if is_busy { files_max } else { 0 });
        }
    }

    fn retire(&self, files_max: usize, copied: &mut Vec<JournalFile>) {
        // Not those that fill up meanwhile, so that the flush is not postponed forever.
        for _ in 1..self.retained.len() {
            match self.retained.retire(files_max) {
                Ok(Some(file)) => copied.push(file),
                Ok(None) => break,
                // The next task tries again. The writer stops if too many files remain.
                Err(error) => {
                    return tracing::error!(%error, "cannot copy records to the log database");
                }
            }
        }
    }

    async fn flush(&self, copied: Vec<JournalFile>) {
        if copied.is_empty() {
            return;
        }
        match self.db.flush().await {
            Ok(()) => {
                self.metrics.flushes.increment(1);
                self.free.lock().extend(copied);
            }
            Err(error) => {
                self.metrics.flush_failures.increment(1);
                // The journal files are kept, and the next start replays them.
                tracing::error!(%error, "cannot flush the log database");
            }
        }
    }

    fn remove_spare(&self, free_max: usize) {
        let spare = {
            let mut free = self.free.lock();
            let kept = free.len().min(free_max);
            free.split_off(kept)
        };
        for file in spare {
            if let Err(error) = file.remove(&*self.disk) {
                tracing::warn!(%error, "cannot remove a spare log journal file");
            }
        }
    }
}
