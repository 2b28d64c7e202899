//! Selects the nodes that should finally store each partition. Existing replicas stay if possible.
//! [`crate::step`] determines the steps toward this goal. Start at [`Replicas::settle`].

mod balance;

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{NodeId, PartitionId};

use crate::cluster::Cluster;

/// The replica sets selected so far.
pub(crate) struct Replicas<'a> {
    cluster: &'a Cluster,
    wanted: usize,
    sets: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The number of replicas on each node that can have any.
    load: BTreeMap<NodeId, usize>,
    /// The number of partitions that two nodes have in common, in both orders.
    shared: BTreeMap<(NodeId, NodeId), usize>,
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
        };
        for partition in (0..cluster.partitions).map(PartitionId) {
            let goal = cluster.table.get(&partition).map_or(&[][..], |it| it.goal());
            goal.iter().for_each(|node| replicas.add(partition, *node));
            // A different order would be a change.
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

    /// Whether the replicas must not change. Does not apply to partitions that have not been placed
    /// yet.
    fn is_frozen(&self, partition: PartitionId) -> bool {
        self.cluster.rule(partition).placement_frozen && !self.sets[&partition].is_empty()
    }

    /// Takes back the move to a learner that has died, is stopping or is drained. The voter that it should have
    /// replaced is kept. If that voter has to leave, [`Self::fill`] finds another successor.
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

    /// Keeps a replica that was about to leave, in place of one that has died during the change.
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
            if let Some(best) = self.best_node(&others)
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
            // The location of a replica that leaves is free for its successor.
            let mut kept = self.sets[&partition].clone();
            kept.retain(|node| self.cluster.keeps_replicas(*node));
            if kept.len() >= self.wanted {
                return;
            }
            let Some(node) = self.best_node(&kept) else {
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
                self.node_at_other_location(set, region_of)
            } else if self.places(set, zone_of) < demanded.zones.min(self.wanted) {
                self.node_at_other_location(set, zone_of)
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

    /// The number of different locations of `set`.
    fn places(&self, set: &[NodeId], place: fn(&str) -> &str) -> usize {
        let known: BTreeSet<&str> = set
            .iter()
            .filter(|node| self.cluster.keeps_replicas(**node))
            .map(|node| place(self.location(*node)))
            .filter(|place| !place.is_empty())
            .collect();
        known.len()
    }

    /// The least loaded node at a location without a replica of `set`.
    fn node_at_other_location(&self, set: &[NodeId], place: fn(&str) -> &str) -> Option<NodeId> {
        let taken = |at: &str| set.iter().any(|node| place(self.location(*node)) == at);
        self.load
            .iter()
            .filter(|(node, _)| self.cluster.takes_replicas(**node))
            .filter(|(node, _)| {
                let at = place(self.location(**node));
                !at.is_empty() && !taken(at)
            })
            .min_by_key(|(node, load)| (**load, **node))
            .map(|(node, _)| *node)
    }

    /// The replica that shares its location with the most others. Prefers replicas that do not
    /// lead.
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

    /// Removes replicas from drained nodes after others have replaced them, and surplus replicas.
    fn shrink(&mut self, partition: PartitionId) {
        loop {
            let set = &self.sets[&partition];
            let kept = set.iter().filter(|node| self.cluster.keeps_replicas(**node)).count();
            let outcast = set.iter().copied().find(|node| !self.cluster.keeps_replicas(*node));
            let gone = match outcast {
                // Never remove the last replicas before there are others.
                Some(node) if kept >= self.wanted && kept > 0 => node,
                // Some successors are missing. Each of the others replaces one replica, because an additional voter
                // would raise the write quorum.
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

    /// Among the replicas that must leave `set`, a lost or dead one, then the one that shares its location with most
    /// others.
    fn first_to_leave(&self, set: &[NodeId]) -> Option<NodeId> {
        let leaving = set.iter().copied().filter(|node| !self.cluster.keeps_replicas(*node));
        leaving.max_by_key(|node| {
            let health = self.cluster.health(*node);
            (health.is_dead().then_some(health), self.neighbours(set, *node))
        })
    }

    /// The node that improves the distribution most, and the least loaded of several.
    fn best_node(&self, set: &[NodeId]) -> Option<NodeId> {
        self.load
            .iter()
            .filter(|(node, _)| self.cluster.takes_replicas(**node) && !set.contains(node))
            .min_by_key(|(node, load)| {
                let neighbours = self.neighbours(set, **node);
                (neighbours, **load, self.shared_with(set, **node), **node)
            })
            .map(|(node, _)| *node)
    }

    /// The number of replicas that `node` has beside the nodes of `set`. Fewer are better: the leaders of a node that
    /// fails then go to many nodes, instead of adding half to the load of two.
    fn shared_with(&self, set: &[NodeId], node: NodeId) -> usize {
        let shared = |other: &NodeId| self.shared.get(&(node, *other));
        set.iter().filter_map(shared).sum()
    }

    /// Whether `set` is spread over locations at least as well with `to` in place of `from`.
    fn keeps_spread(&self, set: &[NodeId], from: NodeId, to: NodeId) -> bool {
        let others: Vec<NodeId> = set.iter().copied().filter(|node| *node != from).collect();
        self.neighbours(&others, to) <= self.neighbours(&others, from)
    }

    /// The least useful replica: a dead one, then one at a location with others, and never the
    /// leader's.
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

    /// How many nodes of `set` share the zone, then the region, of `node`. Fewer are better.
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
        self.load.entry(node).and_modify(|load| *load += 1);
    }

    fn remove(&mut self, partition: PartitionId, node: NodeId) {
        let set = self.sets.entry(partition).or_default();
        set.retain(|other| *other != node);
        for pair in pairs(set, node) {
            self.shared.entry(pair).and_modify(|shared| *shared -= 1);
        }
        self.load.entry(node).and_modify(|load| *load -= 1);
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
