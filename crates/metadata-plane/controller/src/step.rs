//! Changes the replicas of a partition step by step, so that a move never lowers the number of failures that the
//! partition survives.
//!
//! [`Placement::next`] names the voters after the move. New replicas are [`learners`] until they have caught up. If the
//! partition has stopped, they vote at once, together with the old replicas ([`joint`]). Start at [`Steps::toward`].

mod joint;
mod learners;

use abide_probe::flaw::{self, Flaw};
use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Placement};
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

    /// The next step of `partition` toward `goal`. The replicas stay as they are while that step is not safe.
    pub(crate) fn toward(&mut self, partition: PartitionId, goal: Vec<NodeId>) -> Step {
        let cluster = self.cluster;
        let Some(current) = cluster.table.get(&partition).filter(|current| !current.replicas.is_empty()) else {
            return self.last_step(goal);
        };
        let is_flawed = flaw::is_planted(Flaw::IncompleteCopyVotes) || flaw::is_planted(Flaw::WaitIgnoresCopies);
        let mut step = if self.needs_votes(current) || is_flawed {
            self.joint(partition, current, goal)
        } else {
            self.with_learners(partition, current, goal)
        };
        step.write_quorum = step.write_quorum.max(cluster.quorum_floor(partition));
        if self.is_safe(partition, current, &step) {
            return step;
        }
        Step {
            replicas: current.replicas.clone(),
            next: current.next.clone(),
            write_quorum: cluster.quorum_in(current),
        }
    }

    /// Whether the partition can do without the voters that `step` drops.
    ///
    /// A member may return with the only copy, however long it has been dead. It therefore loses its replica only if
    /// the others can take the log over, keep the quorum, commit, and fill their successors. A removed node never
    /// returns.
    fn is_safe(&self, partition: PartitionId, current: &Placement, step: &Step) -> bool {
        let cluster = self.cluster;
        let mut dropped = current.replicas.iter().filter(|node| !step.replicas.contains(node));
        if !dropped.any(|node| cluster.nodes.contains_key(node)) {
            return step.replicas.len() >= step.write_quorum;
        }
        cluster.can_take_over(partition, current)
            && cluster.quorum_floor_with(partition, current, &step.replicas) == cluster.quorum_floor(partition)
            && cluster.live(&step.replicas) >= step.write_quorum
            && step.replicas.iter().any(|node| cluster.has_complete_copy(partition, *node))
    }

    /// Whether the partition has stopped, and can continue only with the votes of new replicas. For example, one of two
    /// replicas is dead: the other one can take the log over, but cannot commit alone.
    fn needs_votes(&self, current: &Placement) -> bool {
        let cluster = self.cluster;
        let live = cluster.live(&current.replicas);
        (cluster.fence_quorum_in(current)..cluster.quorum_in(current)).contains(&live)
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
