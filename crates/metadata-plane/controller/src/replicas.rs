//! Selects the nodes that should finally store each partition. Existing replicas stay if possible.
//! [`crate::step`] determines the steps toward this goal. Start at [`Replicas::settle`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Health};
use crate::step::exchanges;

/// The replica sets selected so far.
pub(crate) struct Replicas<'a> {
    cluster: &'a Cluster,
    wanted: usize,
    sets: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The number of replicas on each node that can have any.
    load: BTreeMap<NodeId, usize>,
}

impl<'a> Replicas<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        let mut load: BTreeMap<NodeId, usize> = cluster
            .nodes
            .keys()
            .filter(|node| cluster.keeps_replicas(**node))
            .map(|node| (*node, 0))
            .collect();
        let mut sets = BTreeMap::new();
        for partition in (0..cluster.partitions).map(PartitionId) {
            let set = cluster
                .table
                .get(&partition)
                .map(|placement| placement.goal().to_vec())
                .unwrap_or_default();
            for node in &set {
                if let Some(count) = load.get_mut(node) {
                    *count += 1;
                }
            }
            sets.insert(partition, set);
        }
        Self {
            cluster,
            wanted: cluster.replicas_wanted(),
            sets,
            load,
        }
    }

    pub(crate) fn settle(mut self) -> BTreeMap<PartitionId, Vec<NodeId>> {
        for partition in (0..self.cluster.partitions).map(PartitionId) {
            if self.is_frozen(partition) {
                continue;
            }
            self.fill(partition);
            self.spread(partition);
            self.shrink(partition);
        }
        self.balance();
        self.sets
    }

    /// Whether the replicas must not change. Does not apply to partitions that have not been placed
    /// yet.
    fn is_frozen(&self, partition: PartitionId) -> bool {
        self.cluster.rule(partition).placement_frozen && !self.sets[&partition].is_empty()
    }

    /// Adds replicas until the partition has enough on nodes that can keep them.
    fn fill(&mut self, partition: PartitionId) {
        loop {
            let set = &self.sets[&partition];
            let kept = set
                .iter()
                .filter(|node| self.cluster.keeps_replicas(**node))
                .count();
            if kept >= self.wanted {
                return;
            }
            let Some(node) = self.best_node(set) else {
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
        set.iter()
            .copied()
            .filter(|node| Some(*node) != pinned && self.cluster.keeps_replicas(*node))
            .max_by_key(|node| {
                let others: Vec<NodeId> =
                    set.iter().copied().filter(|other| other != node).collect();
                (
                    self.neighbours(&others, *node),
                    Some(*node) != leader,
                    *node,
                )
            })
    }

    /// Removes replicas from drained nodes after others have replaced them, and surplus replicas.
    fn shrink(&mut self, partition: PartitionId) {
        loop {
            let set = &self.sets[&partition];
            let kept = set
                .iter()
                .filter(|node| self.cluster.keeps_replicas(**node))
                .count();
            let outcast = set
                .iter()
                .copied()
                .find(|node| !self.cluster.keeps_replicas(*node));
            let gone = match outcast {
                // Never remove the last replicas before there are others.
                Some(node) if kept >= self.wanted && kept > 0 => node,
                None if kept > self.wanted && self.wanted > 0 => match self.least_useful(partition)
                {
                    Some(node) => node,
                    None => return,
                },
                _ => return,
            };
            self.remove(partition, gone);
        }
    }

    /// The node that improves the distribution most, and the least loaded of several.
    fn best_node(&self, set: &[NodeId]) -> Option<NodeId> {
        self.load
            .iter()
            .filter(|(node, _)| self.cluster.takes_replicas(**node) && !set.contains(node))
            .min_by_key(|(node, load)| (self.neighbours(set, **node), **load, **node))
            .map(|(node, _)| *node)
    }

    /// The least useful replica: a dead one, then one at a location with others, and never the
    /// leader's.
    fn least_useful(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.leader(partition);
        let pinned = self.cluster.rule(partition).pinned;
        let set = &self.sets[&partition];
        set.iter()
            .copied()
            .filter(|node| Some(*node) != leader && Some(*node) != pinned)
            .max_by_key(|node| {
                let others: Vec<NodeId> =
                    set.iter().copied().filter(|other| other != node).collect();
                (
                    self.health(*node),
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
        let same = |near: &dyn Fn(&str) -> bool| {
            set.iter()
                .filter(|other| near(self.location(**other)))
                .count()
        };
        (
            same(&|other| other == location),
            same(&|other| region_of(other) == region),
        )
    }

    /// Moves replicas from the most loaded to the least loaded nodes within the budget.
    fn balance(&mut self) {
        let mut touched = BTreeSet::new();
        let under_way = exchanges(self.cluster);
        while touched.len() + under_way < self.cluster.budget.replicas {
            let Some((partition, from, to)) = self.improvement(&touched) else {
                return;
            };
            self.remove(partition, from);
            self.add(partition, to);
            touched.insert(partition);
        }
    }

    /// A partition that can move a replica from a more loaded to a less loaded node. Prefers
    /// replicas that do not lead, because the leader must move with its replica.
    fn improvement(
        &self,
        touched: &BTreeSet<PartitionId>,
    ) -> Option<(PartitionId, NodeId, NodeId)> {
        let leads = |partition, node| self.leader(partition) == Some(node);
        let frozen = |partition| self.cluster.rule(partition).leadership_frozen;
        let movable = |partition, from, leaders: bool| {
            !touched.contains(&partition)
                && (!leads(partition, from) || (leaders && !frozen(partition)))
        };
        self.improvement_among(|partition, from| movable(partition, from, false))
            .or_else(|| self.improvement_among(|partition, from| movable(partition, from, true)))
    }

    fn improvement_among(
        &self,
        allowed: impl Fn(PartitionId, NodeId) -> bool,
    ) -> Option<(PartitionId, NodeId, NodeId)> {
        let takers = self.load.iter().filter(|(node, _)| {
            self.cluster.takes_replicas(**node) && self.health(**node) == Health::Stable
        });
        let mut takers: Vec<(usize, NodeId)> = takers.map(|(node, load)| (*load, *node)).collect();
        takers.sort_unstable();
        let mut givers: Vec<(usize, NodeId)> = self
            .load
            .iter()
            // A dead node keeps its replicas for its return.
            .filter(|(node, _)| self.health(**node).answers())
            .map(|(node, load)| (*load, *node))
            .collect();
        givers.sort_unstable_by(|left, right| right.cmp(left));
        for (most, from) in &givers {
            for (least, to) in &takers {
                if most < &(least + 2) {
                    break;
                }
                let movable = self.sets.keys().copied().find(|partition| {
                    allowed(*partition, *from) && self.may_move(*partition, *from, *to)
                });
                if let Some(partition) = movable {
                    return Some((partition, *from, *to));
                }
            }
        }
        None
    }

    fn may_move(&self, partition: PartitionId, from: NodeId, to: NodeId) -> bool {
        let set = &self.sets[&partition];
        let rule = self.cluster.rule(partition);
        if !set.contains(&from) || set.contains(&to) {
            return false;
        }
        if rule.placement_frozen || rule.pinned == Some(from) {
            return false;
        }
        // Move one replica at a time.
        let settled = set.iter().all(|node| {
            self.health(*node).answers() && !self.cluster.behind.contains(&(partition, *node))
        });
        if !settled {
            return false;
        }
        let others: Vec<NodeId> = set.iter().copied().filter(|node| *node != from).collect();
        self.neighbours(&others, to) <= self.neighbours(&others, from)
    }

    fn add(&mut self, partition: PartitionId, node: NodeId) {
        if let Some(set) = self.sets.get_mut(&partition) {
            set.push(node);
            set.sort_unstable();
        }
        *self.load.entry(node).or_default() += 1;
    }

    fn remove(&mut self, partition: PartitionId, node: NodeId) {
        if let Some(set) = self.sets.get_mut(&partition) {
            set.retain(|other| *other != node);
        }
        if let Some(load) = self.load.get_mut(&node) {
            *load = load.saturating_sub(1);
        }
    }

    fn leader(&self, partition: PartitionId) -> Option<NodeId> {
        let leader = self.cluster.table.get(&partition)?.leader?;
        self.cluster.leads(leader).then_some(leader.node)
    }

    fn health(&self, node: NodeId) -> Health {
        self.cluster
            .nodes
            .get(&node)
            .map_or(Health::Lost, |member| member.health)
    }

    fn location(&self, node: NodeId) -> &str {
        self.cluster
            .nodes
            .get(&node)
            .map_or("", |member| member.location.as_str())
    }
}

fn region_of(location: &str) -> &str {
    location.split('.').next().unwrap_or_default()
}

fn zone_of(location: &str) -> &str {
    location
}
