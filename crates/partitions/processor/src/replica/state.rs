//! What the task of a partition owns.

use std::sync::Arc;

use abide_metadata::Metadata;
use abide_partition_store::PartitionStore;
use abide_types::{Generation, PartitionId};
use tokio_util::sync::CancellationToken;

use crate::event::Incoming;
use crate::node::context::Context;

/// One partition on this node.
pub(crate) struct Replica {
    pub(super) context: Arc<Context>,
    /// The client of the metadata plane, used only to request epochs. All other reads use [`Context::views`].
    pub(super) metadata: Metadata,
    pub(super) partition: PartitionId,
    pub(super) store: PartitionStore,
    pub(super) incoming: Incoming,
    pub(super) stop: CancellationToken,
    /// Whether the replica may be applying records that an earlier run of the node had applied but not flushed.
    is_replaying: bool,
}

impl Replica {
    /// Creates a replica that runs until `stop` is cancelled.
    pub(crate) fn new(
        context: Arc<Context>,
        metadata: Metadata,
        store: PartitionStore,
        incoming: Incoming,
        stop: CancellationToken,
    ) -> Self {
        let is_replaying = context.node.generation > Generation(1);
        Self { context, metadata, partition: store.partition(), store, incoming, stop, is_replaying }
    }

    /// Notes that the replica has reached the end of the log. The first time after a restart, this requests a flush. A
    /// node that always crashes before its first regular flush would otherwise replay more records at each start.
    pub(super) fn on_caught_up(&mut self) {
        if std::mem::take(&mut self.is_replaying) {
            self.store.request_flush();
        }
    }
}
