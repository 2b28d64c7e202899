//! What the running log servers still have of one log. Start at [`Remains::of`].

use std::num::NonZeroU16;
use std::ops::Range;

use abide_log::Segment;
use abide_rpc::proto::cluster::LogStatus;
use abide_rpc::proto::recovery::LogVoter;
use abide_rpc::proto::recovery::log_voter::State;
use abide_types::{Epoch, NodeId};

use super::facts::{Facts, PartitionFacts};

/// The voters and the records of a log.
pub(super) struct Remains {
    /// The voters of the open segment.
    pub(super) voters: Vec<LogVoter>,
    /// How many of them a takeover needs.
    pub(super) needed: usize,
    /// The first record that none of them has received.
    pub(super) tail: u64,
    /// The end of the records that are known to be committed.
    pub(super) committed: u64,
    /// The readable records, ordered by their first LSN.
    pub(super) held: Vec<Held>,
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
        let voters: Vec<LogVoter> = open.nodes().filter_map(|node| voter(facts, partition, open, node)).collect();
        let mut held = Vec::new();
        for segment in chain.segments() {
            held.extend(segment.nodes().filter_map(|node| Held::of(node, facts.log(node, partition.id)?, segment)));
        }
        held.sort_by_key(|held| held.records.start);
        let granted = partition.entry.epoch;
        let recovered = granted.next_range(NonZeroU16::MIN).filter(|_| facts.recovers_metadata);
        Self {
            needed: open.fence_quorum(recovered.unwrap_or(granted)),
            tail: voters.iter().map(|voter| voter.tail).fold(open.base().0, u64::max),
            committed: voters.iter().map(|voter| voter.committed).fold(open.base().0, u64::max),
            voters,
            held,
        }
    }

    /// The voters that do not answer, or that have another disk.
    pub(super) fn lost_voters(&self) -> Vec<u32> {
        self.voters.iter().filter(|voter| voter.state() != State::Present).map(|voter| voter.node).collect()
    }

    pub(super) fn is_present(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voter| voter.node == node.0 && voter.state() == State::Present)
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

/// Describes the copy that a member of the open segment has, or why it has none. `None` if it has no vote.
fn voter(facts: &Facts, partition: &PartitionFacts, open: &Segment, node: NodeId) -> Option<LogVoter> {
    let mut voter = LogVoter { node: node.0, storage: open.storage(node)?.0, ..LogVoter::default() };
    let Some(log) = facts.log(node, partition.id) else {
        voter.unreachable = match facts.statuses.get(&node) {
            Some(Ok(_)) => "it does not run a log server".to_owned(),
            Some(Err(error)) => error.to_string(),
            None => "it was removed from the cluster".to_owned(),
        };
        return Some(voter);
    };
    if log.storage != voter.storage || facts.revokes_votes {
        voter.set_state(State::OtherDisk);
        return Some(voter);
    }
    voter.set_state(State::Present);
    let stored = log.segments.iter().find(|stored| stored.epoch == open.epoch().0);
    // Until a log server hears of a recovery, its trim point can be among the discarded records.
    let missed = partition.chain.recoveries().iter().filter(|mark| log.promised <= mark.epoch.0);
    let trimmed = missed.map(|mark| mark.at.0).fold(log.trimmed, u64::min);
    voter.tail = stored.map_or(open.base().0, |stored| stored.tail).max(trimmed);
    voter.committed = stored.map_or(0, |stored| stored.committed).max(trimmed);
    Some(voter)
}
