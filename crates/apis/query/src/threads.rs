//! The threads that run queries. Start at [`QueryThreads::responsive`].
//!
//! A query can be stopped between two batches of rows, but not during a function call. If such calls occupy all
//! threads, later queries run on a second set of threads.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::QueryError;

/// The planner recurses into expressions, with one stack frame per operator.
const STACK_BYTES: usize = 128 << 20;
/// Number of sets. Threads that cannot be stopped use CPU that invocations need.
const SETS: usize = 2;
/// Maximum time until one thread of a set is free. Processing a batch takes milliseconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// All threads for queries. Each set starts when it is needed.
pub(crate) struct QueryThreads {
    per_set: usize,
    sets: [OnceLock<Result<ThreadSet, String>>; SETS],
}

/// Threads that run their queries together.
struct ThreadSet {
    /// `None` while it is being dropped.
    runtime: Option<Runtime>,
    /// A task that did not start in time. The threads are occupied until it runs.
    late: Mutex<Option<JoinHandle<()>>>,
}

impl QueryThreads {
    /// Creates sets of `per_set` threads.
    pub(crate) fn new(per_set: usize) -> Self {
        Self { per_set: per_set.max(1), sets: Default::default() }
    }

    /// The first set with a free thread.
    ///
    /// # Errors
    /// All threads are occupied, or the system cannot create threads.
    pub(crate) async fn responsive(&self) -> Result<&Handle, QueryError> {
        for set in &self.sets {
            let set = set.get_or_init(|| ThreadSet::start(self.per_set));
            let set = set.as_ref().map_err(|reason| QueryError::Unavailable(reason.clone()))?;
            if let Some(handle) = set.respond().await {
                return Ok(handle);
            }
        }
        let reason = "running queries occupy all threads with long function calls; retry later";
        Err(QueryError::Unavailable(reason.to_owned()))
    }
}

impl ThreadSet {
    fn start(threads: usize) -> Result<Self, String> {
        let runtime = Builder::new_multi_thread()
            .thread_name("query")
            .worker_threads(threads)
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self { runtime: Some(runtime), late: Mutex::default() })
    }

    /// Returns the handle if a thread is free.
    async fn respond(&self) -> Option<&Handle> {
        let handle = self.runtime.as_ref()?.handle();
        let is_late = |task: &JoinHandle<()>| !task.is_finished();
        if self.late.lock().as_ref().is_some_and(is_late) {
            return None;
        }
        let mut task = handle.spawn(async {});
        if timeout(RESPONSE_TIMEOUT, &mut task).await.is_ok() {
            return Some(handle);
        }
        tracing::warn!("long function calls occupy all threads for queries");
        *self.late.lock() = Some(task);
        None
    }
}

impl Drop for ThreadSet {
    /// In the background, because a query may be in the middle of a read.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::sync::mpsc;

    use super::*;

    /// Occupies a thread until the sender is dropped.
    fn occupy(handle: &Handle) -> (mpsc::Sender<()>, JoinHandle<()>) {
        let (release, released) = mpsc::channel();
        let call = handle.spawn(async move {
            let _ = released.recv();
        });
        (release, call)
    }

    #[tokio::test]
    async fn occupied_threads_do_not_stop_later_queries() {
        let threads = QueryThreads::new(1);
        let first = threads.responsive().await.unwrap();
        let (release_first, first_call) = occupy(first);
        let second = threads.responsive().await.unwrap();
        assert_ne!(first.id(), second.id());
        let (release_second, _call) = occupy(second);
        let failed = threads.responsive().await.unwrap_err().to_string();
        assert!(failed.contains("long function calls"), "{failed}");

        drop(release_first);
        first_call.await.unwrap();
        // The task that was late runs next.
        first.spawn(async {}).await.unwrap();
        let free = threads.responsive().await.unwrap();
        assert_eq!(first.id(), free.id());
        drop(release_second);
    }
}
