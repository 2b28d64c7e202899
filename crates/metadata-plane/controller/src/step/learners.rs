//! Moves replicas with learners. The old replicas remain the only voters until the new ones have caught up. One epoch
//! then replaces the old voters by the new ones.
//!
//! A learner is in [`Placement::next`], but not in [`Placement::replicas`]. It is in no segment of the log, so the
//! partition does not notice when it fails. Start at [`Steps::with_learners`].

use std::cmp::Ordering;

use abide_log::fence_quorum;
use abide_types::{NodeId, PartitionId};

use super::{Step, Steps};
use crate::cluster::{Health, Placement};

impl Steps<'_> {
    pub(super) fn with_learners(&mut self, partition: PartitionId, current: &Placement, goal: Vec<NodeId>) -> Step {
        let voters = self.replace_lost(partition, current, &goal);
        let keeps_all = voters.iter().all(|node| goal.contains(node));
        if keeps_all && voters.len() == goal.len() {
            return self.last_step(goal);
        }
        let write_quorum = self.quorum_during_move(partition, current, &voters, &goal);
        let is_too_small = goal.len() < self.cluster.quorum_floor(partition);
        let waits_for_node = !self.cluster.rule(partition).placement_frozen
            && (is_too_small || self.survives_less(partition, &goal, &voters, write_quorum))
            && self.lacks_absent_node(&goal);
        if !waits_for_node && self.can_switch(partition, &voters, &goal) {
            return self.last_step(goal);
        }
        let new: Vec<NodeId> =
            goal.iter().copied().filter(|node| !voters.contains(node) && !current.holds(*node)).collect();
        let next = if waits_for_node {
            Vec::new()
        } else if keeps_all || self.try_start(partition, &new) {
            // A partition that only gains replicas has too few, so it does not wait for the limit on copies.
            goal
        } else {
            current.next.clone()
        };
        Step { replicas: voters, next, write_quorum }
    }

    /// Returns the current voters, with each lost node that is not in `goal` replaced by a responding node of `goal`,
    /// if there is one.
    ///
    /// Such a successor votes at once. A lost node casts no vote, so even an incomplete successor can only add to the
    /// failures that the partition survives.
    fn replace_lost(&self, partition: PartitionId, current: &Placement, goal: &[NodeId]) -> Vec<NodeId> {
        let cluster = self.cluster;
        let mut voters = current.replicas.clone();
        voters.retain(|node| cluster.health(*node) != Health::Lost || goal.contains(node));
        let vacant = current.replicas.len() - voters.len();
        if vacant > 0 {
            let mut successors = goal.to_vec();
            successors.retain(|node| !voters.contains(node) && cluster.health(*node).answers());
            successors.sort_by_key(|node| !cluster.is_settled(partition, *node));
            voters.extend(successors.into_iter().take(vacant));
            voters.sort_unstable();
        }
        voters
    }

    /// Returns the write quorum that applies while `voters` vote and the move to `goal` is in progress.
    ///
    /// The configured write quorum is meant for as many replicas as `goal` has, so it applies only if there are that
    /// many voters. For example, a quorum of three for five replicas must not apply while only three vote.
    fn quorum_during_move(
        &self,
        partition: PartitionId,
        current: &Placement,
        voters: &[NodeId],
        goal: &[NodeId],
    ) -> usize {
        let cluster = self.cluster;
        let before = cluster.quorum_in(current);
        let configured = cluster.quorum_of(voters.len());
        let quorum = match voters.len().cmp(&goal.len()) {
            Ordering::Equal => configured,
            Ordering::Greater if voters.len() == current.replicas.len() => before,
            Ordering::Greater | Ordering::Less => before.min(configured),
        };
        quorum.max(cluster.quorum_floor(partition))
    }

    /// Whether the nodes of `goal` can become the voters. All learners must have caught up. If a live replica leaves,
    /// the replicas that stay must have caught up as well.
    fn can_switch(&self, partition: PartitionId, voters: &[NodeId], goal: &[NodeId]) -> bool {
        let cluster = self.cluster;
        let is_ready = |node: &NodeId| {
            cluster.is_settled(partition, *node) && (voters.contains(node) || !cluster.is_leaving(*node))
        };
        let mut departing = voters.iter().filter(|node| !goal.contains(node));
        let loses_only_dead = departing.all(|node| cluster.health(*node).is_dead());
        let is_excused = |node: &NodeId| loses_only_dead && voters.contains(node);
        let ready = goal.iter().filter(|node| is_ready(node)).count();
        goal.iter().all(|node| is_ready(node) || is_excused(node)) && cluster.quorum_at(partition, goal) <= ready
    }

    /// Whether `goal` would survive fewer node failures than `voters` do now, or would no longer survive the loss of a
    /// zone. To survive, a partition needs enough live voters for both a write and a takeover.
    fn survives_less(&self, partition: PartitionId, goal: &[NodeId], voters: &[NodeId], write_quorum: usize) -> bool {
        let cluster = self.cluster;
        let survives = |nodes: &[NodeId], quorum: usize| {
            let needed = quorum.max(fence_quorum(nodes.len(), quorum));
            let mut live = nodes.to_vec();
            live.retain(|node| !cluster.health(*node).is_dead());
            let spare = live.len().saturating_sub(needed);
            (spare, cluster.most_in_a_zone(&live) <= spare)
        };
        let (nodes_before, zone_before) = survives(voters, write_quorum);
        let (nodes_after, zone_after) = survives(goal, cluster.quorum_at(partition, goal));
        nodes_after < nodes_before || zone_before && !zone_after
    }

    /// Whether a node that is currently unavailable would give `goal` more replicas or a better spread over zones.
    ///
    /// An example is a dead node that is the only possible successor of a drained node in its zone. Such a node is
    /// expected to return until an operator drains or removes it.
    fn lacks_absent_node(&self, goal: &[NodeId]) -> bool {
        let cluster = self.cluster;
        let is_absent = |node: NodeId| !cluster.takes_replicas(node) && !goal.contains(&node);
        let mut absent =
            cluster.nodes.iter().filter(|(node, member)| member.eligible && is_absent(**node)).map(|(node, _)| *node);
        absent.any(|node| {
            goal.len() < cluster.replicas_configured()
                || cluster.in_zone_of(node, goal) + 1 < cluster.most_in_a_zone(goal)
        })
    }
}
