//! Runs blocking file operations without blocking the async runtime.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on one of tokio's threads for blocking calls, and returns its result.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    match Handle::current().runtime_flavor() {
        // Only tests and simulations use this runtime. A simulation stays on one thread, so that it is deterministic.
        RuntimeFlavor::CurrentThread => work(),
        _ => {
            let done = tokio::task::spawn_blocking(work).await;
            done.unwrap_or_else(|error| Err(io::Error::other(error)))
        }
    }
}
