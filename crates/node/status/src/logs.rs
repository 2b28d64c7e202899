//! The status of logs: the segment chain in the metadata, and the copies that log servers store.

use abide_log::{LogChain, StorageId};
use abide_metadata::{View, keys};
use abide_rpc::proto::cluster::{ChainSegment, LogCopy, LogEntry, LogReplica, LogStatus};
use abide_types::{NodeId, PartitionId, Role};

use super::node_order::NodeOrder;
use crate::peer_calls::NodeStatuses;

/// The logs of `partitions`, or of all partitions if none is named. Skips partitions that do not exist.
pub fn describe(view: &View, partitions: &[u32], statuses: &NodeStatuses) -> Vec<LogEntry> {
    let count = view.cluster.as_ref().map_or(0, |cluster| cluster.partitions);
    (0..count)
        .filter(|partition| partitions.is_empty() || partitions.contains(&u32::from(*partition)))
        .map(|partition| log(view, PartitionId(partition), statuses))
        .collect()
}

/// The partitions whose logs have `node` as a replica, and know it with another disk than `storage`.
pub(super) fn lost(view: &View, node: NodeId, storage: StorageId) -> Vec<u32> {
    let is_lost = |partition: &&PartitionId| {
        chain(view, **partition).is_some_and(|chain| {
            let is_replica = chain.last().is_some_and(|last| last.nodes().any(|replica| replica == node));
            is_replica && chain.known_storage(node).is_some_and(|known| known != storage)
        })
    };
    let lost = view.partition_table.partitions.keys().filter(is_lost);
    lost.map(|partition| partition.0.into()).collect()
}

fn chain(view: &View, partition: PartitionId) -> Option<LogChain> {
    LogChain::from_json(&view.raw(&keys::log(partition))?.value)
        .inspect_err(|error| tracing::error!(%partition, %error, "invalid log chain"))
        .ok()
}

fn log(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> LogEntry {
    let stored = view.raw(&keys::log(partition));
    let chain = chain(view, partition);
    let segments = chain.iter().flat_map(LogChain::segments);
    LogEntry {
        partition: partition.0.into(),
        version: stored.map_or(0, |stored| stored.version),
        segments: segments
            .map(|segment| ChainSegment {
                epoch: segment.epoch().0,
                base: segment.base().0,
                end: segment.end().map(|end| end.0),
                replicas: segment.nodes().map(|node| node.0).collect(),
                write_quorum: u32::try_from(segment.write_quorum()).unwrap_or(u32::MAX),
            })
            .collect(),
        replicas: replicas(view, partition, statuses),
    }
}

fn replicas(view: &View, partition: PartitionId, statuses: &NodeStatuses) -> Vec<LogReplica> {
    let copies = copies(partition, statuses);
    let mut servers: Vec<_> = view.nodes.with_role(Role::LogServer).collect();
    servers.sort_by_cached_key(|(_, entry)| NodeOrder::of(&entry.name));
    let replicas = servers.into_iter().filter_map(|(node, _)| {
        let (status, unreachable) = match statuses.get(&node)? {
            Ok(status) => {
                let of_partition = |log: &&LogStatus| log.partition == u32::from(partition.0);
                let log = status.logs.iter().find(of_partition);
                // A log server that never stored the log reports an empty one.
                let log = log.filter(|log| log.promised > 0 || !log.segments.is_empty());
                (log.cloned(), String::new())
            }
            Err(error) => (None, error.to_string()),
        };
        Some(LogReplica {
            node: node.0,
            status,
            unreachable,
            copy: copies.iter().find(|copy| copy.node == node.0).copied(),
        })
    });
    replicas.collect()
}

/// The copies of a log as its leader sees them. A former leader may not know yet that it was replaced.
fn copies(partition: PartitionId, statuses: &NodeStatuses) -> &[LogCopy] {
    let replicas = statuses.values().flatten().flat_map(|status| &status.replicas);
    let leaders =
        replicas.filter(|replica| replica.partition == u32::from(partition.0) && !replica.log_copies.is_empty());
    let latest = leaders.max_by_key(|leader| leader.epoch);
    latest.map_or(&[], |leader| &leader.log_copies)
}
