//! The input of a recovery's plan: the metadata, and what the nodes and the repository report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_log::LogChain;
use abide_metadata::{NodeEntry, Nodes, PartitionEntry, Replication};
use abide_node_status::peer_calls::NodeStatuses;
use abide_rpc::proto::cluster::{FormerStore, LogStatus, NodeStatus, ReplicaStatus};
use abide_rpc::proto::recovery::SnapshotCopies;
use abide_types::{NodeId, PartitionId};

/// What is known of a cluster.
#[derive(Default)]
pub(crate) struct Facts {
    pub(super) nodes: Arc<Nodes>,
    pub(super) replication: Replication,
    pub(super) statuses: NodeStatuses,
    pub(super) processes: Processes,
    /// Whether the metadata is recovered first, after which all epochs are in a later range.
    pub(super) recovers_metadata: bool,
    /// Whether that recovery takes the votes of all log servers, because directories were put back from older copies.
    pub(super) revokes_votes: bool,
    pub(super) partitions: Vec<PartitionFacts>,
}

/// What has become of the nodes that do not serve.
#[derive(Debug, Default)]
pub(crate) struct Processes {
    /// The members whose processes run, but cannot tell yet what their disks have.
    pub(super) starting: BTreeSet<NodeId>,
    /// What has happened when each of the other members was asked.
    pub(super) errors: BTreeMap<NodeId, String>,
    /// The names of the nodes that wait to join, and that the metadata does not know.
    pub(super) unknown: Vec<String>,
}

/// What the metadata and the repository have of a partition.
pub(crate) struct PartitionFacts {
    pub(super) id: PartitionId,
    pub(super) entry: PartitionEntry,
    /// The version of the chain's document.
    pub(super) version: u64,
    pub(super) chain: LogChain,
    /// Whether `chain` is from a log server, because a recovery of the metadata has lost it.
    pub(super) is_chain_lost: bool,
    pub(super) snapshots: SnapshotCopies,
}

impl Facts {
    pub(super) fn status(&self, node: NodeId) -> Option<&NodeStatus> {
        self.statuses.get(&node)?.as_ref().ok()
    }

    /// The members that answer.
    pub(super) fn running(&self) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.nodes.members().filter(|(node, _)| self.status(*node).is_some())
    }

    /// The members that neither answer nor start.
    pub(super) fn missing(&self) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.nodes.members().filter(|(node, _)| self.status(*node).is_none() && !self.processes.starting.contains(node))
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.nodes.get(node).map_or_else(|| node.to_string(), |entry| entry.name.clone())
    }

    pub(super) fn log(&self, node: NodeId, partition: PartitionId) -> Option<&LogStatus> {
        self.status(node)?.logs.iter().find(|log| log.partition == u32::from(partition.0))
    }

    pub(super) fn replica(&self, node: NodeId, partition: PartitionId) -> Option<&ReplicaStatus> {
        self.status(node)?.replicas.iter().find(|replica| replica.partition == u32::from(partition.0))
    }

    pub(super) fn former_store(&self, node: NodeId, partition: PartitionId) -> Option<&FormerStore> {
        self.status(node)?.former_stores.iter().find(|store| store.partition == u32::from(partition.0))
    }

    /// A store that its node neither shares nor replaces with a new replica, until a leader or an operator decides.
    pub(super) fn undecided_store(&self, node: NodeId, partition: PartitionId) -> Option<&FormerStore> {
        self.former_store(node, partition).filter(|store| !store.is_proven)
    }
}

/// Whether the cluster would refuse an empty node with the name of this member.
pub(super) fn is_name_taken(member: &NodeEntry) -> bool {
    member.directory != 0 && !member.is_replaced
}
