//! The threads that write overlays to RocksDB.
//!
//! A node has only a few of these threads, to save memory. A write needs two copies of its rows, and glibc keeps freed
//! memory for each thread that allocated it.

use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, mpsc};
use std::task::Poll;
use std::thread;

use abide_types::PartitionId;
use futures::task::AtomicWaker;

type Job = Box<dyn FnOnce() + Send>;
/// The result of a write, or `None` if it panicked.
type Outcome = Option<Result<(), rocksdb::Error>>;

/// A write to RocksDB that is queued, running or finished.
#[derive(Default)]
pub(crate) struct Write {
    outcome: OnceLock<Outcome>,
    waiter: AtomicWaker,
}

impl Write {
    /// Returns a handle for waiting on `write`, and the job that performs it. The caller must run the job, or waiting
    /// never ends.
    pub fn new(write: impl FnOnce() -> Result<(), rocksdb::Error> + Send + 'static) -> (Arc<Self>, Job) {
        let this = Arc::<Self>::default();
        let handle = Arc::clone(&this);
        let job = move || {
            // `write` releases the stores before the outcome is set, so a waiter can close them.
            this.outcome.get_or_init(|| catch_unwind(AssertUnwindSafe(write)).ok());
            this.waiter.wake();
        };
        (handle, Box::new(job))
    }

    pub fn is_finished(&self) -> bool {
        self.outcome.get().is_some()
    }

    /// Waits without blocking the thread. Only one task may wait.
    pub async fn finished(&self) {
        poll_fn(|cx| {
            self.waiter.register(cx.waker());
            self.outcome.get().map_or(Poll::Pending, |_| Poll::Ready(()))
        })
        .await;
    }

    /// Blocks until the write has ended.
    pub fn wait(&self) -> Outcome {
        self.outcome.wait().clone()
    }
}

/// The queues of the writer threads. The threads end when the queues are dropped. The default has no threads.
#[derive(Default)]
pub(crate) struct Writers(Vec<mpsc::Sender<Job>>);

impl Writers {
    pub fn start(threads: usize) -> io::Result<Self> {
        let mut queues = Vec::new();
        for _ in 0..threads {
            let (queue, jobs) = mpsc::channel::<Job>();
            let thread = thread::Builder::new().name("spill".to_owned());
            thread.spawn(move || jobs.into_iter().for_each(|job| job()))?;
            queues.push(queue);
        }
        Ok(Self(queues))
    }

    /// Queues a job for the thread of a partition. Without threads, the caller runs it.
    pub fn run(&self, partition: PartitionId, job: Job) {
        match usize::from(partition.0).checked_rem(self.0.len()) {
            Some(index) => self.0[index].send(job).expect("a thread lives as long as its queue"),
            None => job(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_fails_only_its_own_write() {
        let writers = Writers::start(1).expect("threads");
        let (first, job) = Write::new(|| panic!("a fault"));
        writers.run(PartitionId(1), job);
        let (second, job) = Write::new(|| Ok(()));
        writers.run(PartitionId(1), job);
        assert_eq!((first.wait(), second.wait()), (None, Some(Ok(()))));
    }
}
