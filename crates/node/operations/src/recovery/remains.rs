//! What the running log servers still have of one log. Start at [`Remains::of`].

use std::num::NonZeroU16;
use std::ops::Range;

use abide_log::Segment;
use abide_rpc::proto::cluster::LogStatus;
use abide_types::{Epoch, NodeId};

use super::facts::{Facts, PartitionFacts};

/// The voters and the records of a log.
pub(super) struct Remains {
    /// The voters of the open segment.
    voters: Vec<Voter>,
    /// How many of them a takeover needs.
    needed: usize,
    /// The first record that none of them has received.
    pub(super) tail: u64,
    /// The end of the records that are known to be committed.
    pub(super) committed: u64,
    /// The readable records, ordered by their first LSN.
    pub(super) held: Vec<Held>,
}

/// A member of the open segment that counts toward its quorums.
struct Voter {
    node: NodeId,
    /// `None` if the node does not answer, or has another disk.
    copy: Option<VoterCopy>,
}

#[derive(Clone, Copy)]
struct VoterCopy {
    tail: u64,
    committed: u64,
}

/// The records of one segment on one log server. Never empty.
pub(super) struct Held {
    pub(super) node: NodeId,
    pub(super) epoch: Epoch,
    pub(super) records: Range<u64>,
}

impl Remains {
    pub(super) fn of(facts: &Facts, partition: &PartitionFacts) -> Self {
        let chain = &partition.chain;
        let Some(open) = chain.last() else {
            return Self { voters: Vec::new(), needed: 0, tail: chain.first_lsn().0, committed: 0, held: Vec::new() };
        };
        let voters: Vec<Voter> = open.nodes().filter_map(|node| voter(facts, partition, open, node)).collect();
        let mut held = Vec::new();
        for segment in chain.segments() {
            held.extend(segment.nodes().filter_map(|node| Held::of(node, facts.log(node, partition.id)?, segment)));
        }
        held.sort_by_key(|held| held.records.start);
        let copies = voters.iter().filter_map(|voter| voter.copy);
        let granted = partition.entry.epoch;
        let recovered = granted.next_range(NonZeroU16::MIN).filter(|_| facts.recovers_metadata);
        Self {
            needed: open.fence_quorum(recovered.unwrap_or(granted)),
            tail: copies.clone().map(|copy| copy.tail).fold(open.base().0, u64::max),
            committed: copies.map(|copy| copy.committed).fold(open.base().0, u64::max),
            voters,
            held,
        }
    }

    /// The voters that do not answer, or that have another disk.
    pub(super) fn lost_voters(&self) -> Vec<u32> {
        self.voters.iter().filter(|voter| voter.copy.is_none()).map(|voter| voter.node.0).collect()
    }

    pub(super) fn is_present(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voter| voter.node == node && voter.copy.is_some())
    }

    /// Whether enough voters remain for a takeover. One of them then has the last committed record.
    pub(super) fn has_quorum(&self) -> bool {
        self.voters.len() - self.lost_voters().len() >= self.needed
    }

    /// The first record from `from` on that no log server has.
    pub(super) fn reach(&self, from: u64) -> u64 {
        let mut next = from;
        for held in &self.held {
            if held.records.contains(&next) {
                next = held.records.end;
            }
        }
        next
    }

    /// The first of the records that lead to `end` without a gap, or `end` if there are none.
    pub(super) fn first_before(&self, end: u64) -> u64 {
        let starts = self.held.iter().map(|held| held.records.start);
        starts.filter(|start| self.reach(*start) >= end).fold(end, u64::min)
    }
}

impl Held {
    fn of(node: NodeId, log: &LogStatus, segment: &Segment) -> Option<Self> {
        let epoch = segment.epoch();
        let stored = log.segments.iter().find(|stored| stored.epoch == epoch.0)?;
        let end = segment.end().map_or(stored.tail, |end| end.0.min(stored.tail));
        let records = segment.base().0.max(log.trimmed)..end;
        (!records.is_empty()).then_some(Self { node, epoch, records })
    }
}

/// Describes a member of the open segment. `None` if it has no vote.
fn voter(facts: &Facts, partition: &PartitionFacts, open: &Segment, node: NodeId) -> Option<Voter> {
    let storage = open.storage(node)?.0;
    let log = facts.log(node, partition.id).filter(|log| log.storage == storage && !facts.revokes_votes);
    Some(Voter { node, copy: log.map(|log| copy_of(log, partition, open)) })
}

fn copy_of(log: &LogStatus, partition: &PartitionFacts, open: &Segment) -> VoterCopy {
    let stored = log.segments.iter().find(|stored| stored.epoch == open.epoch().0);
    // Until a log server hears of a recovery, its trim point can be among the discarded records.
    let missed = partition.chain.recoveries().iter().filter(|mark| log.promised <= mark.epoch.0);
    let trimmed = missed.map(|mark| mark.at.0).fold(log.trimmed, u64::min);
    VoterCopy {
        tail: stored.map_or(open.base().0, |stored| stored.tail).max(trimmed),
        committed: stored.map_or(0, |stored| stored.committed).max(trimmed),
    }
}
