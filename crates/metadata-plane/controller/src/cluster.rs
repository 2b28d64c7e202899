//! The state of the cluster as input of the planner. The driver creates it from documents and the
//! health of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use abide_clock::Instant;
use abide_log::fence_quorum;
use abide_types::{Epoch, Generation, NodeId, NodeIncarnation, PartitionId};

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
    pub nodes: BTreeMap<NodeId, Member>,
    /// The partition table. Partitions without an entry have not been placed yet.
    pub table: BTreeMap<PartitionId, Placement>,
    /// Replicas that have not caught up. They lead only if no other replica can.
    pub behind: BTreeSet<(PartitionId, NodeId)>,
    /// Replicas that have reported that they have all records. A replica in neither set has not
    /// reported yet: it may lead if necessary, but no other replica is removed because of it.
    pub caught_up: BTreeSet<(PartitionId, NodeId)>,
    /// Leaders that did not take over the log in time. They lead only if no other replica can.
    pub overdue: BTreeSet<(PartitionId, NodeIncarnation)>,
    /// Partitions whose leader has not taken over the log yet.
    pub taking_over: BTreeSet<PartitionId>,
    /// Nodes that run, and should not lead.
    pub unfit: BTreeMap<NodeId, Unfit>,
    /// When the leader of each partition last moved to another node, as far as this is known.
    /// Balancing prefers other partitions.
    pub moved_at: BTreeMap<PartitionId, Instant>,
    /// The rules of operators.
    pub rules: BTreeMap<PartitionId, Rule>,
    /// The moves that one node may take part in at a time.
    pub limits: MoveLimits,
    /// Whether the plan may contain moves that only improve the balance.
    pub balances: bool,
    /// Whether the programs of all nodes know learners, so that a new replica can copy a partition without a vote.
    pub has_learners: bool,
}

/// Why a node that runs should not lead. Later variants are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// Its time depends on other nodes.
    WrongClock,
    /// A node that could serve clients otherwise cannot reach it.
    PartlyReachable,
    /// Other leaders cannot reach it.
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
pub struct Member {
    /// Its current generation. Partitions led by earlier generations have no leader.
    pub generation: Generation,
    /// `region.zone`, or empty.
    pub location: String,
    /// Whether it may have replicas: it has the required roles and is neither draining nor removed.
    pub eligible: bool,
    /// Whether it has announced that it is stopping.
    pub leaving: bool,
    /// Its health.
    pub health: Health,
}

/// The health of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Health {
    /// Reachable for long enough to receive more partitions.
    Stable,
    /// Reachable only recently.
    Alive,
    /// Silent for a short time: keeps its partitions, but receives no new ones.
    Suspect,
    /// Failed: leads no partitions, but keeps its replicas.
    Dead,
    /// Failed for so long that its replicas are replaced.
    Lost,
}

impl Health {
    /// The name in command-line output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stable | Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead | Self::Lost => "dead",
        }
    }

    /// Whether the process responds.
    pub const fn answers(self) -> bool {
        matches!(self, Self::Stable | Self::Alive)
    }

    /// Whether its partitions need a new leader.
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
    /// The replicas after the current change.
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

/// The moves that one node may take part in at a time. The cluster has no limit of its own, so a larger one moves more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveLimits {
    /// Copies of partitions that a node receives, and as many that it sends.
    pub copies: usize,
    /// Partitions that a node takes over. Only moves for balance wait for this.
    pub takeovers: usize,
}

impl Default for MoveLimits {
    fn default() -> Self {
        Self { copies: 8, takeovers: 4 }
    }
}

impl Cluster {
    /// The health of `node`. A node that is not a member is lost.
    pub fn health(&self, node: NodeId) -> Health {
        self.nodes.get(&node).map_or(Health::Lost, |member| member.health)
    }

    /// The node that leads `partition` in the table, even if it should not.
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
        nodes.iter().filter(|it| zone(**it) == zone(node)).count()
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

    /// Whether `node` is a voter or a learner of `partition` in the table and has caught up.
    pub fn is_settled(&self, partition: PartitionId, node: NodeId) -> bool {
        let placed = self.table.get(&partition).is_some_and(|placement| placement.holds(node));
        placed
            && self.health(node).answers()
            && self.caught_up.contains(&(partition, node))
            && !self.behind.contains(&(partition, node))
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

    /// The number of voters that a write needs in `placement`.
    pub(crate) fn quorum_in(&self, placement: &Placement) -> usize {
        match placement.write_quorum {
            0 => self.quorum_of(placement.replicas.len()),
            quorum => quorum,
        }
    }

    /// The number of voters that the next takeover needs after `placement`.
    pub(crate) fn fence_quorum_in(&self, placement: &Placement) -> usize {
        fence_quorum(placement.replicas.len(), self.quorum_in(placement))
    }

    /// The number of replicas that each partition has if there are enough nodes.
    pub(crate) fn replicas_configured(&self) -> usize {
        self.replicas.unwrap_or(DEFAULT_REPLICAS)
    }

    /// The number of replicas that each partition should have now.
    pub fn replicas_wanted(&self) -> usize {
        let homes = self.nodes.keys().filter(|node| self.keeps_replicas(**node)).count();
        self.replicas_configured().min(homes)
    }
}

/// The default number of replicas per partition.
const DEFAULT_REPLICAS: usize = 3;
