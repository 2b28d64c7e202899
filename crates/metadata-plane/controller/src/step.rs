//! Changes the replicas of a partition step by step, so that there are always enough.
//!
//! New replicas are added first ([`Placement::next`] contains those that will remain). The others
//! are removed when the new ones have caught up. Start at [`Steps::toward`].

use std::collections::BTreeSet;

use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Health, Placement};
use crate::copies::Copies;

/// The replicas of one partition after the next change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) next: Vec<NodeId>,
}

/// The steps of one plan.
pub(crate) struct Steps<'a> {
    cluster: &'a Cluster,
    copies: Copies<'a>,
}

impl<'a> Steps<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            copies: Copies::of(cluster),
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
            .filter(|node| self.cluster.health(*node) != Health::Lost)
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
        if !self.try_start(partition, current, &goal) {
            return Step {
                replicas: current.replicas.clone(),
                next: current.next.clone(),
            };
        }
        let both: BTreeSet<NodeId> = there.into_iter().chain(goal.iter().copied()).collect();
        Step {
            replicas: both.into_iter().collect(),
            next: goal,
        }
    }

    /// Counts the copies that a change needs, unless a node has too many already.
    fn try_start(&mut self, partition: PartitionId, current: &Placement, goal: &[NodeId]) -> bool {
        let new = || goal.iter().filter(|node| !current.replicas.contains(node));
        let has_room = self.copies.can_send(partition, new().count())
            && new().all(|node| self.copies.can_receive(*node));
        if has_room {
            new().for_each(|node| self.copies.start(partition, *node));
        }
        has_room
    }

    /// Whether the replicas in `goal` can do without the others. A dead one cannot replace one that lives: it may
    /// never have received its copy.
    fn has_settled(&self, partition: PartitionId, current: &Placement, goal: &[NodeId]) -> bool {
        let cluster = self.cluster;
        let is_dead = |node: &NodeId| cluster.health(*node).is_dead();
        let mut departing = current.replicas.iter().filter(|node| !goal.contains(node));
        let loses_only_dead = departing.all(is_dead);
        // After the loss of a zone, the others can take the log over, but are too few for the quorum of the change. They
        // cannot report that they have caught up until it ends.
        let dead = current.replicas.iter().filter(|node| is_dead(node)).count();
        let is_blocked = dead.max(current.replicas.len() - dead) < current.write_quorum;
        let settled = |node: &NodeId| match loses_only_dead && is_blocked {
            true => current.replicas.contains(node) && !is_dead(node),
            false => cluster.is_settled(partition, *node),
        };
        let is_excused =
            |node: &NodeId| loses_only_dead && is_dead(node) && current.replicas.contains(node);
        let ready = goal.iter().filter(|node| settled(node)).count();
        goal.iter().all(|node| settled(node) || is_excused(node))
            && cluster.quorum_of(goal.len()) <= ready
    }
}
