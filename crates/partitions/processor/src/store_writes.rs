//! Writes to a partition store that can take long, because RocksDB delays writers when its disk does not keep up.
//!
//! The partition has to wait for such writes, but the other tasks of the node, such as heartbeats, must keep running.

use abide_partition_store::PartitionStore;
use abide_state_machine::StoreError;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Keeps the store within its limits; see [`PartitionStore::maintain`].
pub(crate) async fn maintain(store: &mut PartitionStore) -> Result<(), StoreError> {
    if store.maintain()? {
        store.catch_up().await?;
    }
    Ok(())
}

/// Makes all changes durable.
pub(crate) fn flush(store: &mut PartitionStore) -> Result<(), StoreError> {
    may_block(|| store.flush())
}

/// Runs a write that can block. Tokio moves the other tasks of this thread to another thread meanwhile.
///
/// Use it only for rare writes, because the allocator keeps many megabytes for each thread that has run tasks.
pub(crate) fn may_block<T>(write: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(write),
        // A runtime with one thread cannot move its tasks. Only tests and simulations use such a runtime.
        _ => write(),
    }
}
