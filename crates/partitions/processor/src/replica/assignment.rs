//! What the partition table says about one partition, and how a replica changes it.
//!
//! An epoch can be used for one takeover only. A replica that fails to take over or to lead requests the next epoch,
//! for itself or for another replica.

use abide_metadata::{Document as _, Metadata, PartitionEntry, PartitionTable, Txn, keys};
use abide_types::{Epoch, NodeId, NodeIncarnation, PartitionId};

use crate::node::context::Context;

/// What the partition table says about one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) epoch: Epoch,
    pub(super) leader: Option<NodeIncarnation>,
    /// The voters. A node that runs the partition and is not among them is a learner.
    pub(super) replicas: Vec<NodeId>,
    pub(super) write_quorum: usize,
}

impl Assignment {
    /// The assignment of a partition, as this node knows it now.
    pub(super) fn of(context: &Context, partition: PartitionId) -> Option<Self> {
        let view = context.view();
        let entry = view.partition_table.partitions.get(&partition)?;
        let cluster = view.cluster.as_ref()?;
        Some(Self {
            epoch: entry.epoch,
            leader: entry.leader,
            replicas: entry.replicas.clone(),
            write_quorum: entry.quorum(cluster.replication),
        })
    }

    /// The replicas other than `own`, the leader first.
    pub(super) fn others(&self, own: NodeId) -> Vec<NodeId> {
        let leader = self.leader.map(|leader| leader.node);
        let mut others: Vec<_> = self.replicas.iter().copied().filter(|node| *node != own).collect();
        others.sort_by_key(|node| Some(*node) != leader);
        others
    }
}

/// Makes another reachable replica the leader, if the partition table names this node as leader. The successor is the
/// next one in the order of the replicas. If several have lost their stores, leadership thus moves on until it reaches
/// an intact one.
pub(super) async fn hand_over_leadership(context: &Context, metadata: &Metadata, partition: PartitionId) {
    let own = context.node;
    let Some(assignment) = Assignment::of(context, partition) else {
        return;
    };
    if assignment.leader != Some(own) {
        return;
    }
    let view = context.view();
    let peers = context.fabric.peers().borrow().clone();
    let replicas = &assignment.replicas;
    let position = replicas.iter().position(|node| *node == own.node);
    let start = position.map_or(0, |position| position + 1);
    let successor = replicas
        .iter()
        .cycle()
        .skip(start)
        .take(replicas.len())
        .filter(|node| **node != own.node)
        .filter(|node| peers.get(node).is_some_and(|peer| peer.connected))
        .find_map(|node| {
            let entry = view.nodes.nodes.get(node)?;
            Some(NodeIncarnation { node: *node, generation: entry.generation })
        });
    if let Some(successor) = successor {
        tracing::info!(%partition, to = %successor, "handing leadership over");
        let change = |entry: &mut PartitionEntry| entry.leader = Some(successor);
        request_epoch(context, metadata, partition, assignment.epoch, change).await;
    }
}

/// Requests the epoch after `used` from the metadata plane, if this node still leads in `used`. `change` can name
/// another leader. A failure is not reported: the caller repeats the request until the partition table changes.
pub(super) async fn request_epoch(
    context: &Context,
    metadata: &Metadata,
    partition: PartitionId,
    used: Epoch,
    change: impl FnOnce(&mut PartitionEntry),
) {
    let Ok(Some(stored)) = metadata.read(keys::PARTITION_TABLE).await else {
        return;
    };
    let Ok(mut table) = PartitionTable::from_versioned(&stored) else {
        return;
    };
    let Some(entry) = table.partitions.get_mut(&partition) else {
        return;
    };
    if entry.epoch != used || entry.leader != Some(context.node) {
        return;
    }
    entry.epoch = entry.epoch.next();
    change(entry);
    let txn = Txn::new().replace(&table);
    if let Err(error) = metadata.commit(txn).await {
        tracing::debug!(%partition, %error, "no new epoch was granted");
    }
}
