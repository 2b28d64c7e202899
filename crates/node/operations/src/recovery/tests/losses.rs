//! Describes a cluster after a loss as a list of facts. Start at [`loss`].
//!
//! Each case begins with five nodes. Partition 0 is on the first three, with a write quorum of two. Its chain has the
//! segments 1..50 and 50.., and no node answers until the case says what it has.

use std::ops::Range;
use std::sync::Arc;

use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_metadata::{NodeEntry, NodeState};
use abide_rpc::proto::cluster::{FormerStore, LogStatus, NodeStatus, ReplicaStatus, SegmentStatus, StoreEnd};
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::{PartitionCopy, SnapshotCopies};
use abide_types::{Epoch, Lsn, NodeId, PartitionId, Role};

use crate::recovery::facts::{Facts, PartitionFacts};
use crate::samples;

#[derive(Debug, Clone)]
pub(super) enum Fact {
    /// The node answers with a new disk.
    Empty(u32),
    /// The node has its disk, with these records.
    Log(u32, Range<u64>),
    Store(u32, u64),
    DamagedStore(u32, u64),
    Loading(u32),
    Leads(u32),
    ProvenFormer(u32, u64),
    UnprovenFormer(u32, u64),
    Snapshot(u64),
    UnprovenSnapshot(u64),
    UnreadableRepository,
    Starting(u32),
    WithoutRoles(u32),
    Zone(u32, &'static str),
    Configured(u8, u8),
    /// The metadata is from before a move from these nodes.
    StaleVoters([u32; 2]),
    /// A recovery has continued the log at this record, on the first three nodes.
    RecoveredAt(u64),
    AcceptsUnproven,
    /// The directories were put back from copies of different moments.
    OldCopies,
    /// The metadata has no majority, and is recovered first.
    RecoversMetadata,
    /// Only the log servers have the chain.
    LostChain,
    /// The epoch in the partition table.
    Granted(u64),
    /// The write quorum of the open segment.
    Quorum(u8),
    /// The node receives the records of the open segment without a vote.
    NoVote(u32),
    /// The partition moves to the node.
    Learner(u32),
    Roles(u32, &'static [Role]),
    Draining(u32),
    /// The tail of the first segment on the node.
    FirstTail(u32, u64),
    /// The node has never received the segment of this epoch.
    Lacks(u32, u64),
    /// The commit position that the node knows.
    Committed(u32, u64),
    Promised(u32, u64),
    /// The state of the node's replica.
    State(u32, &'static str),
    /// The node has not started its replica yet.
    Opening(u32),
    /// The node's store has followed the recovery of this epoch.
    KnowsRecovery(u32, u64),
    /// The epoch of the last record in the node's former store.
    FormerEpoch(u32, u64),
    /// The node's former store has followed the recovery of this epoch.
    FormerKnowsRecovery(u32, u64),
    FullDisk(u32),
    /// The cluster was restored from a backup of this record.
    Backup(u64),
}

use Fact::*;

/// Two of the three replicas are lost, and one spare node runs.
pub(super) const ONE_LEFT: &[Fact] = &[Log(3, 1..90), Store(3, 80), Empty(4)];
/// All replicas are lost, and two spare nodes run.
pub(super) const NONE_LEFT: &[Fact] = &[Empty(4), Empty(5)];

pub(super) fn loss(case: &[Fact]) -> Facts {
    let mut facts = cluster();
    for fact in case {
        add(&mut facts, fact.clone());
    }
    facts
}

/// A cluster with the partitions 0 and 1, which have equal chains.
pub(super) fn two_partitions(first: &[Fact], second: &[Fact]) -> Facts {
    let mut facts = loss(first);
    let mut second = loss(second);
    facts.partitions.push(PartitionFacts { id: PartitionId(1), ..second.partitions.remove(0) });
    for (node, added) in second.statuses {
        let NodeStatus { logs, replicas, former_stores, .. } = added.unwrap();
        let both = status(&mut facts, node.0);
        both.logs.extend(logs.into_iter().map(|log| LogStatus { partition: 1, ..log }));
        both.replicas.extend(replicas.into_iter().map(|replica| ReplicaStatus { partition: 1, ..replica }));
        both.former_stores.extend(former_stores.into_iter().map(|store| FormerStore { partition: 1, ..store }));
    }
    facts
}

pub(super) fn segment(epoch: u64, base: u64) -> Segment {
    let members = [1, 2, 3].map(|node| SegmentReplica { node: NodeId(node), storage: Some(StorageId(1)) });
    Segment::open(Epoch(epoch), Lsn(base), members.into(), 2).unwrap()
}

fn cluster() -> Facts {
    let sample = samples::cluster(5);
    let id = PartitionId(0);
    let mut entry = sample.table.partitions[&id].clone();
    entry.epoch = Epoch(2);
    entry.write_quorum = 2;
    let chain = LogChain::default().extended(segment(1, 1)).extended(segment(2, 50));
    let partition =
        PartitionFacts { id, entry, version: 1, chain, is_chain_lost: false, snapshots: SnapshotCopies::default() };
    Facts {
        nodes: sample.nodes,
        replication: sample.document.replication,
        partitions: vec![partition],
        ..Facts::default()
    }
}

pub(super) fn status(facts: &mut Facts, node: u32) -> &mut NodeStatus {
    let has_replica = facts.partitions[0].entry.holds(NodeId(node));
    let replica = ReplicaStatus { state: "active".to_owned(), epoch: 2, ..ReplicaStatus::default() };
    let empty = NodeStatus {
        logs: vec![LogStatus::default()],
        replicas: has_replica.then_some(replica).into_iter().collect(),
        ..NodeStatus::default()
    };
    facts.statuses.entry(NodeId(node)).or_insert(Ok(empty)).as_mut().unwrap()
}

fn store(facts: &mut Facts, node: u32) -> &mut StoreEnd {
    status(facts, node).replicas[0].store.get_or_insert_default()
}

fn member(facts: &mut Facts, node: u32) -> &mut NodeEntry {
    Arc::make_mut(&mut facts.nodes).nodes.get_mut(&NodeId(node)).unwrap()
}

fn replace_open_segment(partition: &mut PartitionFacts, without_vote: Option<u32>, write_quorum: u8) {
    let mut members = segment(2, 50).members().to_vec();
    for member in &mut members {
        member.storage.take_if(|_| Some(member.node.0) == without_vote);
    }
    let open = Segment::open(Epoch(2), Lsn(50), members, write_quorum.into()).unwrap();
    partition.chain = LogChain::default().extended(segment(1, 1)).extended(open);
    partition.entry.write_quorum = write_quorum;
}

pub(super) fn add(facts: &mut Facts, fact: Fact) {
    let is_proven = matches!(fact, ProvenFormer(..) | Snapshot(_) | Backup(_));
    let kind = if matches!(fact, Backup(_)) { Kind::Backup } else { Kind::Snapshot };
    match fact {
        Empty(node) => _ = status(facts, node),
        Log(node, records) => {
            let stored = |epoch, base| SegmentStatus { epoch, base, tail: records.end.max(base), committed: 0 };
            let segments = vec![stored(1, 1), stored(2, 50)];
            status(facts, node).logs[0] =
                LogStatus { storage: 1, trimmed: records.start, segments, ..LogStatus::default() };
        }
        Store(node, applied) => store(facts, node).applied = applied,
        DamagedStore(node, applied) => {
            store(facts, node).applied = applied;
            status(facts, node).replicas[0].applied = applied;
            status(facts, node).replicas[0].damage = "a wrong checksum".to_owned();
        }
        Loading(node) => store(facts, node).is_loading = true,
        Leads(node) => status(facts, node).replicas[0].role = "leader".to_owned(),
        ProvenFormer(node, applied) | UnprovenFormer(node, applied) => {
            status(facts, node).former_stores.push(FormerStore {
                applied,
                is_proven,
                epoch: 2,
                ..FormerStore::default()
            });
        }
        Snapshot(applied) | UnprovenSnapshot(applied) | Backup(applied) => {
            let copy = PartitionCopy { kind: kind.into(), applied, is_proven, ..PartitionCopy::default() };
            facts.partitions[0].snapshots.copies.push(copy);
        }
        UnreadableRepository => facts.partitions[0].snapshots.problem = "refused".to_owned(),
        WithoutRoles(node) => member(facts, node).roles.clear(),
        Starting(node) => _ = facts.processes.starting.insert(NodeId(node)),
        Zone(node, zone) => member(facts, node).location = zone.to_owned(),
        Configured(replicas, write_quorum) => {
            facts.replication.replicas = replicas;
            facts.replication.write_quorum = write_quorum;
        }
        StaleVoters(voters) => {
            facts.partitions[0].entry.replicas = voters.map(NodeId).into();
            facts.partitions[0].is_chain_lost = true;
        }
        RecoveredAt(at) => {
            let chain = &mut facts.partitions[0].chain;
            *chain = chain.continued(Lsn(at), segment(chain.epoch().next().0, at));
        }
        AcceptsUnproven => {}
        OldCopies => facts.revokes_votes = true,
        RecoversMetadata => facts.recovers_metadata = true,
        LostChain => facts.partitions[0].is_chain_lost = true,
        Granted(epoch) => facts.partitions[0].entry.epoch = Epoch(epoch),
        Quorum(write_quorum) => replace_open_segment(&mut facts.partitions[0], None, write_quorum),
        NoVote(node) => replace_open_segment(&mut facts.partitions[0], Some(node), 2),
        Learner(node) => facts.partitions[0].entry.next = [1, 2, node].map(NodeId).into(),
        Roles(node, roles) => member(facts, node).roles = roles.to_vec(),
        Draining(node) => member(facts, node).state = NodeState::Draining,
        FirstTail(node, tail) => status(facts, node).logs[0].segments[0].tail = tail,
        Lacks(node, epoch) => status(facts, node).logs[0].segments.retain(|stored| stored.epoch != epoch),
        Committed(node, end) => status(facts, node).logs[0].segments[1].committed = end,
        Promised(node, epoch) => status(facts, node).logs[0].promised = epoch,
        State(node, state) => status(facts, node).replicas[0].state = state.to_owned(),
        Opening(node) => status(facts, node).replicas.clear(),
        KnowsRecovery(node, epoch) => store(facts, node).last_recovery = epoch,
        FormerEpoch(node, epoch) => status(facts, node).former_stores[0].epoch = epoch,
        FormerKnowsRecovery(node, epoch) => status(facts, node).former_stores[0].last_recovery = epoch,
        FullDisk(node) => status(facts, node).disk.get_or_insert_default().is_full = true,
    }
}
