//! The write of an overlay to RocksDB, which runs on another thread.
//!
//! A node has only a few such threads, to save memory. A write needs two copies of its rows, and glibc keeps freed
//! memory for each thread that allocated it.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use futures::task::AtomicWaker;

use crate::threads::Job;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::Threads;

    #[test]
    fn a_panic_fails_only_its_own_write() {
        let writers = Threads::start("spill", 1).expect("threads");
        let (first, job) = Write::new(|| panic!("a fault"));
        writers.run(1, job);
        let (second, job) = Write::new(|| Ok(()));
        writers.run(1, job);
        assert_eq!((first.wait(), second.wait()), (None, Some(Ok(()))));
    }
}
