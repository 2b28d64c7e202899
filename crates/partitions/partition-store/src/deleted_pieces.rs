//! Counts deletions of large values, so that [`crate::reclaim`] knows where a compaction is worthwhile.

use std::collections::BTreeMap;
use std::time::Instant;

use abide_types::PartitionId;

/// The pieces of large values that were deleted since their space was last reclaimed.
#[derive(Default)]
pub(crate) struct DeletedPieces {
    /// The number of deleted pieces by partition. For a partition without an entry, the number is unknown: it may have
    /// deleted pieces before the node started.
    pub(crate) counts: BTreeMap<PartitionId, u64>,
    pub(crate) searched_at: Option<Instant>,
    /// The number of searches by [`crate::PartitionStores::reclaim_deleted`] since the node started.
    pub(crate) searches: u64,
}
