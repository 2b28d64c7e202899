//! A copy of the cluster's metadata and health, on which operators' requests are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use abide_controller::Health;
use abide_log::LogChain;
use abide_metadata::{
    ClusterDocument, NodeEntry, NodeState as MembershipState, Nodes, PartitionRules,
    PartitionTable, View, keys,
};
use abide_node_status::state::{Member, NodeState};
use abide_types::{NodeId, PartitionId, Role};

use super::error::OperationError;

/// The input of all checks.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterSnapshot {
    pub(crate) document: Arc<ClusterDocument>,
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) table: Arc<PartitionTable>,
    pub(crate) rules: Arc<PartitionRules>,
    pub(crate) chains: BTreeMap<PartitionId, LogChain>,
    pub(crate) health: BTreeMap<NodeId, Health>,
    /// The voting metadata servers.
    pub(crate) voters: BTreeSet<NodeId>,
}

impl ClusterSnapshot {
    /// Copies this node's current view.
    pub(crate) async fn take(state: &NodeState, member: &Member) -> Self {
        let voters = voters(state, member).await;
        Self::of(
            &member.metadata.view(),
            member.controller.health().borrow().as_ref().clone(),
            voters,
        )
    }

    fn of(view: &View, health: BTreeMap<NodeId, Health>, voters: BTreeSet<NodeId>) -> Self {
        let partitions = view.partition_table.partitions.keys();
        let chain = |partition: &PartitionId| {
            let stored = view.raw(&keys::log(*partition))?;
            // An invalid chain is logged by the status of logs.
            let chain = LogChain::from_json(&stored.value).ok()?;
            Some((*partition, chain))
        };
        Self {
            document: view.cluster.clone().unwrap_or_default(),
            nodes: Arc::clone(&view.nodes),
            table: Arc::clone(&view.partition_table),
            rules: Arc::clone(&view.partition_rules),
            chains: partitions.filter_map(chain).collect(),
            health,
            voters,
        }
    }

    /// Finds a node by id (`N1`, `1`) or by name.
    pub(crate) fn node(&self, text: &str) -> Result<(NodeId, &NodeEntry), OperationError> {
        let mut all = self.nodes.nodes.iter();
        if let Some((named, entry)) = self.nodes.by_name(text) {
            // Tables and advice print ids in this form.
            return match self
                .nodes
                .members()
                .find(|(node, _)| *node != named && node.to_string() == text)
            {
                Some((node, _)) => Err(OperationError::AmbiguousNode { node, named }),
                None => Ok((named, entry)),
            };
        }
        // A repeated removal of the name `n2` must not remove the node with that id.
        if let Some((&node, _)) = all.rfind(|(_, entry)| entry.name == text) {
            return Err(OperationError::Removed { node });
        }
        let digits = text.strip_prefix(['N', 'n']).unwrap_or(text);
        let node = digits
            .parse()
            .map(NodeId)
            .map_err(|_| OperationError::UnknownNode(text.to_owned()))?;
        match self.nodes.nodes.get(&node) {
            Some(entry) if entry.state == MembershipState::Removed => {
                Err(OperationError::Removed { node })
            }
            Some(entry) => Ok((node, entry)),
            None => Err(OperationError::UnknownNode(text.to_owned())),
        }
    }

    /// Checks the partition numbers of a request. An empty list means all partitions.
    pub(crate) fn partitions(&self, numbers: &[u32]) -> Result<Vec<PartitionId>, OperationError> {
        let count = self.document.partitions;
        if numbers.is_empty() {
            return Ok((0..count).map(PartitionId).collect());
        }
        numbers
            .iter()
            .map(|partition| self.partition(*partition))
            .collect()
    }

    /// Checks the partition number of a request.
    pub(crate) fn partition(&self, number: u32) -> Result<PartitionId, OperationError> {
        let partitions = self.document.partitions;
        let known = u16::try_from(number)
            .ok()
            .filter(|partition| *partition < partitions);
        known
            .map(PartitionId)
            .ok_or(OperationError::UnknownPartition {
                partition: number,
                partitions,
            })
    }

    /// Whether the node can be reached.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        let health = self.health.get(&node).copied();
        health.is_some_and(|health| !health.is_dead())
    }

    /// Active nodes that can hold replicas, including dead ones.
    pub(crate) fn replica_nodes(&self) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.nodes
            .members()
            .filter(|(_, entry)| can_hold_replicas(entry) && entry.state == MembershipState::Active)
    }
}

/// The name of a state in listings.
pub(crate) const fn state_name(state: MembershipState) -> &'static str {
    match state {
        MembershipState::Active => "active",
        MembershipState::Draining => "draining",
        MembershipState::Removed => "removed",
    }
}

/// Whether the node has the roles that a replica requires.
pub(crate) fn can_hold_replicas(entry: &NodeEntry) -> bool {
    [Role::Worker, Role::LogServer]
        .iter()
        .all(|role| entry.roles.contains(role))
}

/// The voters that the local metadata server knows. Without one, the voters that the server with the latest term names.
async fn voters(state: &NodeState, member: &Member) -> BTreeSet<NodeId> {
    if let Some(server) = state.server.get() {
        return server.status().voters.into_iter().collect();
    }
    // Boxed, because the futures of the metadata client nest too deeply for the compiler.
    let servers: Pin<Box<dyn Future<Output = _> + Send + '_>> = Box::pin(member.metadata.servers());
    let latest = servers
        .await
        .into_iter()
        .filter_map(|(_, status)| status.ok())
        .max_by_key(|status| status.term);
    latest
        .map(|status| status.voters.into_iter().collect())
        .unwrap_or_default()
}
