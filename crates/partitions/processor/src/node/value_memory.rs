//! The pools for the large results that are leaving a node.
//!
//! A result is stored once, but each client and each partition that waits for it gets a copy. A copy therefore reserves
//! its memory before it is read, and keeps the reservation until its last byte is dropped.

use abide_memory::MemoryPool;

use crate::limits::ProcessorOptions;

/// Results up to this size need no reservation. The limits on connections and on the windows of outboxes already bound
/// their memory.
pub(crate) const FREE_BYTES: usize = 64 << 10;

/// The memory for large results. It has two pools, so that a client that reads slowly cannot delay a handler that waits
/// for a result.
pub(crate) struct ValueMemory {
    /// For the clients of this node's ingress.
    pub(crate) for_clients: MemoryPool,
    /// For other nodes and other partitions.
    pub(crate) for_peers: MemoryPool,
}

impl ValueMemory {
    pub(crate) fn new(options: &ProcessorOptions) -> Self {
        Self {
            for_clients: MemoryPool::new("results for clients", options.client_results_bytes_max),
            for_peers: MemoryPool::new("results for peers", options.peer_results_bytes_max),
        }
    }
}
