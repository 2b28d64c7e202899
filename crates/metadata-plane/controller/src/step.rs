//! Changes the replicas of a partition step by step, so that a move never lowers the number of failures that the
//! partition survives.
//!
//! [`Placement::next`] names the voters after the move. New replicas are [`learners`] until they have caught up. In a
//! few situations they vote at once, together with the old replicas ([`joint`]). Start at [`Steps::toward`].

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

/// Determines the steps of one plan, and counts the copies that they start.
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

    /// Returns the step that ends a move: the nodes of `goal` become the only voters.
    fn last_step(&self, goal: Vec<NodeId>) -> Step {
        Step { write_quorum: self.cluster.quorum_of(goal.len()), replicas: goal, next: Vec::new() }
    }

    /// Reserves a copy of `partition` for each node of `new`, and returns `true`. Reserves nothing and returns `false`
    /// if the leader or one of these nodes would exceed its limit.
    fn try_start(&mut self, partition: PartitionId, new: &[NodeId]) -> bool {
        let has_room =
            self.copies.can_send(partition, new.len()) && new.iter().all(|node| self.copies.can_receive(*node));
        if has_room {
            new.iter().for_each(|node| self.copies.start(partition, *node));
        }
        has_room
    }
}
