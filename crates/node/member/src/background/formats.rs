//! Lets the stores of this node write a format once the cluster has enabled its feature.
//!
//! Earlier programs cannot read these formats, so a node that wrote one too early could not be rolled back.

use abide_log_server::LogServer;
use abide_metadata::View;
use abide_partition_store::PartitionStores;
use abide_types::Feature;

pub(crate) fn allow_in_log(view: &View, server: &LogServer) {
    if !view.has(Feature::SaltedWal) {
        return;
    }
    server.salt_wal();
    if view.has(Feature::SealedWalFiles) {
        server.seal_wal();
    }
}

pub(crate) fn allow_in_partitions(view: &View, stores: &PartitionStores) {
    if view.has(Feature::SplitFilters) {
        stores.allow_split_filters();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
