//! A table of losses, and the plan for each.
//!
//! Each case begins with five nodes. Partition 0 is on the first three, with a write quorum of two. Its chain has the
//! segments 1..50 and 50.., and no node answers until the case says what it has.

use std::ops::Range;
use std::sync::Arc;

use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_rpc::proto::cluster::{FormerStore, LogStatus, NodeStatus, ReplicaStatus, SegmentStatus, StoreEnd};
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{PartitionCopy, SnapshotCopies};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use super::execute::Recovery;
use super::facts::{Facts, PartitionFacts};
use super::overview::repository_problem;
use super::plan::plan;
use crate::samples;

#[derive(Debug, Clone)]
enum Fact {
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
}

use Fact::*;

#[rustfmt::skip]
const CASES: &[(&[Fact], &str)] = &[
    // Within the tolerance.
    (&[Log(1, 1..90), Store(1, 89), Leads(1), Log(2, 1..90)], "intact"),
    (&[Log(2, 1..90), Store(2, 80), Log(3, 1..85)], "waits: the cluster chooses a leader"),
    (&[Log(1, 60..90), Log(2, 60..90), Log(3, 60..90), Snapshot(70)], "waits: node1 takes the log over"),
    // One replica is left.
    (&[Log(3, 1..90), Store(3, 80), Empty(4), Empty(5)], "Store 80, log 1..90 of 90, on [3, 4, 5]"),
    (&[Log(3, 1..90), Store(3, 99), Empty(4)], "Store 99, log 100..100 of 100, on [3, 4]"),
    (&[Log(3, 1..90), Empty(1), Empty(2)], "Log 0, log 1..90 of 90, on [3, 1, 2]"),
    (&[Log(3, 1..40), Store(3, 20), Empty(4)], "Store 20, log 1..40 of 50, on [3, 4]"),
    (&[Log(1, 1..90), Store(1, 89), Leads(1), Empty(4)], "Store 89, log 1..90 of 90, on [1, 4]"),
    (&[Log(3, 60..90), DamagedStore(3, 89), Snapshot(70), Empty(4)], "Snapshot 70, log 50..90 of 90, on [3, 4]"),
    // Snapshots and former stores.
    (&[Log(3, 1..40), Store(3, 39), Snapshot(70), Empty(4)], "Snapshot 70, log 71..71 of 71, on [3, 4]"),
    (&[Empty(4), Empty(5), Snapshot(20), Snapshot(70)], "Snapshot 70, log 71..71 of 71, on [4, 5]"),
    (&[Empty(4), ProvenFormer(5, 30), Snapshot(20)], "FormerStore 30, log 31..31 of 50, on [5, 4]"),
    (&[Log(1, 60..90), Log(2, 60..90), Snapshot(20)], "Snapshot 20, log 21..21 of 90, on [1, 2]"),
    (&[Empty(4), Empty(5)], "empty, log 1..1 of 50, on [4, 5]"),
    // Copies without proof.
    (&[Empty(4), Empty(5), UnprovenSnapshot(70)], "unproven Snapshot 70, log 71..71 of 71, on [4, 5]"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(20)], "Snapshot 20, log 21..21 of 50, on [5, 4], offers 70"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(20), AcceptsUnproven], "unproven FormerStore 70, log 71..71 of 71, on [4, 5]"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(70), AcceptsUnproven], "Snapshot 70, log 71..71 of 71, on [5, 4]"),
    (&[StaleVoters([4, 5]), Log(1, 60..90), UnprovenFormer(1, 80), Log(2, 60..90)], "FormerStore 80, log 50..90 of 90, on [1, 2], lossless"),
    // Copies of different moments prove nothing, although all voters answer.
    (&[OldCopies, Log(1, 1..60), Store(1, 59), Leads(1), Log(2, 1..70), Log(3, 1..90), Store(3, 80)], "Store 80, log 1..90 of 90, on [3, 1, 2]"),
    // A second loss.
    (&[RecoveredAt(71), Log(1, 80..90), Log(2, 0..0), Snapshot(70)], "waits: node1 takes the log over"),
    (&[RecoveredAt(71), Log(1, 80..90), Store(1, 89), Log(2, 0..0), Snapshot(20)], "Snapshot 20, log 21..21 of 71, on [1, 2]"),
    // The evidence is incomplete.
    (&[Empty(4), Empty(5), Starting(3)], "waits: node3 is starting, and may have a copy"),
    (&[Empty(3), WithoutRoles(3), Empty(4), Empty(5)], "waits: restart node3 with the roles worker and log-server, or stop it"),
    (&[Empty(4), Loading(3)], "waits: node3 loads a copy (0 MiB so far)"),
    (&[Log(3, 1..90), Empty(4), UnreadableRepository], "cannot read the snapshots of partition 0: refused"),
    // Successors.
    (&[Log(3, 1..90), Store(3, 89)], "needs 2 nodes"),
    (&[Log(3, 1..90), Store(3, 89), Configured(1, 1)], "Store 89, log 1..90 of 90, on [3]"),
    (&[Log(3, 1..90), Store(3, 89), Empty(4), Empty(5), Zone(5, "b"), Configured(2, 2)], "Store 89, log 1..90 of 90, on [3, 5]"),
];

#[test]
fn each_loss_has_its_plan() {
    for (case, expected) in CASES {
        let mut facts = cluster();
        for fact in *case {
            add(&mut facts, fact.clone());
        }
        let accepts_unproven = case.iter().any(|fact| matches!(fact, AcceptsUnproven));
        assert_eq!(describe(&facts, accepts_unproven), *expected, "{case:?}");
    }
}

fn describe(facts: &Facts, accepts_unproven: bool) -> String {
    let Some((partition, plan)) = plan(facts, accepts_unproven).pop() else {
        return "intact".to_owned();
    };
    match (plan.step(), repository_problem(partition, &plan)) {
        (_, Some(problem)) => return problem,
        (Step::Wait, _) => return format!("waits: {}", plan.waits_for),
        (Step::AddNodes, _) => return format!("needs {} nodes", plan.write_quorum),
        (Step::Continue, _) => {}
    }
    let chain = Recovery { facts, partition, plan: plan.clone() }.chain(Epoch(9)).unwrap();
    assert_eq!(LogChain::from_json(&chain.to_json()).unwrap(), chain);
    assert_eq!(chain.recoveries().last().unwrap().at.0, plan.kept);
    let copy = plan.best.map_or("empty".to_owned(), |best| {
        format!("{}{:?} {}", if best.is_proven { "" } else { "unproven " }, best.kind(), best.applied)
    });
    let log = format!("log {}..{} of {}", chain.first_lsn(), chain.last().unwrap().base(), plan.known);
    let mut parts = vec![copy, log, format!("on {:?}", plan.replicas)];
    parts.extend(plan.offered.map(|offered| format!("offers {}", offered.applied)));
    parts.extend(plan.is_lossless.then(|| "lossless".to_owned()));
    parts.join(", ")
}

fn segment(epoch: u64, base: u64) -> Segment {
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

fn status(facts: &mut Facts, node: u32) -> &mut NodeStatus {
    let votes = facts.partitions[0].entry.replicas.contains(&NodeId(node));
    let replica = ReplicaStatus { state: "active".to_owned(), epoch: 2, ..ReplicaStatus::default() };
    let empty = NodeStatus {
        logs: vec![LogStatus::default()],
        replicas: votes.then_some(replica).into_iter().collect(),
        ..NodeStatus::default()
    };
    facts.statuses.entry(NodeId(node)).or_insert(Ok(empty)).as_mut().unwrap()
}

fn store(facts: &mut Facts, node: u32) -> &mut StoreEnd {
    status(facts, node).replicas[0].store.get_or_insert_default()
}

fn add(facts: &mut Facts, fact: Fact) {
    let is_proven = matches!(fact, ProvenFormer(..) | Snapshot(_));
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
        Snapshot(applied) | UnprovenSnapshot(applied) => {
            let copy = PartitionCopy { kind: Kind::Snapshot.into(), applied, is_proven, ..PartitionCopy::default() };
            facts.partitions[0].snapshots.copies.push(copy);
        }
        UnreadableRepository => facts.partitions[0].snapshots.problem = "refused".to_owned(),
        WithoutRoles(node) => Arc::make_mut(&mut facts.nodes).nodes.get_mut(&NodeId(node)).unwrap().roles.clear(),
        Starting(node) => _ = facts.processes.starting.insert(NodeId(node)),
        Zone(node, zone) => {
            Arc::make_mut(&mut facts.nodes).nodes.get_mut(&NodeId(node)).unwrap().location = zone.to_owned()
        }
        Configured(replicas, write_quorum) => {
            facts.replication.replicas = replicas;
            facts.replication.write_quorum = write_quorum;
        }
        StaleVoters(voters) => {
            facts.partitions[0].entry.replicas = voters.map(NodeId).into();
            facts.partitions[0].is_chain_lost = true;
        }
        RecoveredAt(at) => facts.partitions[0].chain = facts.partitions[0].chain.continued(Lsn(at), segment(3, at)),
        AcceptsUnproven => {}
        OldCopies => facts.revokes_votes = true,
    }
}
