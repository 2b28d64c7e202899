//! What nodes report about their replicas, and the room for moves that follows from it. Start at [`Space`].

use std::collections::{BTreeMap, BTreeSet};

use abide_probe::flaw::{self, Flaw};
use abide_types::{NodeId, PartitionId};

/// The state of the replicas of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Replicas that have not caught up.
    pub behind: BTreeSet<PartitionId>,
    /// Replicas that have all records.
    pub caught_up: BTreeSet<PartitionId>,
    /// The other replicas that have a complete copy; see [`crate::Cluster::complete`].
    pub complete: BTreeSet<PartitionId>,
    /// The bytes of each replica's store.
    pub sizes: BTreeMap<PartitionId, u64>,
    /// The bytes that the node can receive before its disk is nearly full.
    pub room: Option<u64>,
}

impl ReplicaReport {
    /// Whether both differ only in their bytes. Those change all the time, so they wait for the next regular report.
    pub fn has_states_of(&self, other: &Self) -> bool {
        self.behind == other.behind && self.caught_up == other.caught_up && self.complete == other.complete
    }
}

/// What the nodes have reported about their disks, in bytes.
///
/// A move is charged the whole size of its partition until its node votes with a complete copy. Space that a move will
/// free counts only when it is reported as free.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Space {
    room: BTreeMap<NodeId, u64>,
    /// The largest store of each partition, and the nodes whose room no longer includes it.
    partitions: BTreeMap<PartitionId, (u64, Vec<NodeId>)>,
}

impl Space {
    /// Adds the report of a node. A node that does not know its room can receive any replica.
    pub(crate) fn add(&mut self, node: NodeId, report: &ReplicaReport, votes: impl Fn(PartitionId) -> bool) {
        self.room.insert(node, report.room.filter(|_| !flaw::is_planted(Flaw::MovesIgnoreRoom)).unwrap_or(u64::MAX));
        for (partition, bytes) in &report.sizes {
            let (size, complete) = self.partitions.entry(*partition).or_default();
            *size = (*size).max(*bytes);
            if votes(*partition) && !report.behind.contains(partition) {
                complete.push(node);
            }
        }
    }

    /// What `node` can receive before its disk is nearly full; `None` if it has not reported.
    pub(crate) fn room(&self, node: NodeId) -> Option<u64> {
        self.room.get(&node).copied()
    }

    /// The room of each node that has stated one.
    pub fn rooms(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.room.iter().map(|(node, room)| (*node, *room)).filter(|(_, room)| *room < u64::MAX)
    }

    /// The size of the largest store of `partition`.
    pub fn size(&self, partition: PartitionId) -> u64 {
        self.partitions.get(&partition).map_or(0, |(size, _)| *size)
    }

    /// What `node` has to receive for a replica of `partition`.
    pub(crate) fn needed(&self, partition: PartitionId, node: NodeId) -> u64 {
        self.partitions.get(&partition).filter(|(_, complete)| !complete.contains(&node)).map_or(0, |(size, _)| *size)
    }
}
