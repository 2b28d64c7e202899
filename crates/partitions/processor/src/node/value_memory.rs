//! Limits the memory of the large results that are leaving a node.
//!
//! A result is stored once, but each client and each partition that waits for it gets a copy. A copy therefore reserves
//! its memory before it is read, and keeps the reservation until its last byte is dropped. Start at [`ValueMemory`].

use std::sync::Arc;

use abide_partition_client::api::HeldMemory;
use tokio::sync::Semaphore;

use crate::limits::ProcessorOptions;

/// Results up to this size need no reservation. The limits on connections and on the windows of outboxes already bound
/// their memory.
pub(crate) const FREE_BYTES: usize = 64 << 10;

/// The unit of reservations.
const PAGE_BYTES: usize = 4 << 10;

/// The memory for large results. It has two pools, so that a client that reads slowly cannot delay a handler that waits
/// for a result.
pub(crate) struct ValueMemory {
    /// For the clients of this node's ingress.
    pub(crate) for_clients: Pool,
    /// For other nodes and other partitions.
    pub(crate) for_peers: Pool,
}

impl ValueMemory {
    pub(crate) fn new(options: &ProcessorOptions) -> Self {
        Self {
            for_clients: Pool::new(options.client_results_bytes_max),
            for_peers: Pool::new(options.peer_results_bytes_max),
        }
    }
}

/// An amount of memory from which reservations are granted in the order of the requests. A value that is larger than
/// the whole pool reserves all of it.
#[derive(Clone)]
pub(crate) struct Pool {
    pages: Arc<Semaphore>,
    pages_max: u32,
}

impl Pool {
    fn new(bytes: usize) -> Self {
        let pages_max = u32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX);
        Self { pages: Arc::new(Semaphore::new(pages_max as usize)), pages_max }
    }

    /// Waits for the memory of a value.
    pub(crate) async fn reserve(self, bytes: usize) -> HeldMemory {
        let pages = self.pages_for(bytes);
        // The semaphore is never closed.
        HeldMemory::new(self.pages.acquire_many_owned(pages).await.ok())
    }

    /// Reserves the memory of a value without waiting. Returns `None` if not enough is free.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<HeldMemory> {
        let pages = Arc::clone(&self.pages).try_acquire_many_owned(self.pages_for(bytes));
        pages.ok().map(HeldMemory::new)
    }

    fn pages_for(&self, bytes: usize) -> u32 {
        match bytes {
            ..=FREE_BYTES => 0,
            _ => u32::try_from(bytes.div_ceil(PAGE_BYTES)).unwrap_or(u32::MAX).min(self.pages_max),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn memory_is_free_again_when_the_last_part_of_its_value_is_dropped() {
        let pool = Pool::new(1 << 20);
        let reservation = pool.try_reserve(30 << 20).unwrap();
        let part = reservation.attach_to(Bytes::from(vec![1; 100])).slice(90..);
        assert!(pool.try_reserve(FREE_BYTES + 1).is_none());
        assert!(pool.try_reserve(FREE_BYTES).is_some());
        drop(part);
        assert!(pool.try_reserve(1 << 20).is_some());
    }
}
