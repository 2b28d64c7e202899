//! What snapshots, trimming and backups borrow from the leader.

use std::sync::Arc;

use abide_partition_store::PartitionStore;
use abide_types::{Epoch, PartitionId};

use crate::context::Context;
use crate::leader::proposals::Proposals;

/// The rows of a partition, and the way into its log.
pub(crate) struct Storage<'a, 'term> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    pub(crate) store: &'a mut PartitionStore,
    pub(crate) proposals: &'a mut Proposals<'term>,
}
