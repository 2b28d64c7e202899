//! Selects the nodes that should finally store each partition: its *goal*. Existing replicas stay if possible.
//! [`crate::step`] determines the steps toward the goal. Start at [`Replicas::settle`].

mod balance;

use std::collections::{BTreeMap, BTreeSet};

use abide_probe::flaw::{self, Flaw};
use abide_types::{NodeId, PartitionId};

use crate::cluster::Cluster;

/// Where the placement in the table is worse than the nodes would allow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shortfalls {
    /// The partitions whose voters could be spread over locations better.
    pub crowded: Vec<PartitionId>,
    /// The partitions that need another replica, for which no node has room.
    pub without_room: Vec<PartitionId>,
    /// The bytes that nodes have yet to receive for the replicas in the table.
    pub incoming: BTreeMap<NodeId, u64>,
}

/// Judges the table of `cluster` by the rules with which the planner selects nodes.
pub fn shortfalls(cluster: &Cluster) -> Shortfalls {
    let replicas = Replicas::of(cluster);
    let mut found = Shortfalls::default();
    let takers = || cluster.nodes.keys().copied().filter(|node| cluster.takes_replicas(*node));
    for (partition, placement) in &cluster.table {
        let voters = &placement.replicas;
        let goal = placement.goal();
        if voters.iter().any(|from| takers().any(|to| replicas.improves_spread(voters, *from, to))) {
            found.crowded.push(*partition);
        }
        if goal.iter().filter(|node| cluster.keeps_replicas(**node)).count() < replicas.wanted
            && !cluster.rule(*partition).placement_frozen
            && takers().any(|node| !goal.contains(&node) && cluster.space.room(node).is_some())
            && replicas.best_node(*partition, goal).is_none()
        {
            found.without_room.push(*partition);
        }
    }
    Shortfalls { incoming: replicas.incoming, ..found }
}

/// The replica sets selected so far.
pub(crate) struct Replicas<'a> {
    cluster: &'a Cluster,
    wanted: usize,
    sets: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The number of replicas on each node that can keep replicas.
    load: BTreeMap<NodeId, usize>,
    /// The number of partitions that each pair of nodes has in common. Each pair is stored in both orders.
    shared: BTreeMap<(NodeId, NodeId), usize>,
    /// The bytes that each node has yet to receive for its replicas.
    incoming: BTreeMap<NodeId, u64>,
}

impl<'a> Replicas<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        let homes = cluster.nodes.keys().filter(|node| cluster.keeps_replicas(**node));
        let mut replicas = Self {
            cluster,
            wanted: cluster.replicas_wanted(),
            sets: BTreeMap::new(),
            load: homes.map(|node| (*node, 0)).collect(),
            shared: BTreeMap::new(),
            incoming: BTreeMap::new(),
        };
        for partition in (0..cluster.partitions).map(PartitionId) {
            let goal = cluster.table.get(&partition).map_or(&[][..], |placement| placement.goal());
            goal.iter().for_each(|node| replicas.add(partition, *node));
            // `add` sorts the set. Restore the order of the table, because a different order would count as a change.
            replicas.sets.insert(partition, goal.to_vec());
        }
        replicas
    }

    pub(crate) fn settle(mut self) -> BTreeMap<PartitionId, Vec<NodeId>> {
        for partition in (0..self.cluster.partitions).map(PartitionId) {
            if self.is_frozen(partition) {
                continue;
            }
            self.drop_failed_learners(partition);
            self.turn_back(partition);
            self.redirect_learners(partition);
            self.fill(partition);
            self.spread(partition);
            self.shrink(partition);
        }
        if self.cluster.balances {
            self.balance();
        }
        self.sets
    }

    /// Whether an operator has frozen the replicas of `partition`. A freeze does not prevent the first placement.
    fn is_frozen(&self, partition: PartitionId) -> bool {
        self.cluster.rule(partition).placement_frozen && !self.sets[&partition].is_empty()
    }

    /// Cancels the move to a learner that has died, is stopping or is drained. The voter that the learner was to
    /// replace returns to the goal. If that voter has to leave, [`Self::fill`] finds another successor.
    fn drop_failed_learners(&mut self, partition: PartitionId) {
        let cluster = self.cluster;
        let Some(placement) = cluster.table.get(&partition) else {
            return;
        };
        let has_failed = |node: &NodeId| {
            !cluster.keeps_replicas(*node) || cluster.is_leaving(*node) || cluster.health(*node).is_dead()
        };
        for learner in placement.learners().filter(has_failed) {
            self.remove(partition, learner);
            let set = &self.sets[&partition];
            let departing = placement.replicas.iter().copied().filter(|node| !set.contains(node));
            let replaced = departing.min_by_key(|node| (cluster.health(*node).is_dead(), self.neighbours(set, *node)));
            if let Some(voter) = replaced {
                self.add(partition, voter);
            }
        }
    }

    /// Reverses a move if a node of the goal has died. A voter that was about to leave takes the place of the dead
    /// node, unless this would spread the replicas over locations less well.
    fn turn_back(&mut self, partition: PartitionId) {
        let cluster = self.cluster;
        let placed = cluster.table.get(&partition);
        for departing in placed.iter().flat_map(|placement| &placement.replicas) {
            let set = &self.sets[&partition];
            if set.contains(departing) || !cluster.takes_replicas(*departing) {
                continue;
            }
            let dead = set
                .iter()
                .copied()
                .find(|node| cluster.health(*node).is_dead() && self.keeps_spread(set, *node, *departing));
            if let Some(dead) = dead {
                self.remove(partition, dead);
                self.add(partition, *departing);
            }
        }
    }

    /// Replaces a learner if another node would spread the partition better. For example, the learner is in a crowded
    /// zone because the only free node of another zone was down, and that node has returned.
    fn redirect_learners(&mut self, partition: PartitionId) {
        let cluster = self.cluster;
        let pinned = cluster.rule(partition).pinned;
        let placed = cluster.table.get(&partition);
        for learner in placed.iter().flat_map(|placement| placement.learners()) {
            let mut others = self.sets[&partition].clone();
            if Some(learner) == pinned || !others.contains(&learner) {
                continue;
            }
            others.retain(|node| *node != learner && cluster.keeps_replicas(*node));
            if let Some(best) = self.best_node(partition, &others)
                && self.neighbours(&others, best) < self.neighbours(&others, learner)
            {
                self.remove(partition, learner);
                self.add(partition, best);
            }
        }
    }

    /// Adds replicas until the partition has enough on nodes that can keep them.
    fn fill(&mut self, partition: PartitionId) {
        loop {
            // Leave out the replicas that must go, so that a successor can be in the same location.
            let mut kept = self.sets[&partition].clone();
            kept.retain(|node| self.cluster.keeps_replicas(*node));
            if kept.len() >= self.wanted {
                return;
            }
            let Some(node) = self.best_node(partition, &kept) else {
                return;
            };
            self.add(partition, node);
        }
    }

    /// Replaces replicas until they cover the required zones and regions, as far as nodes are
    /// available there.
    fn spread(&mut self, partition: PartitionId) {
        let demanded = self.cluster.spread;
        for _ in 0..self.wanted {
            let set = &self.sets[&partition];
            let fresh = if self.places(set, region_of) < demanded.regions.min(self.wanted) {
                self.node_at_other_location(partition, set, region_of)
            } else if self.places(set, zone_of) < demanded.zones.min(self.wanted) {
                self.node_at_other_location(partition, set, zone_of)
            } else {
                return;
            };
            let Some(fresh) = fresh else {
                return;
            };
            let crowded = self.most_crowded(partition);
            self.add(partition, fresh);
            if let Some(crowded) = crowded {
                self.remove(partition, crowded);
            }
        }
    }

    /// Counts the different regions or zones, as `place` selects, that `set` covers. Nodes without a location and nodes
    /// that cannot keep replicas do not count.
    fn places(&self, set: &[NodeId], place: fn(&str) -> &str) -> usize {
        let known: BTreeSet<&str> = set
            .iter()
            .filter(|node| self.cluster.keeps_replicas(**node))
            .map(|node| place(self.location(*node)))
            .filter(|place| !place.is_empty())
            .collect();
        known.len()
    }

    /// Returns the least loaded node that can take a replica in a region or zone that `set` does not cover yet.
    fn node_at_other_location(
        &self,
        partition: PartitionId,
        set: &[NodeId],
        place: fn(&str) -> &str,
    ) -> Option<NodeId> {
        let taken = |at: &str| set.iter().any(|node| place(self.location(*node)) == at);
        self.load
            .iter()
            .filter(|(node, _)| self.can_take(partition, **node))
            .filter(|(node, _)| {
                let at = place(self.location(**node));
                !at.is_empty() && !taken(at)
            })
            .min_by_key(|(node, load)| (**load, **node))
            .map(|(node, _)| *node)
    }

    /// Returns the replica that shares its location with the most others, as the one to replace. Among equals, a
    /// follower is preferred to the leader. The pinned node is never selected.
    fn most_crowded(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.leader(partition);
        let pinned = self.cluster.rule(partition).pinned;
        let set = &self.sets[&partition];
        set.iter().copied().filter(|node| Some(*node) != pinned && self.cluster.keeps_replicas(*node)).max_by_key(
            |node| {
                let others: Vec<NodeId> = set.iter().copied().filter(|other| other != node).collect();
                (self.neighbours(&others, *node), Some(*node) != leader, *node)
            },
        )
    }

    /// Removes the replicas of drained and lost nodes once they have successors, and removes surplus replicas.
    fn shrink(&mut self, partition: PartitionId) {
        loop {
            let set = &self.sets[&partition];
            let kept = set.iter().filter(|node| self.cluster.keeps_replicas(**node)).count();
            let outcast = set.iter().copied().find(|node| !self.cluster.keeps_replicas(*node));
            let gone = match outcast {
                // Never remove the last replicas before there are others.
                Some(node) if kept >= self.wanted && kept > 0 => node,
                // Only some of the departing replicas have a successor. Remove one replica for each successor that
                // exists, because an additional voter would raise the write quorum.
                Some(node) if kept > 0 && set.len() > self.cluster.replicas_configured() => {
                    self.first_to_leave(set).unwrap_or(node)
                }
                None if kept > self.wanted && self.wanted > 0 => match self.least_useful(partition) {
                    Some(node) => node,
                    None => return,
                },
                _ => return,
            };
            self.remove(partition, gone);
        }
    }

    /// Selects which of the replicas that must leave `set` goes first. A lost or dead one comes first, and then the one
    /// that shares its location with the most others.
    fn first_to_leave(&self, set: &[NodeId]) -> Option<NodeId> {
        let leaving = set.iter().copied().filter(|node| !self.cluster.keeps_replicas(*node));
        leaving.max_by_key(|node| {
            let health = self.cluster.health(*node);
            (health.is_dead().then_some(health), self.neighbours(set, *node))
        })
    }

    /// Returns the best node for a further replica of `set`, or `None` if no node can take one. The best node has the
    /// fewest replicas of `set` in its zone and region. Ties go to the least loaded node, and then to the one that
    /// shares the fewest partitions with `set`.
    fn best_node(&self, partition: PartitionId, set: &[NodeId]) -> Option<NodeId> {
        self.load
            .iter()
            .filter(|(node, _)| self.can_take(partition, **node) && !set.contains(node))
            .min_by_key(|(node, load)| {
                let neighbours = self.neighbours(set, **node);
                (neighbours, **load, self.shared_with(set, **node), **node)
            })
            .map(|(node, _)| *node)
    }

    /// Whether `node` takes replicas, and has room for one of `partition` beside its other new ones.
    fn can_take(&self, partition: PartitionId, node: NodeId) -> bool {
        let space = &self.cluster.space;
        let incoming = self.incoming.get(&node).copied().unwrap_or_default();
        let room = space.room(node).unwrap_or_default().saturating_sub(incoming);
        self.cluster.takes_replicas(node) && space.needed(partition, node) <= room
    }

    /// Whether `set` is known to be spread over locations better with `to` in place of `from`.
    fn improves_spread(&self, set: &[NodeId], from: NodeId, to: NodeId) -> bool {
        if self.location(to).is_empty() || set.contains(&to) || flaw::is_planted(Flaw::LateZonesNeverSpread) {
            return false;
        }
        let others: Vec<NodeId> = set.iter().copied().filter(|node| *node != from).collect();
        self.neighbours(&others, to) < self.neighbours(&others, from)
    }

    /// Counts the partitions that `node` has in common with each node of `set`, and returns the sum.
    ///
    /// A low sum mixes the replica sets. The leaders of a failed node then go to many nodes. With fixed groups of
    /// three, they would add half to the load of two nodes.
    fn shared_with(&self, set: &[NodeId], node: NodeId) -> usize {
        let shared = |other: &NodeId| self.shared.get(&(node, *other));
        set.iter().filter_map(shared).sum()
    }

    /// Whether `set` is spread over locations at least as well with `to` in place of `from`.
    fn keeps_spread(&self, set: &[NodeId], from: NodeId, to: NodeId) -> bool {
        let others: Vec<NodeId> = set.iter().copied().filter(|node| *node != from).collect();
        self.neighbours(&others, to) <= self.neighbours(&others, from)
    }

    /// Selects a surplus replica to remove: the least healthy one, and among equals the one that shares its location
    /// with the most others. The leader and the pinned node are never selected.
    fn least_useful(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.leader(partition);
        let pinned = self.cluster.rule(partition).pinned;
        let set = &self.sets[&partition];
        set.iter().copied().filter(|node| Some(*node) != leader && Some(*node) != pinned).max_by_key(|node| {
            let others: Vec<NodeId> = set.iter().copied().filter(|other| other != node).collect();
            (
                self.cluster.health(*node),
                self.neighbours(&others, *node),
                self.cluster.behind.contains(&(partition, *node)),
                self.load.get(node).copied(),
                *node,
            )
        })
    }

    /// Counts the nodes of `set` in the zone of `node`, and those in its region. Lower counts mean a better spread. A
    /// node without a location has no neighbours.
    fn neighbours(&self, set: &[NodeId], node: NodeId) -> (usize, usize) {
        let location = self.location(node);
        if location.is_empty() {
            return (0, 0);
        }
        let region = region_of(location);
        let same = |near: &dyn Fn(&str) -> bool| set.iter().filter(|other| near(self.location(**other))).count();
        (same(&|other| other == location), same(&|other| region_of(other) == region))
    }

    fn add(&mut self, partition: PartitionId, node: NodeId) {
        let set = self.sets.entry(partition).or_default();
        for pair in pairs(set, node) {
            *self.shared.entry(pair).or_default() += 1;
        }
        set.push(node);
        set.sort_unstable();
        let incoming = self.incoming.entry(node).or_default();
        *incoming = incoming.saturating_add(self.cluster.space.needed(partition, node));
        self.load.entry(node).and_modify(|load| *load += 1);
    }

    fn remove(&mut self, partition: PartitionId, node: NodeId) {
        let set = self.sets.entry(partition).or_default();
        set.retain(|other| *other != node);
        for pair in pairs(set, node) {
            self.shared.entry(pair).and_modify(|shared| *shared -= 1);
        }
        self.load.entry(node).and_modify(|load| *load -= 1);
        let needed = self.cluster.space.needed(partition, node);
        self.incoming.entry(node).and_modify(|incoming| *incoming = incoming.saturating_sub(needed));
    }

    fn leader(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.cluster.table.get(&partition)?.leader?;
        self.cluster.leads(leader).then_some(leader.node)
    }

    fn location(&self, node: NodeId) -> &str {
        self.cluster.nodes.get(&node).map_or("", |member| member.location.as_str())
    }
}

fn pairs(set: &[NodeId], node: NodeId) -> impl Iterator<Item = (NodeId, NodeId)> {
    set.iter().flat_map(move |other| [(node, *other), (*other, node)])
}

fn region_of(location: &str) -> &str {
    location.split('.').next().unwrap_or_default()
}

fn zone_of(location: &str) -> &str {
    location
}
