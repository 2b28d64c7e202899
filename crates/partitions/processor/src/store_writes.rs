//! Writes to a partition store that can take long, because RocksDB delays writers when its disk does not keep up.
//!
//! The partition waits for them. Other tasks of the node, such as heartbeats, must not.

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

/// Runs a write that can block. The other tasks of this thread move to another one.
///
/// Only for rare writes: each thread that has run tasks keeps many megabytes of the allocator.
pub(crate) fn may_block<T>(write: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(write),
        // A single thread has no other to move them to. Only tests and simulations run like this.
        _ => write(),
    }
}
