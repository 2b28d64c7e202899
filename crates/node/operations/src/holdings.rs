//! What a node holds for the cluster: leaders, replicas, logs and its metadata vote.

use std::collections::BTreeSet;

use abide_metadata::NodeState;
use abide_rpc::proto::operations::Holdings;
use abide_types::{NodeId, PartitionId};

use super::cluster_snapshot::{ClusterSnapshot, state_name};
use super::drain_obstacles;
use super::error::OperationError;
use super::wording::counted;

/// The reply to an operator. For a draining node it also names what the drain waits for.
pub(crate) fn describe(cluster: &ClusterSnapshot, node: &str) -> Result<Holdings, OperationError> {
    let (node, entry) = cluster.node(node)?;
    let held = Held::of(cluster, node);
    let waits = match entry.state {
        NodeState::Draining => {
            let partitions: BTreeSet<_> = held.replicas.union(&held.logs).copied().collect();
            drain_obstacles::find(cluster, &cluster.statuses, node, &partitions)
        }
        NodeState::Active | NodeState::Removed => Vec::new(),
    };
    let numbers = |partitions: BTreeSet<PartitionId>| {
        let numbers = partitions.into_iter().map(|partition| partition.0.into());
        numbers.collect()
    };
    Ok(Holdings {
        node: node.0,
        name: entry.name.clone(),
        state: state_name(entry.state).to_owned(),
        leads: numbers(held.leads),
        replicas: numbers(held.replicas),
        logs: numbers(held.logs),
        votes: held.votes,
        frozen: numbers(held.frozen),
        waits,
    })
}

/// What a node holds, as sets of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Held {
    pub(super) leads: BTreeSet<PartitionId>,
    pub(super) replicas: BTreeSet<PartitionId>,
    /// Logs with at least one segment on the node.
    pub(super) logs: BTreeSet<PartitionId>,
    /// Replicas that stay on the node because their placement is frozen.
    pub(super) frozen: BTreeSet<PartitionId>,
    pub(super) votes: bool,
}

impl Held {
    pub(crate) fn of(cluster: &ClusterSnapshot, node: NodeId) -> Self {
        let mut held = Self { votes: cluster.voters().contains(&node), ..Self::default() };
        for (partition, entry) in &cluster.table.partitions {
            if entry.leader.is_some_and(|leader| leader.node == node) {
                held.leads.insert(*partition);
            }
            if entry.replicas.contains(&node) || entry.next.contains(&node) {
                held.replicas.insert(*partition);
                let rule = cluster.rules.partitions.get(partition);
                if rule.is_some_and(|rule| rule.placement_frozen.is_some()) {
                    held.frozen.insert(*partition);
                }
            }
        }
        for (partition, chain) in cluster.chains.iter() {
            let mut nodes = chain.segments().iter().flat_map(|segment| segment.nodes());
            if nodes.any(|at| at == node) {
                held.logs.insert(*partition);
            }
        }
        held
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.votes && self.leads.is_empty() && self.replicas.is_empty() && self.logs.is_empty()
    }
}

impl std::fmt::Display for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = [(self.leads.len(), "leader"), (self.replicas.len(), "replica"), (self.logs.len(), "log")];
        let mut parts: Vec<String> =
            counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, thing)| counted(count, thing)).collect();
        if self.votes {
            parts.push("a metadata vote".to_owned());
        }
        f.write_str(&parts.join(", "))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
