//! Counts the copies of partitions that each node sends and receives, so that the planner keeps all nodes within their
//! limit.
//!
//! A new replica asks the leader for the state of the partition, so the leader counts as the sender. Start at
//! [`Copies::of`].

use std::collections::BTreeMap;

use abide_types::{NodeId, PartitionId};

use crate::cluster::Cluster;

/// The number of copies per node, including both those in progress and those that the current plan starts.
pub(crate) struct Copies<'a> {
    cluster: &'a Cluster,
    sent: BTreeMap<NodeId, usize>,
    received: BTreeMap<NodeId, usize>,
}

impl<'a> Copies<'a> {
    /// Counts the copies in progress: the replicas in [`crate::Placement::next`] that have not caught up and do not
    /// lead. Replicas on dead or drained nodes are left out, so that they do not hold up other moves.
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        let mut copies = Self { cluster, sent: BTreeMap::new(), received: BTreeMap::new() };
        for (partition, placement) in &cluster.table {
            let is_copying = |node: &&NodeId| {
                !cluster.health(**node).is_dead()
                    && cluster.keeps_replicas(**node)
                    && !cluster.is_settled(*partition, **node)
                    && cluster.leader_node(*partition) != Some(**node)
            };
            for node in placement.next.iter().filter(is_copying) {
                copies.start(*partition, *node);
            }
        }
        copies
    }

    /// Whether the leader of `partition` can send `count` more copies. A leader that sends nothing can start any
    /// number, because a move that needs more copies than the limit could otherwise never start.
    pub(crate) fn can_send(&self, partition: PartitionId, count: usize) -> bool {
        let sent = self.cluster.leader_node(partition).and_then(|node| self.sent.get(&node));
        count == 0 || sent.is_none_or(|sent| sent + count <= self.cluster.limits.copies)
    }

    pub(crate) fn can_receive(&self, node: NodeId) -> bool {
        self.received.get(&node).copied().unwrap_or_default() < self.cluster.limits.copies
    }

    pub(crate) fn start(&mut self, partition: PartitionId, to: NodeId) {
        *self.received.entry(to).or_default() += 1;
        if let Some(leader) = self.cluster.leader_node(partition) {
            *self.sent.entry(leader).or_default() += 1;
        }
    }
}
