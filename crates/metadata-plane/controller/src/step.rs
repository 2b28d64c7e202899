//! Changes the replicas of a partition step by step, so that a move does not lower what the partition survives.
//!
//! [`Placement::next`] names the replicas after the move. New ones are [`learners`] until they have caught up. In a few
//! situations they vote at once, beside the old ones ([`joint`]). Start at [`Steps::toward`].

mod joint;
mod learners;

use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Health, Placement};
use crate::copies::Copies;

/// The replicas of one partition after the next change. The fields are those of [`Placement`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) next: Vec<NodeId>,
    pub(crate) write_quorum: usize,
}

/// The steps of one plan.
pub(crate) struct Steps<'a> {
    cluster: &'a Cluster,
    copies: Copies<'a>,
}

impl<'a> Steps<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        Self { cluster, copies: Copies::of(cluster) }
    }

    /// The next step of `partition` toward `goal`.
    pub(crate) fn toward(&mut self, partition: PartitionId, goal: Vec<NodeId>) -> Step {
        let current = self.cluster.table.get(&partition);
        match current.filter(|current| !current.replicas.is_empty()) {
            None => self.last_step(goal),
            Some(current) if self.cluster.has_learners && !self.needs_votes(current) => {
                self.with_learners(partition, current, goal)
            }
            Some(current) => self.joint(partition, current, goal),
        }
    }

    /// Whether the partition has stopped, and can continue only with the votes of new replicas. For example, one of two
    /// replicas is dead: the other one can take the log over, but cannot commit alone.
    fn needs_votes(&self, current: &Placement) -> bool {
        let cluster = self.cluster;
        let (live, quorum) = (cluster.live(&current.replicas), cluster.quorum_in(current));
        let is_lost = |node: &NodeId| cluster.health(*node) == Health::Lost;
        (cluster.fence_quorum_in(current)..quorum).contains(&live) || current.replicas.iter().all(is_lost)
    }

    /// The step that ends a move.
    fn last_step(&self, goal: Vec<NodeId>) -> Step {
        Step { write_quorum: self.cluster.quorum_of(goal.len()), replicas: goal, next: Vec::new() }
    }

    /// Counts the copies to the nodes of `new`, unless a node has too many already.
    fn try_start(&mut self, partition: PartitionId, new: &[NodeId]) -> bool {
        let has_room =
            self.copies.can_send(partition, new.len()) && new.iter().all(|node| self.copies.can_receive(*node));
        if has_room {
            new.iter().for_each(|node| self.copies.start(partition, *node));
        }
        has_room
    }
}
