//! Moves replicas out of crowded locations, and then from the nodes with the most to those with the fewest, as many at
//! a time as the nodes can copy. Start at [`Replicas::balance`].

use std::collections::BTreeSet;

use abide_types::{NodeId, PartitionId};

use super::Replicas;
use crate::cluster::Health;
use crate::copies::Copies;

/// The moves that are under way, and those that the plan has started.
struct Moving<'a> {
    /// The partitions whose replicas are changing. Balancing skips them, so that a partition replaces one replica at a
    /// time.
    partitions: BTreeSet<PartitionId>,
    copies: Copies<'a>,
}

impl Replicas<'_> {
    pub(super) fn balance(&mut self) {
        let table = &self.cluster.table;
        let changes = |(partition, set): &(&PartitionId, &Vec<NodeId>)| {
            table.get(partition).is_none_or(|placement| placement.replicas != **set)
        };
        let mut moving = Moving {
            partitions: self.sets.iter().filter(changes).map(|(partition, _)| *partition).collect(),
            copies: Copies::of(self.cluster),
        };
        for partition in (0..self.cluster.partitions).map(PartitionId) {
            if let Some((from, to)) = self.better_spread(partition, &moving) {
                self.start_move((partition, from, to), &mut moving);
            }
        }
        while let Some(found) = self.improvement(&moving) {
            self.start_move(found, &mut moving);
        }
    }

    fn start_move(&mut self, (partition, from, to): (PartitionId, NodeId, NodeId), moving: &mut Moving<'_>) {
        self.remove(partition, from);
        self.add(partition, to);
        moving.partitions.insert(partition);
        moving.copies.start(partition, to);
    }

    /// Finds a move that spreads `partition` over locations better, as after nodes got their locations late. Returns
    /// the current node and the new one.
    fn better_spread(&self, partition: PartitionId, moving: &Moving<'_>) -> Option<(NodeId, NodeId)> {
        let set = &self.sets[&partition];
        let movable = set.iter().copied().filter(|from| self.may_move(partition, *from, moving));
        let from = movable.max_by_key(|from| (self.neighbours(set, *from), self.load.get(from)))?;
        let takers = self.load.keys().copied().filter(|to| self.improves_spread(set, from, *to));
        let takers = takers.filter(|to| self.receives(*to, moving) && self.can_take(partition, *to));
        Some((from, takers.min_by_key(|to| (self.neighbours(set, *to), self.load[to], self.shared_with(set, *to)))?))
    }

    /// Whether `node` can begin a copy now that the cluster could do without.
    fn receives(&self, node: NodeId, moving: &Moving<'_>) -> bool {
        let cluster = self.cluster;
        cluster.takes_replicas(node) && cluster.health(node) == Health::Stable && moving.copies.can_receive(node)
    }

    /// Finds a replica to move to a node that has at least two replicas fewer than its current node. Returns the
    /// partition, the current node and the new node, or `None` if no such move is possible now.
    fn improvement(&self, moving: &Moving<'_>) -> Option<(PartitionId, NodeId, NodeId)> {
        let cluster = self.cluster;
        let loads = self.load.iter().map(|(node, load)| (*load, *node));
        // Only responding nodes give up replicas. A dead node keeps its replicas, because it will probably return.
        let mut nodes: Vec<_> = loads.filter(|(_, node)| cluster.health(*node).answers()).collect();
        nodes.sort_unstable();
        let takers: Vec<(usize, NodeId)> =
            nodes.iter().filter(|(_, node)| self.receives(*node, moving)).copied().collect();
        nodes.iter().rev().find_map(|&(most, from)| {
            let takers = takers.iter().take_while(|(least, _)| least + 2 <= most);
            // While other moves are in progress, the best nodes may have no room. A move to the next best node might
            // have to be undone later, so accept only lasting moves.
            let mut takers =
                takers.filter(|(_, to)| moving.partitions.is_empty() || self.is_lasting(from, *to)).peekable();
            takers.peek()?;
            let offered = self.offered_by(from, moving);
            takers.find_map(|&(_, to)| Some((self.best_for(&offered, from, to)?, from, to)))
        })
    }

    /// Whether a move from `from` to `to` will not have to be undone later. That is the case if `from` has more
    /// replicas than the mean and `to` has fewer. The mean is taken over the responding nodes at the locations of both.
    fn is_lasting(&self, from: NodeId, to: NodeId) -> bool {
        let locations = [self.location(from), self.location(to)];
        let compared = self
            .load
            .iter()
            .filter(|(node, _)| locations.contains(&self.location(**node)) && self.cluster.health(**node).answers());
        let (count, sum) = compared.fold((0, 0), |(count, sum), (_, load)| (count + 1, sum + load));
        self.load[&to] * count < sum && sum < self.load[&from] * count
    }

    /// The partitions whose replica on `from` may move now.
    fn offered_by(&self, from: NodeId, moving: &Moving<'_>) -> Vec<PartitionId> {
        let stored = self.sets.iter().filter(|(_, set)| set.contains(&from)).map(|(partition, _)| *partition);
        stored.filter(|partition| self.may_move(*partition, from, moving)).collect()
    }

    fn may_move(&self, partition: PartitionId, from: NodeId, moving: &Moving<'_>) -> bool {
        let cluster = self.cluster;
        let rule = self.cluster.rule(partition);
        let is_held = rule.placement_frozen
            || rule.pinned == Some(from)
            || rule.leadership_frozen && self.leader(partition) == Some(from);
        let is_healthy =
            |node: &NodeId| cluster.health(*node).answers() && !cluster.behind.contains(&(partition, *node));
        !is_held
            && !moving.partitions.contains(&partition)
            && moving.copies.can_send(partition, 1)
            && self.sets[&partition].iter().all(is_healthy)
    }

    /// Selects the `offered` partition whose replica should move from `from` to `to`, without making its spread over
    /// locations worse. Partitions that `from` does not lead are preferred, because a leader must move with its
    /// replica.
    fn best_for(&self, offered: &[PartitionId], from: NodeId, to: NodeId) -> Option<PartitionId> {
        let fits = |partition: &PartitionId| {
            let set = &self.sets[partition];
            !set.contains(&to) && self.can_take(*partition, to) && self.keeps_spread(set, from, to)
        };
        offered.iter().copied().filter(fits).min_by_key(|partition| {
            let leads = self.leader(*partition) == Some(from);
            (leads, self.shared_with(&self.sets[partition], to))
        })
    }
}
