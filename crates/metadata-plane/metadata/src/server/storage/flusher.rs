//! A thread that syncs the write-ahead log, once for all waiting writes.

use std::fs::File;
use std::io;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use rocksdb::DB;

use crate::disk::Synced;

/// The thread and its queue. The queue contains one callback per pending append, which raft limits.
pub(crate) struct Flusher {
    queue: mpsc::Sender<Synced>,
    thread: JoinHandle<()>,
}

impl Flusher {
    /// Starts the thread. If `directory` is given, the thread syncs it after each sync of the write-ahead log.
    pub(crate) fn start(db: Arc<DB>, directory: Option<File>) -> io::Result<Self> {
        let (queue, waiting) = mpsc::channel();
        let sync = move || {
            db.flush_wal(true).map_err(io::Error::other)?;
            directory.as_ref().map_or(Ok(()), File::sync_all)
        };
        let thread = abide_supervisor::spawn_thread("metadata-sync", move || run(&waiting, sync))?;
        Ok(Self { queue, thread })
    }

    /// Calls `done` when all writes before this call are on disk.
    pub(crate) fn flush(&self, done: Synced) {
        if let Err(mpsc::SendError(done)) = self.queue.send(done) {
            done(Err(io::Error::other("the sync thread has stopped")));
        }
    }

    /// Stops the thread after its queue is empty.
    pub(crate) fn stop(self) {
        drop(self.queue);
        if self.thread.join().is_err() {
            tracing::error!("the sync thread of the metadata store panicked");
        }
    }
}

fn run(waiting: &mpsc::Receiver<Synced>, mut sync: impl FnMut() -> io::Result<()>) {
    // A failed sync may have dropped the pages that it could not write, and a later successful sync
    // does not include them. Therefore all syncs after the first failure fail.
    let mut failure: Option<String> = None;
    while let Ok(first) = waiting.recv() {
        let mut batch = vec![first];
        batch.extend(waiting.try_iter());
        if failure.is_none() {
            let _busy = abide_supervisor::busy();
            failure = sync().err().map(|error| error.to_string());
        }
        for done in batch {
            done(match &failure {
                None => Ok(()),
                Some(failure) => Err(io::Error::other(format!("sync: {failure}"))),
            });
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn a_write_is_acknowledged_only_after_the_sync_of_the_directory() {
        let folder = tempfile::tempdir().unwrap();
        let db = Arc::new(DB::open_default(&folder).unwrap());
        // A pipe cannot be synced.
        let pipe = File::from(OwnedFd::from(io::pipe().unwrap().1));
        for (directory, succeeds) in [(File::open(&folder).unwrap(), true), (pipe, false)] {
            let flusher = Flusher::start(Arc::clone(&db), Some(directory)).unwrap();
            let (done, result) = mpsc::channel();
            flusher.flush(Box::new(move |synced| done.send(synced).unwrap()));
            assert_eq!(result.recv().unwrap().is_ok(), succeeds);
            flusher.stop();
        }
    }

    /// Queues one write, and a second one during the first sync. Returns whether each is acknowledged.
    fn acknowledgements(syncs: [io::Result<()>; 2]) -> Vec<bool> {
        let (done, results) = mpsc::channel();
        let write = || -> Synced {
            let done = done.clone();
            Box::new(move |synced| done.send(synced.is_ok()).unwrap())
        };
        let (queue, waiting) = mpsc::channel();
        queue.send(write()).unwrap();
        let mut queue = Some(queue);
        let mut syncs = syncs.into_iter();
        run(&waiting, || {
            if let Some(queue) = queue.take() {
                queue.send(write()).unwrap();
            }
            syncs.next().unwrap()
        });
        results.try_iter().collect()
    }

    #[test]
    fn a_write_during_a_sync_waits_for_the_next_sync() {
        assert_eq!(acknowledgements([Ok(()), Ok(())]), [true, true]);
        assert_eq!(acknowledgements([Ok(()), Err(io::Error::other("disk"))]), [true, false]);
    }

    #[test]
    fn no_write_is_acknowledged_after_a_failed_sync() {
        assert_eq!(acknowledgements([Err(io::Error::other("disk")), Ok(())]), [false, false]);
    }
}
