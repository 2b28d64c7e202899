//! Changes the replicas of a partition step by step, so that there are always enough.
//!
//! New replicas are added first ([`Placement::next`] contains those that will remain). The others
//! are removed when the new ones have caught up. Start at [`Steps::toward`].

use std::collections::BTreeSet;

use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Health, Placement};

/// Maximum number of partitions that change their replicas at the same time. Each change copies a
/// store.
const EXCHANGES_MAX: usize = 8;

/// The replicas of one partition after the next change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) next: Vec<NodeId>,
}

/// The steps of one plan.
pub(crate) struct Steps<'a> {
    cluster: &'a Cluster,
    /// The number of changes that may still start.
    room: usize,
}

impl<'a> Steps<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            room: EXCHANGES_MAX.saturating_sub(exchanges(cluster)),
        }
    }

    /// The next step of `partition` toward `goal`.
    pub(crate) fn toward(&mut self, partition: PartitionId, goal: Vec<NodeId>) -> Step {
        let current = self.cluster.table.get(&partition);
        let Some(current) = current.filter(|current| !current.replicas.is_empty()) else {
            return Step {
                replicas: goal,
                next: Vec::new(),
            };
        };
        // Do not wait for lost replicas, which may never return, unless there are no others.
        let there: BTreeSet<NodeId> = (current.replicas.iter().copied())
            .filter(|node| !self.is_lost(*node))
            .collect();
        let there = if there.is_empty() {
            current.replicas.iter().copied().collect()
        } else {
            there
        };
        let stays = |node: &NodeId| goal.contains(node);
        if there.iter().all(stays) || self.has_settled(partition, current, &goal) {
            return Step {
                replicas: goal,
                next: Vec::new(),
            };
        }
        if current.next.is_empty() {
            if self.room == 0 {
                return Step {
                    replicas: current.replicas.clone(),
                    next: Vec::new(),
                };
            }
            self.room -= 1;
        }
        let both: BTreeSet<NodeId> = there.into_iter().chain(goal.iter().copied()).collect();
        Step {
            replicas: both.into_iter().collect(),
            next: goal,
        }
    }

    /// Whether all live replicas in `goal` have caught up and can form a write quorum without the
    /// others.
    fn has_settled(&self, partition: PartitionId, current: &Placement, goal: &[NodeId]) -> bool {
        let settled = |node: &NodeId| self.cluster.is_settled(partition, *node);
        let ready = goal.iter().filter(|node| settled(node)).count();
        let waits = goal
            .iter()
            .any(|node| !settled(node) && self.is_awaited(current, *node));
        !waits && self.cluster.quorum_of(goal.len()) <= ready
    }

    /// Whether a replica that has not caught up is expected to: it is alive or has not been added
    /// yet.
    fn is_awaited(&self, current: &Placement, node: NodeId) -> bool {
        let member = self.cluster.nodes.get(&node);
        !current.replicas.contains(&node) || member.is_some_and(|member| !member.health.is_dead())
    }

    fn is_lost(&self, node: NodeId) -> bool {
        let member = self.cluster.nodes.get(&node);
        member.is_none_or(|member| member.health == Health::Lost)
    }
}

/// The number of partitions whose replicas are being changed.
pub(crate) fn exchanges(cluster: &Cluster) -> usize {
    let under_way = |placement: &&Placement| !placement.next.is_empty();
    cluster.table.values().filter(under_way).count()
}
