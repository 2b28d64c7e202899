//! What the task of a partition owns.

use std::sync::Arc;

use abide_metadata::Metadata;
use abide_partition_store::PartitionStore;
use abide_types::PartitionId;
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
        Self { context, metadata, partition: store.partition(), store, incoming, stop }
    }
}
