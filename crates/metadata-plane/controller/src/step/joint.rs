//! Moves replicas without learners, in two epochs. In the first, the *joint* epoch, the old and the new replicas all
//! vote. In the second, only the replicas of the goal do.
//!
//! During such a move, a partition depends on its new replicas although they are incomplete. The controller therefore
//! uses it only for a partition that has stopped. Start at [`Steps::joint`].

use std::collections::BTreeSet;

use abide_types::{NodeId, PartitionId};

use super::{Step, Steps};
use crate::cluster::{Health, Placement};

impl Steps<'_> {
    pub(super) fn joint(&mut self, partition: PartitionId, current: &Placement, goal: Vec<NodeId>) -> Step {
        // Do not wait for lost replicas, which may never return.
        let mut voters: BTreeSet<NodeId> =
            current.replicas.iter().copied().filter(|node| self.cluster.health(*node) != Health::Lost).collect();
        let stays = |node: &NodeId| goal.contains(node);
        if voters.iter().all(stays) || self.can_leave_joint(partition, current, &goal) {
            return self.last_step(goal);
        }
        let new: Vec<NodeId> = goal.iter().copied().filter(|node| !current.holds(*node)).collect();
        let (replicas, next) = if self.try_start(partition, &new) {
            voters.extend(&goal);
            (voters.into_iter().collect(), goal)
        } else {
            (current.replicas.clone(), current.next.clone())
        };
        let kept = if next.is_empty() { &replicas } else { &next };
        Step { write_quorum: self.joint_quorum(&replicas, kept), replicas, next }
    }

    /// Whether the joint epoch can end, so that only the nodes of `goal` vote.
    ///
    /// These nodes must have caught up. A dead voter among them is tolerated only if all departing replicas are dead as
    /// well. It cannot replace a live replica, because it may never have received its copy.
    fn can_leave_joint(&self, partition: PartitionId, current: &Placement, goal: &[NodeId]) -> bool {
        let cluster = self.cluster;
        let is_dead = |node: &NodeId| cluster.health(*node).is_dead();
        let mut departing = current.replicas.iter().filter(|node| !goal.contains(node));
        let loses_only_dead = departing.all(is_dead);
        // After the loss of a zone, the remaining replicas can take the log over, but are too few for the joint write
        // quorum. They cannot report that they have caught up until the joint epoch ends, so do not wait for their
        // reports.
        let dead = current.replicas.iter().filter(|node| is_dead(node)).count();
        let is_blocked = dead.max(current.replicas.len() - dead) < current.write_quorum;
        let settled = |node: &NodeId| {
            if loses_only_dead && is_blocked {
                current.replicas.contains(node) && !is_dead(node)
            } else {
                cluster.is_settled(partition, *node)
            }
        };
        let is_excused = |node: &NodeId| loses_only_dead && is_dead(node) && current.replicas.contains(node);
        let ready = goal.iter().filter(|node| settled(node)).count();
        goal.iter().all(|node| settled(node) || is_excused(node)) && cluster.quorum_at(partition, goal) <= ready
    }

    /// Returns the write quorum of a joint epoch with the voters `replicas`, of which `kept` remain after the move.
    /// This is the quorum of `kept`, unless that would be unsafe for the larger set.
    fn joint_quorum(&self, replicas: &[NodeId], kept: &[NodeId]) -> usize {
        let cluster = self.cluster;
        let quorum = cluster.quorum_of(kept.len()).min(replicas.len());
        if replicas.len() < 3 {
            return quorum;
        }
        // With a write quorum of one, the next takeover would need all replicas, including any that has already failed.
        let least = quorum.max(cluster.quorum_of(replicas.len()).min(2));
        // A replica and its successor are often in the same zone. They must not form a quorum alone, or the loss of
        // that zone would lose committed records. For example, a quorum of two rises to three while two of four voters
        // share a zone.
        let crowd = cluster.most_in_a_zone(replicas);
        if cluster.most_in_a_zone(kept) < quorum && crowd < replicas.len() { least.max(crowd + 1) } else { least }
    }
}
