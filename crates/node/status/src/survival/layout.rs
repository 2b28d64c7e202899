//! Which node votes on what and stores what, and the pure function that judges it. Start at [`Layout::survival`].
//!
//! Everything that the cluster needs has the same form, a [`Quorum`]: so many of these nodes. A partition needs a write
//! quorum of its voters, a fence quorum of its open segment for the next takeover, and one complete copy to lead. The
//! metadata plane needs a majority of each set of voters. The tolerance is the smallest reserve of all these quorums.

use std::collections::{BTreeMap, BTreeSet};

use abide_controller::Spread;
use abide_log::fence_quorum;
use abide_types::{Lsn, NodeId, PartitionId, Role};

use super::verdict::{PartitionVerdict, Survival, Tolerance, Verdict};

/// The input of [`Self::survival`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The members. Any other node was removed, and counts as down.
    pub(super) nodes: BTreeMap<NodeId, Node>,
    /// The pairs of running nodes that cannot reach each other.
    pub(super) broken_links: Vec<(NodeId, NodeId)>,
    /// One set of metadata voters, or two during a change. Empty if no metadata server answers.
    pub(super) voter_sets: Vec<Quorum>,
    pub(super) partitions: BTreeMap<PartitionId, Partition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) liveness: Liveness,
    /// `region.zone`, or empty if it is unknown.
    pub(super) location: String,
    /// Whether its log server rejects records.
    pub(super) is_full: bool,
    /// The roles of its last start. A node that has dropped a role answers, but casts no vote for it.
    pub(super) roles: Vec<Role>,
}

/// Whether a node can take part in a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// It answers.
    Up,
    /// It answers, but is about to exit. It keeps the cluster serving, and adds nothing to the tolerance.
    Stopping,
    /// It does not answer.
    Down,
}

/// A condition that holds while `needed` of `nodes` work.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The nodes that count.
    pub nodes: BTreeSet<NodeId>,
    /// How many of them must work.
    pub needed: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Partition {
    /// The node that has taken over the current epoch. Without one, the partition needs a takeover.
    pub(super) leader: Option<NodeId>,
    /// The voters of the current epoch whose acknowledgements count.
    pub(super) write: Quorum,
    /// The voters of the open segment that still have its disk.
    pub(super) fence: Quorum,
    /// The fence quorum of the current epoch's segment, while that segment does not exist yet.
    pub(super) next_fence: Option<Quorum>,
    /// The voters whose log server has stored no records for some time.
    pub(super) stalled: BTreeSet<NodeId>,
    /// Whether the log lacks its first records, so that it cannot rebuild a store.
    pub(super) is_trimmed: bool,
    pub(super) closed: Vec<ClosedSegment>,
    /// The stores of the voters. A store that is being rebuilt has no entry.
    pub(super) stores: BTreeMap<NodeId, Store>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClosedSegment {
    /// The LSN after its last record.
    pub(super) end: Lsn,
    /// The nodes that it was written to.
    pub(super) members: BTreeSet<NodeId>,
    /// The members that store it up to its end.
    pub(super) holders: BTreeSet<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Store {
    /// The last applied record.
    pub(super) applied: Lsn,
    /// The last record whose effects survive a crash.
    pub(super) durable: Lsn,
    pub(super) condition: Condition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// It follows the log closely.
    Current,
    /// It is far behind, or the log on its node is damaged.
    Lacking,
    /// Some of its files are damaged. The last copy keeps serving what it can.
    Damaged,
    /// It is intact, but applies no more records.
    Stopped,
}

impl Layout {
    /// Says for the metadata plane and for each partition whether it serves, and how many more failures it survives.
    pub fn survival(&self) -> Survival {
        let partitions = self.partitions.iter();
        Survival {
            metadata: self.judge_metadata(),
            ingress: self.judge_ingress(),
            partitions: partitions.map(|(id, partition)| (*id, self.judge(partition))).collect(),
        }
    }

    /// The layout if `node` had another liveness.
    #[must_use]
    pub fn with(mut self, node: NodeId, liveness: Liveness) -> Self {
        self.nodes.entry(node).and_modify(|entry| entry.liveness = liveness);
        self
    }

    /// The layout after all members have returned, all takeovers have ended and all copies are complete.
    #[must_use]
    pub fn healed(mut self) -> Self {
        self.nodes.values_mut().for_each(|node| node.liveness = Liveness::Up);
        self.partitions.values_mut().for_each(Partition::catch_up);
        self
    }

    /// The sets of metadata voters, each with its majority.
    pub fn voter_sets(&self) -> &[Quorum] {
        &self.voter_sets
    }

    /// The voters of `partition` that answer.
    pub fn live_voters(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let voters = self.partitions.get(&partition).into_iter();
        let voters = voters.flat_map(|partition| partition.write.nodes.iter().copied());
        voters.filter(|node| self.works_as(*node, Role::LogServer)).collect()
    }

    /// The members that have a vote or needed records of `partition`, but are down or lack a role.
    pub(crate) fn awaited(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let Some(partition) = self.partitions.get(&partition) else {
            return BTreeSet::new();
        };
        let applied = partition.stores.values().map(|store| store.applied).max().unwrap_or(Lsn::ZERO);
        let needed = partition.closed.iter().filter(|segment| applied.next() < segment.end);
        let mut nodes = &partition.write.nodes | &partition.fence.nodes;
        nodes.extend(needed.flat_map(|segment| &segment.members));
        let works = |node: NodeId| self.works_as(node, Role::LogServer) && self.works_as(node, Role::Worker);
        nodes.retain(|node| self.nodes.contains_key(node) && !works(*node));
        nodes
    }

    /// The voters of `partition` that have yet to read a closed segment from other nodes.
    pub(crate) fn borrowers(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let Some(partition) = self.partitions.get(&partition) else {
            return BTreeSet::new();
        };
        let stores = partition.stores.iter();
        let borrowing = stores.filter(|(node, store)| partition.borrows(**node, store.applied));
        borrowing.map(|(node, _)| *node).collect()
    }

    /// Whether a segment of `partition` has lost a replica to a removal, and the voters do not make up for it yet.
    pub(crate) fn depends_on_removed_node(&self, partition: PartitionId) -> bool {
        let Some(partition) = self.partitions.get(&partition) else {
            return false;
        };
        let has_removed = |nodes: &BTreeSet<NodeId>| nodes.iter().any(|node| !self.nodes.contains_key(node));
        let is_needed = |segment: &ClosedSegment| {
            let mut voters = partition.write.nodes.iter().filter(|node| self.answers(**node));
            voters.any(|node| {
                let store = partition.stores.get(node);
                segment.is_missing_on(*node, store.map_or(Lsn::ZERO, |store| store.durable))
            })
        };
        let mut closed = partition.closed.iter();
        has_removed(&partition.fence.nodes) || closed.any(|segment| has_removed(&segment.members) && is_needed(segment))
    }

    /// The number of zones and regions that `nodes` are in. Nodes without a location are in none.
    pub fn spread(&self, nodes: impl IntoIterator<Item = NodeId>) -> Spread {
        let located = nodes.into_iter().filter_map(|node| self.nodes.get(&node));
        let mut zones: BTreeSet<&str> = located.map(|node| node.location.as_str()).collect();
        zones.remove("");
        let regions: BTreeSet<_> = zones.iter().map(|zone| zone.split('.').next()).collect();
        Spread { zones: zones.len(), regions: regions.len() }
    }

    /// Whether `node` is a member that is not down.
    pub fn answers(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.liveness != Liveness::Down)
    }

    /// Whether `node` answers and has `role`.
    pub fn works_as(&self, node: NodeId, role: Role) -> bool {
        self.answers(node) && self.nodes[&node].roles.contains(&role)
    }

    fn judge_ingress(&self) -> Option<Tolerance> {
        let nodes = self.nodes.iter().filter(|(_, node)| node.roles.contains(&Role::HttpIngress));
        let any = Quorum { nodes: nodes.map(|(id, _)| *id).collect(), needed: 1 };
        let reserve = (!any.nodes.is_empty()).then(|| self.reserve(&any, Role::HttpIngress))?;
        // An ingress without a location stores nothing, so it must not hide what the data survives.
        Some(Tolerance { zones: reserve.zones.or(Some(reserve.nodes)), ..reserve })
    }

    fn judge_metadata(&self) -> Verdict {
        let sets = &self.voter_sets;
        let voters: BTreeSet<&NodeId> = sets.iter().flat_map(|set| &set.nodes).collect();
        let serves = Quorum::all_met(sets, |node| self.works_as(node, Role::MetadataServer));
        Verdict {
            serves,
            copies: voters.iter().filter(|node| self.works_as(***node, Role::MetadataServer)).count(),
            tolerance: self.tolerance(serves, sets, Role::MetadataServer),
        }
    }

    fn judge(&self, partition: &Partition) -> PartitionVerdict {
        let answers = |node: NodeId| self.works_as(node, Role::LogServer);
        let is_worker = |node: NodeId| answers(node) && self.works_as(node, Role::Worker);
        let stores = || partition.stores.iter().filter(|(node, _)| is_worker(**node));
        let can_fence = partition.fence.is_met(answers);
        let has_leader = partition.leader.is_some_and(is_worker);
        let has_quorum = partition.write.is_met(answers) && (has_leader || can_fence);

        let mut write = partition.write.clone();
        write.nodes.retain(|node| self.nodes.get(node).is_some_and(|node| !node.is_full));
        let can_lead = |(_, store): (&NodeId, &Store)| {
            store.condition != Condition::Stopped && partition.is_readable_after(store.applied, answers)
        };
        let has_store = has_leader || stores().any(can_lead);
        let serves = has_quorum && write.is_met(answers) && has_store;

        let copies = |position: fn(&Store) -> Lsn| -> BTreeSet<NodeId> {
            let complete = stores().filter(|(node, store)| {
                store.condition == Condition::Current
                    && partition.fence.nodes.contains(*node)
                    && !partition.stalled.contains(*node)
                    && !partition.borrows(**node, position(store))
            });
            complete.map(|(node, _)| *node).collect()
        };
        let one_copy = Quorum { nodes: copies(|store| store.applied), needed: 1 };
        let count = one_copy.nodes.len();
        write.nodes.retain(|node| !partition.stalled.contains(node));
        let mut quorums = vec![write, partition.fence.clone(), one_copy];
        quorums.extend(partition.next_fence.clone());

        let intact = stores().filter(|(_, store)| store.condition != Condition::Damaged);
        let best = intact.map(|(_, store)| store.durable).max();
        let start = best.or((!partition.is_trimmed).then_some(Lsn::ZERO));
        PartitionVerdict {
            verdict: Verdict { serves, copies: count, tolerance: self.tolerance(serves, &quorums, Role::LogServer) },
            has_quorum,
            has_store,
            has_all_records: can_fence && start.is_some_and(|start| partition.is_readable_after(start, answers)),
            flushed_copies: copies(|store| store.durable).len(),
        }
    }

    /// The failures that leave all `quorums` met. A part that does not serve tolerates none.
    fn tolerance(&self, serves: bool, quorums: &[Quorum], role: Role) -> Tolerance {
        let reserves = quorums.iter().map(|quorum| self.reserve(quorum, role));
        let reserve = reserves.reduce(Tolerance::and);
        reserve
            .filter(|_| serves)
            .unwrap_or(Tolerance { nodes: 0, zones: reserve.and_then(|reserve| reserve.zones).map(|_| 0) })
    }

    /// The failures that leave `quorum` met, if they hit the zones with the most of its nodes.
    fn reserve(&self, quorum: &Quorum, role: Role) -> Tolerance {
        let members = || quorum.nodes.iter().filter_map(|id| Some((*id, self.nodes.get(id)?)));
        let mut working: BTreeMap<NodeId, &Node> = members().collect();
        working.retain(|_, node| node.liveness == Liveness::Up && node.roles.contains(&role));
        // Two nodes without a link cannot form a quorum together.
        for (one, other) in &self.broken_links {
            if working.contains_key(one) {
                working.remove(other);
            }
        }
        let nodes = working.len().saturating_sub(quorum.needed);
        let mut by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        for node in working.values() {
            *by_zone.entry(node.location.as_str()).or_default() += 1;
        }
        let mut sizes: Vec<usize> = by_zone.into_values().collect();
        sizes.sort_unstable();
        let zones = sizes.iter().rev().scan(nodes, |left, size| {
            *left = left.checked_sub(*size)?;
            Some(())
        });
        let is_located = members().all(|(_, node)| !node.location.is_empty());
        Tolerance { nodes, zones: is_located.then(|| zones.count()) }
    }
}

impl Quorum {
    /// More than half of `nodes`.
    pub fn majority(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let nodes: BTreeSet<NodeId> = nodes.into_iter().collect();
        Self { needed: nodes.len() / 2 + 1, nodes }
    }

    /// Whether there are `quorums`, and enough nodes of each one work.
    pub fn all_met(quorums: &[Self], works: impl Fn(NodeId) -> bool) -> bool {
        !quorums.is_empty() && quorums.iter().all(|quorum| quorum.is_met(&works))
    }

    fn is_met(&self, works: impl Fn(NodeId) -> bool) -> bool {
        self.needed <= self.nodes.iter().filter(|node| works(**node)).count()
    }
}

impl Partition {
    /// Grants a new epoch to `voters`. Its leader has yet to fence the open segment.
    pub(super) fn begin_epoch(&mut self, voters: &[NodeId], write_quorum: usize) {
        let quorum = |needed| Quorum { nodes: voters.iter().copied().collect(), needed };
        self.leader = None;
        self.write = quorum(write_quorum.max(1));
        self.next_fence = Some(quorum(fence_quorum(voters.len(), write_quorum.max(1))));
    }

    /// Ends the takeover of the current epoch, and gives each voter a complete copy.
    pub(super) fn catch_up(&mut self) {
        if let Some(fence) = self.next_fence.take() {
            self.fence = fence;
        }
        let complete = Store { applied: Lsn::ZERO, durable: Lsn::ZERO, condition: Condition::Current };
        self.stores = self.write.nodes.iter().map(|node| (*node, complete)).collect();
        self.closed.clear();
        self.stalled.clear();
    }

    /// Whether `node` needs a closed segment from another node to continue after the record `last`.
    fn borrows(&self, node: NodeId, last: Lsn) -> bool {
        self.closed.iter().any(|segment| segment.is_missing_on(node, last))
    }

    /// Whether each closed segment with records after `last` has a holder that works.
    fn is_readable_after(&self, last: Lsn, works: impl Fn(NodeId) -> bool) -> bool {
        let mut needed = self.closed.iter().filter(|segment| last.next() < segment.end);
        needed.all(|segment| segment.holders.iter().any(|node| works(*node)))
    }
}

impl ClosedSegment {
    fn is_missing_on(&self, node: NodeId, last: Lsn) -> bool {
        last.next() < self.end && !self.holders.contains(&node)
    }
}
