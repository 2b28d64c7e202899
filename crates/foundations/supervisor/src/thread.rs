//! Threads that a node depends on. Start at [`spawn_thread`].

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use crate::activity::{Activity, Limit};
use crate::failure::{Cause, Failure, report};
use crate::panics::Panic;

/// The longest step of a thread. Disks recover from shorter stalls, and the other replicas commit in
/// the meantime.
const LIMIT: Limit = Limit { step: Duration::from_secs(20), is_periodic: false };

/// Starts a thread that the node depends on. If it panics, or is stuck in a step that it marked
/// with [`busy`](crate::busy), the node stops. It may end on its own.
///
/// # Errors
/// The operating system cannot start another thread.
pub fn spawn_thread(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let task: Arc<str> = name.into();
    Builder::new().name(name.to_owned()).spawn(move || {
        Activity::register(Arc::clone(&task), LIMIT).enter_thread();
        if let Err(payload) = catch_unwind(AssertUnwindSafe(run)) {
            let panic = Panic::new(payload);
            let cause = Cause::Panicked(panic.description);
            report(&Failure { task, cause });
            resume_unwind(panic.payload);
        }
    })
}
