//! Writes to a partition store that can take long, because RocksDB delays writers when its disk does not keep up.
//!
//! The partition has to wait for such writes, but the other tasks of the node, such as heartbeats, must keep running.

use abide_partition_store::PartitionStore;
use abide_state_machine::StoreError;
use abide_supervisor::may_block;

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
