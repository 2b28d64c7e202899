//! The table of partition leaders.

use std::collections::BTreeMap;

use abide_types::{Epoch, NodeId, PartitionId};

/// The known leaders. A partition is absent while it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leaders(BTreeMap<PartitionId, Leader>);

/// The leader of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// The epoch of the leader. When the same node is elected again, the epoch changes, so that clients are notified.
    pub epoch: Epoch,
}

impl Leaders {
    /// The node that leads `partition`.
    pub fn node_of(&self, partition: PartitionId) -> Option<NodeId> {
        self.0.get(&partition).map(|leader| leader.node)
    }

    /// The partitions that each node leads, in order.
    pub fn by_node(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for (partition, leader) in &self.0 {
            nodes.entry(leader.node).or_default().push(*partition);
        }
        nodes
    }
}

impl FromIterator<(PartitionId, Leader)> for Leaders {
    fn from_iter<I: IntoIterator<Item = (PartitionId, Leader)>>(leaders: I) -> Self {
        Self(leaders.into_iter().collect())
    }
}
