//! A copy of the cluster's metadata and health, on which operators' requests are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_controller::Health;
use abide_metadata::{
    ClusterDocument, NodeEntry, NodeState as MembershipState, Nodes, PartitionRules, PartitionTable, View,
};
use abide_node_status::outline::outline;
use abide_node_status::peer_calls::{NodeStatuses, describe_members};
use abide_node_status::state::{Member, NodeState};
use abide_node_status::survival::{self, Chains, Forecast, ForecastInput, Layout};
use abide_rpc::proto::cluster::ClusterStatus;
use abide_types::{NodeId, PartitionId, Role};

use super::error::OperationError;

/// The input of all checks.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterSnapshot {
    pub(crate) document: Arc<ClusterDocument>,
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) table: Arc<PartitionTable>,
    pub(crate) rules: Arc<PartitionRules>,
    pub(crate) chains: Arc<Chains>,
    pub(crate) health: BTreeMap<NodeId, Health>,
    /// What the nodes have answered a moment ago. A node that has just failed is still healthy, but has no answer here.
    pub(crate) statuses: Arc<NodeStatuses>,
    /// The maximum number of metadata voters, as this node is configured.
    pub(crate) voters_max: usize,
}

impl ClusterSnapshot {
    /// Asks all nodes for their status, and copies this node's view.
    pub(crate) async fn take(state: &NodeState, member: &Member) -> Self {
        let statuses = Arc::new(describe_members(member, false).await);
        Self { statuses, ..Self::without_statuses(state, member) }
    }

    /// Copies this node's view, for requests that do not depend on what the cluster survives.
    pub(crate) fn without_statuses(state: &NodeState, member: &Member) -> Self {
        let observed = Self {
            health: member.controller.health().borrow().as_ref().clone(),
            voters_max: state.config.metadata_server.max_voters.into(),
            ..Self::default()
        };
        observed.with_view(&member.metadata.view())
    }

    /// The same observations with the documents of `view`.
    pub(crate) fn with_view(&self, view: &View) -> Self {
        Self {
            document: view.cluster.clone().unwrap_or_default(),
            nodes: Arc::clone(&view.nodes),
            table: Arc::clone(&view.partition_table),
            rules: Arc::clone(&view.partition_rules),
            chains: Arc::new(survival::chains(view)),
            ..self.clone()
        }
    }

    /// The input of the function that says what the cluster survives now.
    pub(crate) fn layout(&self) -> Layout {
        Layout::of(&self.status(), &self.chains)
    }

    /// Where the cluster ends up with these documents, according to [`Forecast::of`] or [`Forecast::of_voters`].
    pub(crate) fn forecast(&self, predict: fn(ForecastInput<'_>) -> Forecast) -> Forecast {
        predict(ForecastInput {
            status: &self.status(),
            chains: &self.chains,
            nodes: &self.nodes,
            rules: &self.rules,
            health: &self.health,
            voters_max: self.voters_max,
        })
    }

    fn status(&self) -> ClusterStatus {
        let statuses = NodeStatuses::clone(&self.statuses);
        outline(&self.document, &self.nodes, &self.table, &self.health, statuses)
    }

    /// The metadata servers that vote. During a change of the voters, these are the old and the new ones.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        let sets = survival::voter_sets(self.statuses.values().flatten());
        sets.into_iter().flat_map(|set| set.nodes).collect()
    }

    /// Finds a node by id (`N1`, `1`) or by name.
    pub(crate) fn node(&self, text: &str) -> Result<(NodeId, &NodeEntry), OperationError> {
        let mut all = self.nodes.nodes.iter();
        if let Some((named, entry)) = self.nodes.by_name(text) {
            // Tables and advice print ids in this form.
            return match self.nodes.members().find(|(node, _)| *node != named && node.to_string() == text) {
                Some((node, _)) => Err(OperationError::AmbiguousNode { node, named }),
                None => Ok((named, entry)),
            };
        }
        // A repeated removal of the name `n2` must not remove the node with that id.
        if let Some((&node, _)) = all.rfind(|(_, entry)| entry.name == text) {
            return Err(OperationError::Removed { node });
        }
        let digits = text.strip_prefix(['N', 'n']).unwrap_or(text);
        let node = digits.parse().map(NodeId).map_err(|_| OperationError::UnknownNode(text.to_owned()))?;
        match self.nodes.nodes.get(&node) {
            Some(entry) if entry.state == MembershipState::Removed => Err(OperationError::Removed { node }),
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
        numbers.iter().map(|partition| self.partition(*partition)).collect()
    }

    /// Checks the partition number of a request.
    pub(crate) fn partition(&self, number: u32) -> Result<PartitionId, OperationError> {
        let partitions = self.document.partitions;
        let known = u16::try_from(number).ok().filter(|partition| *partition < partitions);
        known.map(PartitionId).ok_or(OperationError::UnknownPartition { partition: number, partitions })
    }

    /// Whether the node can be reached.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        let health = self.health.get(&node).copied();
        health.is_some_and(|health| !health.is_dead())
    }

    /// Active nodes that can hold replicas, including dead ones.
    pub(crate) fn replica_nodes(&self) -> impl Iterator<Item = (NodeId, &NodeEntry)> {
        self.nodes.members().filter(|(_, entry)| can_hold_replicas(entry) && entry.state == MembershipState::Active)
    }
}

/// The name of a state in listings.
pub(crate) const fn state_name(state: MembershipState) -> &'static str {
    abide_node_status::outline::membership_of(state).name()
}

/// Whether the node has the roles that a replica requires.
pub(crate) fn can_hold_replicas(entry: &NodeEntry) -> bool {
    [Role::Worker, Role::LogServer].iter().all(|role| entry.roles.contains(role))
}
