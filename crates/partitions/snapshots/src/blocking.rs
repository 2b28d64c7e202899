//! File operations, which block.

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Performs work that can block on a thread for such work.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    match Handle::current().runtime_flavor() {
        // Only tests and simulations run like this. A simulation has one thread, so that it can be repeated.
        RuntimeFlavor::CurrentThread => work(),
        _ => {
            let done = tokio::task::spawn_blocking(work).await;
            done.unwrap_or_else(|error| Err(io::Error::other(error)))
        }
    }
}
