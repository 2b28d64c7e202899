//! Selects the leader of each partition.
//!
//! A node that an operator has pinned leads if it is ready. Otherwise the current leader stays if it can. A partition
//! without a leader goes to the replica that can lead soonest, and among equals to the least loaded one. Finally, some
//! leaders may move for balance. Start at [`LeaderSelection::settle`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use abide_clock::Instant;
use abide_types::{NodeId, NodeIncarnation, PartitionId};

use crate::cluster::{Cluster, Health, Unfit};
use crate::step::Step;

/// The leaders selected so far.
pub(crate) struct LeaderSelection<'a> {
    cluster: &'a Cluster,
    /// The replicas that each partition will have after this plan. Only voters can lead.
    steps: &'a BTreeMap<PartitionId, Step>,
    leaders: BTreeMap<PartitionId, NodeIncarnation>,
    /// The number of partitions led by each node.
    load: BTreeMap<NodeId, usize>,
    /// The number of partitions that each node is selected to lead, but has not taken over yet.
    takeovers: BTreeMap<NodeId, usize>,
}

impl<'a> LeaderSelection<'a> {
    pub(crate) fn of(cluster: &'a Cluster, steps: &'a BTreeMap<PartitionId, Step>) -> Self {
        Self {
            cluster,
            steps,
            leaders: BTreeMap::new(),
            load: cluster.nodes.keys().map(|node| (*node, 0)).collect(),
            takeovers: BTreeMap::new(),
        }
    }

    pub(crate) fn settle(mut self) -> BTreeMap<PartitionId, NodeIncarnation> {
        let steps = self.steps;
        for partition in steps.keys() {
            let pinned = self.pinned(*partition);
            if let Some(leader) = pinned.or_else(|| self.current_leader(*partition)) {
                self.assign(*partition, leader);
            }
        }
        for partition in steps.keys() {
            if self.leaders.contains_key(partition) {
                continue;
            }
            if let Some(leader) = self.elect(*partition) {
                self.assign(*partition, leader);
            }
        }
        if self.cluster.balances {
            self.balance();
        }
        self.leaders
    }

    /// Returns the node to which an operator has pinned `partition`, if that node already leads or can take over
    /// without delay.
    fn pinned(&self, partition: PartitionId) -> Option<NodeIncarnation> {
        let node = self.cluster.rule(partition).pinned?;
        let leader = self.incarnation(node)?;
        let current = self.cluster.table.get(&partition)?.leader;
        let leads = current == Some(leader) && self.current_leader(partition).is_some();
        let takes_over = self.steps[&partition].replicas.contains(&node) && self.takes_over(partition, node);
        (leads || takes_over).then_some(leader)
    }

    /// Returns the current leader of `partition` if it should remain the leader.
    fn current_leader(&self, partition: PartitionId) -> Option<NodeIncarnation> {
        let leader = self.cluster.table.get(&partition)?.leader?;
        let stays = self.cluster.leads(leader)
            && self.steps[&partition].replicas.contains(&leader.node)
            && !self.cluster.overdue.contains(&(partition, leader))
            && !self.has_fitter_replica(partition, leader.node);
        stays.then_some(leader)
    }

    /// Whether `leader` is unfit because of its links or its clock, and a less unfit replica can replace it. The
    /// replacement must have caught up, unless `leader` is cut off.
    fn has_fitter_replica(&self, partition: PartitionId, leader: NodeId) -> bool {
        let Some(unfit) = self.unfit(leader) else {
            return false;
        };
        self.steps[&partition].replicas.iter().any(|node| {
            self.unfit(*node) < Some(unfit)
                && self.cluster.takes_replicas(*node)
                && !self.is_fresh(partition, *node)
                && !self.is_overdue(partition, *node)
                && (unfit == Unfit::CutOff || self.cluster.is_settled(partition, *node))
        })
    }

    fn unfit(&self, node: NodeId) -> Option<Unfit> {
        self.cluster.unfit.get(&node).copied()
    }

    /// Whether `node` recently failed to take over the log of `partition` in time.
    fn is_overdue(&self, partition: PartitionId, node: NodeId) -> bool {
        let node = self.incarnation(node);
        node.is_some_and(|node| self.cluster.overdue.contains(&(partition, node)))
    }

    /// Whether `node` recently failed to take over the log of any partition in time. Another partition would probably
    /// be unavailable for as long if it moved to this node.
    fn has_failed_to_lead(&self, node: NodeId) -> bool {
        let node = self.incarnation(node);
        let overdue = &self.cluster.overdue;
        node.is_some_and(|node| overdue.iter().any(|(_, overdue)| *overdue == node))
    }

    /// Selects a leader for a partition that needs one: the replica that can lead soonest, and among equals the least
    /// loaded one. Returns `None` if no replica can lead.
    fn elect(&self, partition: PartitionId) -> Option<NodeIncarnation> {
        let set = &self.steps[&partition].replicas;
        let pinned = self.cluster.rule(partition).pinned;
        let current = self.cluster.table.get(&partition);
        let current = current.and_then(|placement| placement.leader);
        // Overdue replicas rank behind the others. If all are overdue, the current leader stays, because another change
        // would not help.
        let overdue =
            |node| self.is_overdue(partition, node).then_some(current.map(|leader| leader.node) != Some(node));
        let best = set.iter().copied().filter(|node| self.cluster.takes_replicas(*node)).min_by_key(|node| {
            (
                self.is_fresh(partition, *node),
                overdue(*node),
                self.unfit(*node) == Some(Unfit::CutOff),
                self.cluster.behind.contains(&(partition, *node)),
                !self.cluster.is_settled(partition, *node),
                !self.cluster.has_complete_copy(partition, *node),
                self.unfit(*node),
                self.has_failed_to_lead(*node),
                Some(*node) != pinned,
                self.load[node],
                *node,
            )
        });
        let ready = best.is_some_and(|node| self.cluster.is_settled(partition, node));
        if !ready && let Some(leader) = self.drained_leader(partition) {
            return Some(leader);
        }
        best.or_else(|| self.fallback(partition)).and_then(|node| self.incarnation(node))
    }

    /// Returns the current leader of `partition` if its node is being drained, but is neither stopping nor dead. Such a
    /// node continues to lead until another replica has caught up.
    fn drained_leader(&self, partition: PartitionId) -> Option<NodeIncarnation> {
        let leader = self.cluster.table.get(&partition)?.leader?;
        let member = self.cluster.nodes.get(&leader.node)?;
        let stays = self.steps[&partition].replicas.contains(&leader.node)
            && member.generation == leader.generation
            && !member.eligible
            && !member.leaving
            && !member.health.is_dead();
        stays.then_some(leader)
    }

    /// Selects any responding voter as the leader, for a partition that has no suitable replica. Even a node that is
    /// stopping or draining can lead for now. The current leader is preferred, because it needs no takeover.
    fn fallback(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.cluster.table.get(&partition).and_then(|placement| placement.leader);
        let serves = |node: &NodeId| self.cluster.nodes.get(node).is_some_and(|member| member.health.answers());
        let current = leader.filter(|leader| self.incarnation(leader.node) == Some(*leader));
        let set = &self.steps[&partition].replicas;
        current
            .map(|leader| leader.node)
            .filter(|node| set.contains(node) && serves(node))
            .or_else(|| set.iter().copied().find(serves))
    }

    /// Moves leaders from the most loaded to the least loaded nodes.
    ///
    /// Leadership can move only to a replica, so two nodes without a common partition need a chain of moves. For
    /// example, N1 gives a partition to N2, and N2 gives another one to N3. Each partition moves at most once in a
    /// plan.
    fn balance(&mut self) {
        let mut touched = BTreeSet::new();
        while let Some(path) = self.improvement(&touched) {
            for (partition, to) in path {
                let Some(leader) = self.incarnation(to) else {
                    return;
                };
                self.unassign(partition);
                self.assign(partition, leader);
                touched.insert(partition);
            }
        }
    }

    /// Finds a chain of moves that relieves a node which leads at least two partitions more than another node. The
    /// busiest nodes are tried first. Returns each partition with its new leader, or `None` if no such chain exists.
    fn improvement(&self, touched: &BTreeSet<PartitionId>) -> Option<Vec<(PartitionId, NodeId)>> {
        let loads = self.load.iter().map(|(node, load)| (*load, *node));
        // The fair share also counts nodes that are not stable yet. Otherwise their partitions would first go to other
        // nodes.
        let expected = self
            .cluster
            .nodes
            .iter()
            .filter(|(node, member)| member.eligible && !member.health.is_dead() && self.unfit(**node).is_none());
        let share = self.leaders.len().div_ceil(expected.count().max(1));
        let takers = loads.clone().filter(|(load, node)| *load < share && self.has_room(*node));
        let (least, _) = takers.min()?;
        let mut busiest: Vec<(usize, NodeId)> = loads.filter(|(load, _)| least + 2 <= *load).collect();
        // Of two equally busy nodes, one may have just received its leaders. They should not move again.
        busiest.sort_by_cached_key(|&(load, node)| (Reverse(load), self.oldest_move(node, touched), Reverse(node)));
        busiest.into_iter().find_map(|(load, node)| self.relief(node, share.min(load - 1), touched))
    }

    /// When `node` received the leader that it would give away first. `None` if no such move is known.
    fn oldest_move(&self, node: NodeId, touched: &BTreeSet<PartitionId>) -> Option<Instant> {
        let (_, partition) = *self.moves(node, touched).first()?;
        self.cluster.moved_at.get(&partition).copied()
    }

    /// Finds the shortest chain of moves from `from` to a node that leads fewer than `load_max` partitions, by
    /// breadth-first search. The partitions in `touched` do not move.
    fn relief(
        &self,
        from: NodeId,
        load_max: usize,
        touched: &BTreeSet<PartitionId>,
    ) -> Option<Vec<(PartitionId, NodeId)>> {
        let mut reached: BTreeMap<NodeId, Option<(NodeId, PartitionId)>> = BTreeMap::from([(from, None)]);
        let mut distance = vec![from];
        while !distance.is_empty() {
            let relieved = distance
                .iter()
                .filter(|node| self.load[*node] < load_max)
                .min_by_key(|node| (self.load[*node], **node));
            if let Some(end) = relieved {
                return Some(Self::unwind(&reached, *end));
            }
            let mut further = Vec::new();
            for node in distance {
                for (next, partition) in self.moves(node, touched) {
                    reached.entry(next).or_insert_with(|| {
                        further.push(next);
                        Some((node, partition))
                    });
                }
            }
            distance = further;
        }
        None
    }

    /// Returns the possible moves away from `node`, each as the new leader and the partition.
    ///
    /// Partitions that have not moved recently come first. Otherwise the partitions that left a failed node would move
    /// a second time when that node returns.
    fn moves(&self, node: NodeId, touched: &BTreeSet<PartitionId>) -> Vec<(NodeId, PartitionId)> {
        let led = self
            .leaders
            .iter()
            .filter(|(partition, leader)| leader.node == node && !touched.contains(partition))
            .filter(|(partition, _)| {
                let rule = self.cluster.rule(**partition);
                !rule.leadership_frozen && rule.pinned != Some(node) && !self.is_busy(**partition)
            });
        let mut led: Vec<PartitionId> = led.map(|(partition, _)| *partition).collect();
        led.sort_by_key(|partition| self.cluster.moved_at.get(partition));
        led.into_iter()
            .flat_map(|partition| {
                self.steps[&partition]
                    .replicas
                    .iter()
                    .filter(move |to| **to != node && self.takes_over(partition, **to))
                    .filter(|to| self.has_room(**to))
                    .map(move |to| (*to, partition))
            })
            .collect()
    }

    /// Whether `node` can take over another partition only to improve the balance.
    fn has_room(&self, node: NodeId) -> bool {
        let takeovers = self.takeovers.get(&node).copied().unwrap_or_default();
        self.is_reliable(node) && !self.has_failed_to_lead(node) && takeovers < self.cluster.limits.takeovers
    }

    fn is_reliable(&self, node: NodeId) -> bool {
        self.cluster.takes_replicas(node) && self.cluster.health(node) == Health::Stable && self.unfit(node).is_none()
    }

    /// Whether the partition waits for a takeover or for a new replica.
    fn is_busy(&self, partition: PartitionId) -> bool {
        let placement = self.cluster.table.get(&partition);
        self.cluster.taking_over.contains(&partition)
            || !self.steps[&partition].next.is_empty()
            || placement.is_some_and(|placement| placement.goal() != self.steps[&partition].replicas)
    }

    /// Whether `node` can lead `partition` without a delay.
    fn takes_over(&self, partition: PartitionId, node: NodeId) -> bool {
        self.is_reliable(node)
            && self.cluster.is_settled(partition, node)
            && !self.is_overdue(partition, node)
            && !self.is_departing(partition, node)
    }

    /// Whether a move in progress takes the replica of `partition` away from `node`.
    fn is_departing(&self, partition: PartitionId, node: NodeId) -> bool {
        let placement = self.cluster.table.get(&partition);
        placement.is_some_and(|placement| !placement.goal().contains(&node))
    }

    /// Whether `node` is not yet a voter of `partition` in the table and has not caught up. Such a replica may still
    /// have to replay the whole log.
    fn is_fresh(&self, partition: PartitionId, node: NodeId) -> bool {
        let placement = self.cluster.table.get(&partition);
        placement.is_none_or(|placement| !placement.replicas.contains(&node))
            && !self.cluster.is_settled(partition, node)
    }

    fn unwind(reached: &BTreeMap<NodeId, Option<(NodeId, PartitionId)>>, end: NodeId) -> Vec<(PartitionId, NodeId)> {
        let mut path = Vec::new();
        let mut node = end;
        while let Some(Some((from, partition))) = reached.get(&node) {
            path.push((*partition, node));
            node = *from;
        }
        path
    }

    fn assign(&mut self, partition: PartitionId, leader: NodeIncarnation) {
        self.leaders.insert(partition, leader);
        *self.load.entry(leader.node).or_default() += 1;
        let current = self.cluster.table.get(&partition).and_then(|placement| placement.leader);
        if current != Some(leader) || self.cluster.taking_over.contains(&partition) {
            *self.takeovers.entry(leader.node).or_default() += 1;
        }
    }

    fn unassign(&mut self, partition: PartitionId) {
        if let Some(leader) = self.leaders.remove(&partition)
            && let Some(load) = self.load.get_mut(&leader.node)
        {
            *load -= 1;
        }
    }

    fn incarnation(&self, node: NodeId) -> Option<NodeIncarnation> {
        let member = self.cluster.nodes.get(&node)?;
        Some(NodeIncarnation { node, generation: member.generation })
    }
}
