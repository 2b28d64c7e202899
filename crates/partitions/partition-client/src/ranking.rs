//! The orders in which leaders know their first invocations. Start at [`Ranking`].
//!
//! Leaders remember the highest *ranks* of each order, such as the latest times of creation. They also know a bound for
//! the ranks that they have forgotten.

use std::cmp::Reverse;

use abide_state_machine::Ended;
use abide_state_machine::proto::Status;
use abide_types::InvocationId;

/// An order of invocations, in which the highest rank is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ranking {
    /// The rank is the time of creation.
    Newest,
    /// The rank is that time with its bits inverted.
    Oldest,
    /// The rank is the time of the last modification, or later. That of an invocation with the status `Invoked` is
    /// [unknown](Candidate::UNKNOWN_RANK).
    LastModified,
    /// Only completed invocations. The rank is the latest of their times of creation, completion and modification.
    LastChanged,
    /// The same for those with a failure.
    LastFailed,
    /// Only those with a failure. The rank is the time of creation.
    NewestFailed,
    /// Only completed invocations. The rank is the milliseconds from their creation to their completion.
    Longest,
    /// The same, but a delayed invocation counts from the time at which it was to start.
    Slowest,
}

impl Ranking {
    /// All rankings. Their positions are their numbers between nodes.
    pub const ALL: [Self; 8] = [
        Self::Newest,
        Self::Oldest,
        Self::LastModified,
        Self::LastChanged,
        Self::LastFailed,
        Self::NewestFailed,
        Self::Longest,
        Self::Slowest,
    ];

    /// Whether the ranking has unfinished invocations too.
    pub fn has_unfinished(self) -> bool {
        matches!(self, Self::Newest | Self::Oldest | Self::LastModified)
    }

    /// The rank of a completed invocation. `None` if the ranking leaves it out.
    pub fn of_completed(self, ended: &Ended) -> Option<u64> {
        let changed_at = ended.created_at.max(ended.completed_at).max(ended.modified_at);
        match self {
            Self::Newest => Some(ended.created_at.0),
            Self::Oldest => Some(!ended.created_at.0),
            Self::LastModified | Self::LastChanged => Some(changed_at.0),
            Self::LastFailed => ended.has_failed.then_some(changed_at.0),
            Self::NewestFailed => ended.has_failed.then_some(ended.created_at.0),
            Self::Longest => Some(ended.completed_at.0.saturating_sub(ended.created_at.0)),
            Self::Slowest => Some(ended.completed_at.0.saturating_sub(ended.due_at.0)),
        }
    }
}

/// Which candidates a leader lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankingRequest {
    /// Their order.
    pub ranking: Ranking,
    /// Only of these services; all if empty.
    pub services: Vec<String>,
    /// Only with these statuses; all if empty.
    pub statuses: Vec<Status>,
    /// Only those whose rank is not higher; all if `None`.
    pub rank_max: Option<u64>,
    /// Their maximum number.
    pub limit: usize,
}

impl RankingRequest {
    /// Whether invocations with this status are requested.
    pub fn has_status(&self, status: Status) -> bool {
        self.statuses.is_empty() || self.statuses.contains(&status)
    }

    /// Whether invocations with this rank are requested.
    pub fn has_rank(&self, rank: u64) -> bool {
        self.rank_max.is_none_or(|rank_max| rank <= rank_max)
    }
}

/// An invocation that had this rank. It can have expired or changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    /// See [`Ranking`].
    pub rank: u64,
    /// The invocation.
    pub id: InvocationId,
}

impl Candidate {
    /// The rank of an invocation that can be anywhere in the order, so that it is always read.
    pub const UNKNOWN_RANK: u64 = u64::MAX;
}

/// The answer of one leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Candidates {
    /// Candidates, in any order.
    pub listed: Vec<Candidate>,
    /// No other requested invocation has a higher rank. `None` if there is no other.
    pub bound: Option<u64>,
    /// The number of rows that a scan would read instead.
    pub rows_of_scan: u64,
}

impl Candidates {
    /// Keeps the `limit` highest candidates, and raises the bound to cover the others.
    pub fn truncate(&mut self, limit: usize) {
        if limit < self.listed.len() {
            let (_, next, _) = self.listed.select_nth_unstable_by_key(limit, |candidate| Reverse(*candidate));
            self.bound = self.bound.max(Some(next.rank));
            self.listed.truncate(limit);
        }
    }

    /// Adds other candidates for the same request.
    pub fn add(&mut self, other: Self) {
        self.listed.extend(other.listed);
        self.bound = self.bound.max(other.bound);
        self.rows_of_scan += other.rows_of_scan;
    }
}
