//! Builds the [`Layout`] from the metadata and from what the nodes report. Start at [`Layout::of`].
//!
//! The metadata says where data should be, and only the reports say where it is. A copy therefore counts only if its
//! node has reported it.

use std::collections::{BTreeMap, BTreeSet};

use abide_log::{LogChain, Segment, StorageId};
use abide_metadata::{View, keys};
use abide_rpc::proto::cluster::{ClusterStatus, LogStatus, NodeEntry, NodeStatus, PartitionEntry, ReplicaStatus};
use abide_rpc::{Phase, ReplicaRole, ReplicaState};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use super::layout::{ClosedSegment, Condition, Layout, Liveness, Node, Partition, Quorum, Store};

/// A log server that has lacked a committed record for longer cannot be relied on for the next write.
const STALLED_MS: u64 = 5000;

/// The chain of each log that has had a leader.
pub type Chains = BTreeMap<PartitionId, LogChain>;

/// The chains in `view`. Skips invalid ones, which the status of logs reports.
pub fn chains(view: &View) -> Chains {
    let chain = |partition: &PartitionId| {
        let stored = view.raw(&keys::log(*partition))?;
        Some((*partition, LogChain::from_json(&stored.value).ok()?))
    };
    let partitions = view.partition_table.partitions.keys();
    partitions.filter_map(chain).collect()
}

/// The sets of metadata voters, according to the server with the most recent log.
///
/// The term does not show which server that is, because a server without a majority can have the highest term.
pub fn voter_sets<'a>(statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Vec<Quorum> {
    let servers = statuses.into_iter().filter_map(|status| status.metadata_server.as_ref());
    let servers = servers.filter(|server| !server.voters.is_empty());
    let latest = servers.max_by_key(|server| (server.applied, server.last_log, server.voter_sets.len()));
    let sets = latest.into_iter().flat_map(|server| &server.voter_sets);
    sets.map(|set| Quorum::majority(set.voters.iter().copied().map(NodeId))).collect()
}

impl Layout {
    /// The layout of a cluster. A partition without a chain is judged by its entry in the partition table.
    pub fn of(cluster: &ClusterStatus, chains: &Chains) -> Self {
        let nodes = cluster.nodes.iter();
        let reports: Reports<'_> = nodes
            .clone()
            .filter(|node| !node.is_dead())
            .filter_map(|node| Some((NodeId(node.node), node.status.as_ref()?)))
            .collect();
        let mut partitions = BTreeMap::new();
        for number in 0..cluster.partitions_count {
            // The partition stays like this if the table lacks it.
            let mut unplaced = Partition::default();
            unplaced.begin_epoch(&[], 1);
            partitions.insert(PartitionId(number as u16), unplaced);
        }
        for entry in &cluster.partitions {
            let id = PartitionId(entry.partition as u16);
            let observed = Observed { entry, chain: chains.get(&id), reports: &reports };
            partitions.insert(id, observed.partition(write_quorum(cluster, entry)));
        }
        Self {
            nodes: nodes.map(|entry| (NodeId(entry.node), node(entry))).collect(),
            broken_links: cluster.broken_links.iter().map(|link| (NodeId(link.one), NodeId(link.other))).collect(),
            voter_sets: voter_sets(reports.values().copied()),
            partitions,
        }
        .with_planted_flaw()
    }
}

/// The statuses of the nodes that answer.
type Reports<'a> = BTreeMap<NodeId, &'a NodeStatus>;

fn node(entry: &NodeEntry) -> Node {
    let status = entry.status.as_ref().filter(|_| !entry.is_dead());
    Node {
        liveness: match status {
            None => Liveness::Down,
            Some(status) if status.phase() == Some(Phase::Stopping) => Liveness::Stopping,
            Some(_) => Liveness::Up,
        },
        location: entry.location.clone(),
        roles: entry.roles.iter().filter_map(|role| role.parse().ok()).collect(),
        is_full: status.is_some_and(|status| status.disk.as_ref().is_some_and(|disk| disk.is_full)),
    }
}

fn write_quorum(cluster: &ClusterStatus, entry: &PartitionEntry) -> usize {
    match (entry.write_quorum, cluster.write_quorum) {
        (0, 0) => entry.replicas.len() / 2 + 1,
        (0, quorum) | (quorum, _) => entry.replicas.len().min(quorum as usize),
    }
}

/// What is known about one partition.
struct Observed<'a> {
    entry: &'a PartitionEntry,
    chain: Option<&'a LogChain>,
    reports: &'a Reports<'a>,
}

impl Observed<'_> {
    fn partition(&self, write_quorum: usize) -> Partition {
        let voters: Vec<NodeId> = self.entry.replicas.iter().copied().map(NodeId).collect();
        let mut partition = Partition::default();
        partition.begin_epoch(&voters, write_quorum);
        let open = self.chain.and_then(LogChain::last);
        let has_segment = open.is_none_or(|open| self.entry.epoch <= open.epoch().0);
        if has_segment {
            partition.fence = partition.next_fence.take().unwrap_or_default();
            let leader = NodeId(self.entry.leader);
            let replica = self.replica(leader);
            let leads = replica.is_some_and(|replica| {
                replica.role() == ReplicaRole::Leader && replica.state() != ReplicaState::TakingOver
            });
            partition.leader = leads.then_some(leader);
            let copies = replica.iter().flat_map(|replica| &replica.log_copies);
            let stalled = copies.filter(|copy| copy.behind_ms > STALLED_MS);
            partition.stalled = stalled.map(|copy| NodeId(copy.node)).collect();
        }
        if let Some((chain, open)) = self.chain.zip(open) {
            partition.fence = self.fence(open);
            // The acknowledgements of a new disk count only after the chain has recorded it.
            partition.write.nodes.retain(|node| !self.has_other_disk(*node, chain.known_storage(*node)));
            let segments = chain.segments().iter();
            partition.closed = segments.filter_map(|segment| self.closed(segment)).collect();
        }
        partition.is_trimmed = voters.iter().any(|node| self.first_lsn(*node) > Lsn::FIRST);
        let stores = voters.iter().filter_map(|node| Some((*node, self.store(*node)?)));
        partition.stores = stores.collect();
        partition
    }

    fn fence(&self, open: &Segment) -> Quorum {
        let votes = |node: &NodeId| {
            let recorded = open.storage(*node);
            recorded.is_some() && !self.has_other_disk(*node, recorded)
        };
        Quorum { nodes: open.nodes().filter(votes).collect(), needed: open.fence_quorum(Epoch(self.entry.epoch)) }
    }

    fn closed(&self, segment: &Segment) -> Option<ClosedSegment> {
        let end = segment.end()?;
        let holds = |node: &NodeId| {
            self.log(*node).is_some_and(|log| {
                let mut stored = log.segments.iter();
                log.damaged_records == 0
                    && (end.0 <= log.trimmed
                        || stored.any(|held| held.epoch == segment.epoch().0 && end.0 <= held.tail))
            })
        };
        let members: BTreeSet<NodeId> = segment.nodes().collect();
        Some(ClosedSegment { end, holders: members.iter().copied().filter(holds).collect(), members })
    }

    /// The store of `node`, unless it has to be copied from elsewhere.
    fn store(&self, node: NodeId) -> Option<Store> {
        let replica = self.replica(node)?;
        if matches!(replica.state(), ReplicaState::Rebuilding | ReplicaState::Unknown)
            || Lsn(replica.applied).next() < self.first_lsn(node)
        {
            return None;
        }
        let has_damaged_log = self.log(node).is_some_and(|log| log.damaged_records > 0);
        Some(Store {
            applied: Lsn(replica.applied),
            durable: Lsn(replica.durable),
            condition: match replica.state() {
                _ if !replica.damage.is_empty() => Condition::Damaged,
                ReplicaState::Stopped => Condition::Stopped,
                ReplicaState::CatchingUp => Condition::Lacking,
                _ if has_damaged_log => Condition::Lacking,
                _ => Condition::Current,
            },
        })
    }

    /// The first record that `node` can still read.
    fn first_lsn(&self, node: NodeId) -> Lsn {
        let trimmed = self.log(node).map_or(Lsn::FIRST, |log| Lsn(log.trimmed));
        trimmed.max(self.chain.map_or(Lsn::FIRST, LogChain::first_lsn))
    }

    /// Whether `node` reports another disk than the `recorded` one, and has therefore lost its records.
    fn has_other_disk(&self, node: NodeId, recorded: Option<StorageId>) -> bool {
        let disks = recorded.zip(self.log(node));
        disks.is_some_and(|(recorded, log)| recorded.0 != log.storage)
    }

    fn replica(&self, node: NodeId) -> Option<&ReplicaStatus> {
        let mut replicas = self.reports.get(&node)?.replicas.iter();
        replicas.find(|replica| replica.partition == self.entry.partition)
    }

    fn log(&self, node: NodeId) -> Option<&LogStatus> {
        let mut logs = self.reports.get(&node)?.logs.iter();
        logs.find(|log| log.partition == self.entry.partition)
    }
}
