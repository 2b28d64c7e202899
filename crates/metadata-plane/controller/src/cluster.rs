//! The state of the cluster, as the planner sees it.
//!
//! [`crate::observed`] builds a [`Cluster`] from the metadata, the health of the nodes and their reports. The driver
//! adds what it has tracked over time, such as overdue takeovers.

use std::collections::{BTreeMap, BTreeSet};

use abide_clock::Instant;
use abide_log::fence_quorum;
use abide_rpc::NodeLiveness;
use abide_types::{Epoch, Generation, NodeId, NodeIncarnation, PartitionId};

use crate::space::{ReplicaReport, Space};

/// All inputs of a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Replicas per partition; `None` selects three, or the number of nodes if there are fewer.
    pub replicas: Option<usize>,
    /// Number of disks that must store a record before it is committed; `None` selects a majority
    /// of the replicas.
    pub write_quorum: Option<usize>,
    /// Minimum number of zones and regions for the replicas of a partition, as far as nodes are
    /// available there.
    pub spread: Spread,
    /// The number of partitions.
    pub partitions: u16,
    /// All members, including dead ones.
    pub nodes: BTreeMap<NodeId, ClusterNode>,
    /// The partition table. Partitions without an entry have not been placed yet.
    pub table: BTreeMap<PartitionId, Placement>,
    /// The replicas that have reported that they have not caught up. Such a replica leads only if no other replica can.
    pub behind: BTreeSet<(PartitionId, NodeId)>,
    /// The replicas that have reported that they have all records.
    ///
    /// A replica that is neither here nor in `behind` has not reported yet. It may lead if necessary, but no other
    /// replica is removed because of it.
    pub caught_up: BTreeSet<(PartitionId, NodeId)>,
    /// The other replicas that have reported a complete copy: their store and their own log server have all records
    /// before the open segment. Unlike `caught_up`, this can be true while the partition has stopped.
    pub complete: BTreeSet<(PartitionId, NodeId)>,
    /// What the next takeover of each log has to fence. Without an entry, the voters in the table count.
    pub fences: BTreeMap<PartitionId, Fence>,
    /// The nodes that recently failed to take over the log of a partition in time. Such a node leads that partition
    /// only if no other replica can.
    pub overdue: BTreeSet<(PartitionId, NodeIncarnation)>,
    /// Partitions whose leader has not taken over the log yet.
    pub taking_over: BTreeSet<PartitionId>,
    /// The nodes that are running but should not lead, because of their clock or their links.
    pub unfit: BTreeMap<NodeId, Unfit>,
    /// When the leader of each partition last moved to another node, as far as this is known. Balancing first moves the
    /// partitions that have stayed in place for the longest time.
    pub moved_at: BTreeMap<PartitionId, Instant>,
    /// The room on the disks, without which no copy begins.
    pub space: Space,
    /// The pins and freezes that operators have set.
    pub rules: BTreeMap<PartitionId, Rule>,
    /// The limits on the number of moves that one node takes part in at a time.
    pub limits: MoveLimits,
    /// Whether the plan may contain moves that only improve the balance or the spread over locations.
    pub balances: bool,
}

/// The voters of a log's open segment. They differ from those in the table until a takeover has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fence {
    /// The voters.
    pub voters: Vec<NodeId>,
    /// How many of them must reply to a takeover.
    pub needed: usize,
}

/// Why a running node should not lead. The variants are ordered from the least to the most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// The node's clock differs from that of the majority, so the node depends on others for its time.
    WrongClock,
    /// A node that is cut off cannot reach this node, but does reach a majority. That node could still serve clients if
    /// the leaders were elsewhere.
    PartlyReachable,
    /// The node has broken links, and must give up its partitions so that the remaining leaders all reach each other.
    CutOff,
}

/// The minimum number of locations for the replicas of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spread {
    /// Zones.
    pub zones: usize,
    /// Regions.
    pub regions: usize,
}

/// The rule of an operator for one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rule {
    /// The preferred leader.
    pub pinned: Option<NodeId>,
    /// Keeps the leader while it is available, even if the cluster is unbalanced.
    pub leadership_frozen: bool,
    /// Keeps the replicas, even if their nodes fail.
    pub placement_frozen: bool,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNode {
    /// The node's current generation. A partition whose leader is an earlier generation of the node needs a new leader.
    pub generation: Generation,
    /// `region.zone`, or empty.
    pub location: String,
    /// Whether the node may have replicas. It must be a worker and a log server, and be neither draining nor removed.
    pub eligible: bool,
    /// Whether only its roles keep the node from being eligible. That can be a mistake in its configuration.
    pub lacks_roles: bool,
    /// Whether the node has announced that it is stopping.
    pub leaving: bool,
    /// The node's health, according to the failure detector. A node without a log server counts as lost, because it
    /// can neither vote nor serve the records on its disk.
    pub health: Health,
}

/// The health of a node. The variants are ordered from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// The node has been reachable for long enough to receive partitions for balance.
    Stable,
    /// The node is reachable, but not yet for long. It receives replicas and leaders that need a node, but none for
    /// balance.
    Alive,
    /// This node cannot reach the node, but does not consider it dead. It keeps its partitions, but receives no new
    /// ones.
    Suspect,
    /// The node has failed. Its partitions get new leaders, but it keeps its replicas.
    Dead,
    /// The node has been dead for so long that its replicas are replaced, where the other replicas allow that.
    Lost,
}

impl Health {
    /// What the status, the metrics and the log say about a node with this health.
    pub const fn liveness(self) -> NodeLiveness {
        match self {
            Self::Stable | Self::Alive => NodeLiveness::Alive,
            Self::Suspect => NodeLiveness::Suspect,
            Self::Dead | Self::Lost => NodeLiveness::Dead,
        }
    }

    /// Whether the node's process responds.
    pub const fn answers(self) -> bool {
        matches!(self, Self::Stable | Self::Alive)
    }

    /// Whether the node has failed, so that its partitions need new leaders.
    pub const fn is_dead(self) -> bool {
        matches!(self, Self::Dead | Self::Lost)
    }
}

/// The replicas and the leader of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// Increases with each change of the leader, the voters or the write quorum.
    pub epoch: Epoch,
    /// The leader of this epoch; `None` before the first election.
    pub leader: Option<NodeIncarnation>,
    /// The voters: the nodes that store the segment of this epoch, without duplicates.
    pub replicas: Vec<NodeId>,
    /// The voters after the move that is in progress; empty without a move. Nodes that do not vote yet are learners.
    pub next: Vec<NodeId>,
    /// The write quorum; 0 in placements written by earlier versions.
    pub write_quorum: usize,
}

impl Placement {
    /// Returns the voters that the partition will have after the move in progress, or the current voters without a
    /// move.
    pub fn goal(&self) -> &[NodeId] {
        if self.next.is_empty() { &self.replicas } else { &self.next }
    }

    /// The nodes that copy the partition and do not vote yet.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> {
        self.next.iter().copied().filter(|node| !self.replicas.contains(node))
    }

    /// Whether `node` is a voter or a learner.
    pub fn holds(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.next.contains(&node)
    }
}

/// Limits on the moves that one node takes part in at a time. There is no limit for the whole cluster, so a larger
/// cluster moves more partitions at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveLimits {
    /// The maximum number of copies of partitions that a node receives at a time. The same limit applies to the copies
    /// that it sends.
    pub copies: usize,
    /// The maximum number of partitions that a node takes over at a time. Only moves for balance wait for this limit.
    pub takeovers: usize,
}

impl Default for MoveLimits {
    fn default() -> Self {
        Self { copies: 8, takeovers: 4 }
    }
}

impl Cluster {
    /// Adds what `node` has reported about its disk. The table must be complete.
    pub fn add_space(&mut self, node: NodeId, report: &ReplicaReport) {
        self.space.add(node, report, |partition| {
            self.table.get(&partition).is_some_and(|entry| entry.replicas.contains(&node))
        });
    }

    /// The health of `node`. A node that is not a member is lost.
    pub fn health(&self, node: NodeId) -> Health {
        self.nodes.get(&node).map_or(Health::Lost, |member| member.health)
    }

    /// Returns the node that the table names as the leader of `partition`, even if that node can no longer lead.
    pub fn leader_node(&self, partition: PartitionId) -> Option<NodeId> {
        Some(self.table.get(&partition)?.leader?.node)
    }

    /// Whether `node` can receive a new replica.
    pub fn takes_replicas(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.eligible && !member.leaving && member.health.answers())
    }

    /// Whether `node` can keep its replicas.
    pub fn keeps_replicas(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.eligible && member.health != Health::Lost)
    }

    /// Whether `node` has announced that it is stopping.
    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.leaving)
    }

    /// How many of `nodes` are not dead.
    pub(crate) fn live(&self, nodes: &[NodeId]) -> usize {
        let live = nodes.iter().filter(|node| !self.health(**node).is_dead());
        live.count()
    }

    /// How many of `nodes` are in the zone of `node`. Nodes without a location count as one zone.
    pub(crate) fn in_zone_of(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let zone = |node: NodeId| self.nodes.get(&node).map(|member| &member.location);
        nodes.iter().filter(|other| zone(**other) == zone(node)).count()
    }

    /// The largest number of `nodes` that share a zone.
    pub(crate) fn most_in_a_zone(&self, nodes: &[NodeId]) -> usize {
        let counts = nodes.iter().map(|node| self.in_zone_of(*node, nodes));
        counts.max().unwrap_or_default()
    }

    /// Whether `leader` can remain the leader.
    pub fn leads(&self, leader: NodeIncarnation) -> bool {
        self.nodes.get(&leader.node).is_some_and(|member| {
            member.generation == leader.generation && member.eligible && !member.leaving && !member.health.is_dead()
        })
    }

    /// Whether `node` has an up-to-date replica of `partition`. The node must be a voter or a learner in the table,
    /// must respond, and must have reported that it has caught up.
    pub fn is_settled(&self, partition: PartitionId, node: NodeId) -> bool {
        let placed = self.table.get(&partition).is_some_and(|placement| placement.holds(node));
        placed
            && self.health(node).answers()
            && self.caught_up.contains(&(partition, node))
            && !self.behind.contains(&(partition, node))
    }

    /// Whether the replica of `partition` on `node` responds, and has reported a copy that can fill a new replica.
    pub(crate) fn has_complete_copy(&self, partition: PartitionId, node: NodeId) -> bool {
        let replica = (partition, node);
        self.table.get(&partition).is_some_and(|placement| placement.holds(node))
            && self.health(node).answers()
            && (self.caught_up.contains(&replica) || self.complete.contains(&replica))
    }

    /// Whether enough voters of the open segment run for a takeover of `partition`.
    pub(crate) fn can_take_over(&self, partition: PartitionId, current: &Placement) -> bool {
        match self.fences.get(&partition) {
            Some(fence) => self.live(&fence.voters) >= fence.needed,
            None => self.live(&current.replicas) >= self.fence_quorum_in(current),
        }
    }

    /// The rule for `partition`.
    pub fn rule(&self, partition: PartitionId) -> Rule {
        self.rules.get(&partition).copied().unwrap_or_default()
    }

    /// The write quorum of a segment with this number of replicas.
    pub fn quorum_of(&self, replicas: usize) -> usize {
        let quorum = match self.write_quorum {
            Some(configured) => configured.min(replicas),
            None => replicas / 2 + 1,
        };
        quorum.max(1)
    }

    /// The lowest write quorum that the next step of `partition` may have.
    ///
    /// Only an operator lowers the quorum in force, so failed nodes count here like running ones. For example, three
    /// members keep a quorum of two while two of them are dead, but not after these were drained or removed.
    pub(crate) fn quorum_floor(&self, partition: PartitionId) -> usize {
        self.table.get(&partition).map_or(1, |current| self.quorum_floor_with(partition, current, &current.replicas))
    }

    /// Like [`Self::quorum_floor`], if `voters` were the voters. A node without its roles counts only while it is one of
    /// them, because nothing else tells it from a node that never had these roles.
    pub(crate) fn quorum_floor_with(&self, partition: PartitionId, current: &Placement, voters: &[NodeId]) -> usize {
        let is_home =
            |(node, member): &(&NodeId, &ClusterNode)| member.eligible || member.lacks_roles && voters.contains(node);
        let is_shrunk_by_hand = self.rule(partition).placement_frozen && current.goal().len() < current.replicas.len();
        let intended = if is_shrunk_by_hand {
            current.goal().len()
        } else {
            self.nodes.iter().filter(is_home).take(self.replicas_configured()).count()
        };
        self.quorum_of(intended).min(self.quorum_in(current))
    }

    /// The write quorum of `partition` when a move to `goal` has ended.
    pub(crate) fn quorum_at(&self, partition: PartitionId, goal: &[NodeId]) -> usize {
        self.quorum_of(goal.len()).max(self.quorum_floor(partition))
    }

    /// The number of voters that a write needs in `placement`.
    pub(crate) fn quorum_in(&self, placement: &Placement) -> usize {
        match placement.write_quorum {
            0 => self.quorum_of(placement.replicas.len()),
            quorum => quorum,
        }
    }

    /// Returns the fence quorum of `placement`: the number of its voters that must reply to the next takeover.
    pub(crate) fn fence_quorum_in(&self, placement: &Placement) -> usize {
        fence_quorum(placement.replicas.len(), self.quorum_in(placement))
    }

    /// The number of replicas that each partition has if there are enough nodes.
    pub(crate) fn replicas_configured(&self) -> usize {
        self.replicas.unwrap_or(DEFAULT_REPLICAS)
    }

    /// Returns the number of replicas that each partition should have now. This is the configured number, limited to
    /// the number of nodes that can keep replicas.
    pub fn replicas_wanted(&self) -> usize {
        let homes = self.nodes.keys().filter(|node| self.keeps_replicas(**node)).count();
        self.replicas_configured().min(homes)
    }
}

/// The default number of replicas per partition.
const DEFAULT_REPLICAS: usize = 3;
