//! Lists the copies of a partition, and chooses the best one. Start at [`Choice::of`].
//!
//! A copy counts with the records that continue it. For example, a snapshot of record 50 and a log with the records 40
//! to 90 get further than a store at 30, which that log does not continue.

use std::cmp::Reverse;

use abide_rpc::proto::recovery::PartitionCopy;
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_types::{Epoch, Lsn, NodeId};

use super::facts::{Facts, PartitionFacts};
use super::remains::Remains;

/// The copies that a plan names.
pub(super) struct Choice {
    /// `None` if no copy has a single record.
    pub(super) best: Option<PartitionCopy>,
    /// A copy that gets further than `best`, but whose history is not proven.
    pub(super) offered: Option<PartitionCopy>,
}

impl Choice {
    /// A copy without proof is the best one only if there is no other, or if the operator `accepts_unproven`.
    pub(super) fn of(facts: &Facts, partition: &PartitionFacts, remains: &Remains, accepts_unproven: bool) -> Self {
        let mut copies = partition.snapshots.copies.clone();
        copies.push(PartitionCopy { kind: Kind::Log.into(), is_proven: true, ..PartitionCopy::default() });
        for (node, member) in facts.running() {
            let store = store(facts, partition, node).or_else(|| former_store(facts, partition, remains, node));
            copies.extend(store.map(|store| PartitionCopy { node: node.0, name: member.name.clone(), ..store }));
        }
        for copy in &mut copies {
            copy.reach = remains.reach(copy.applied.saturating_add(1));
        }
        copies.retain(|copy| copy.reach > Lsn::FIRST.0);
        copies.sort_by_key(|copy| (Reverse(copy.reach), !copy.is_proven, copy.kind, Reverse(copy.applied)));

        let furthest = copies.first();
        let best = copies.iter().find(|copy| copy.is_proven || accepts_unproven).or(furthest);
        Self { best: best.cloned(), offered: furthest.filter(|_| furthest != best).cloned() }
    }
}

/// The node that has a copy. `None` for the log, a snapshot and a backup.
pub(super) fn holder(copy: &PartitionCopy) -> Option<NodeId> {
    match copy.kind() {
        Kind::Store | Kind::DamagedStore | Kind::FormerStore => Some(NodeId(copy.node)),
        Kind::Log | Kind::Snapshot | Kind::Backup => None,
    }
}

/// The store of a voter or a learner.
fn store(facts: &Facts, partition: &PartitionFacts, node: NodeId) -> Option<PartitionCopy> {
    let replica = facts.replica(node, partition.id)?;
    let end = replica.store?;
    let kind = if replica.damage.is_empty() { Kind::Store } else { Kind::DamagedStore };
    let copy = PartitionCopy { kind: kind.into(), applied: end.applied, is_proven: true, ..PartitionCopy::default() };
    is_usable(partition, Lsn(end.applied), Epoch(end.last_recovery)).then_some(copy)
}

fn former_store(facts: &Facts, partition: &PartitionFacts, remains: &Remains, node: NodeId) -> Option<PartitionCopy> {
    let store = facts.former_store(node, partition.id)?;
    // Stale metadata takes a voter for a former replica. Its node has no way to compare the store with another copy of
    // the log, but it has followed the open segment on the disk that the chain records.
    let cannot_compare = partition.is_chain_lost || !remains.has_quorum();
    let is_of_voter = remains.is_present(node) && store.epoch == partition.chain.epoch().0;
    let copy = PartitionCopy {
        kind: Kind::FormerStore.into(),
        applied: store.applied,
        is_proven: store.is_proven || cannot_compare && is_of_voter,
        ..PartitionCopy::default()
    };
    is_usable(partition, Lsn(store.applied), Epoch(store.last_recovery)).then_some(copy)
}

/// Whether a store has records, and none that an earlier recovery has discarded. The store knows the recoveries up
/// to the epoch `last_recovery`.
fn is_usable(partition: &PartitionFacts, applied: Lsn, last_recovery: Epoch) -> bool {
    let mut missed = partition.chain.recoveries().iter().filter(|mark| mark.epoch > last_recovery);
    applied > Lsn::ZERO && missed.all(|mark| applied < mark.at)
}
