//! Work that would hold up the other tasks of its thread, such as heartbeats and the leaders of partitions.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that can take many milliseconds. Tokio moves the other tasks of this thread to another thread meanwhile.
///
/// Use it only for rare work, because the allocator keeps many megabytes for each thread that has run tasks.
pub fn may_block<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // A runtime with one thread cannot move its tasks. Only tests and simulations use such a runtime.
        _ => work(),
    }
}
