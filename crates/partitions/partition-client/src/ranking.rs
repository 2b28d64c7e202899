//! Finds the first invocations of an order without reading all of them. Start at [`Ranked::next`].
//!
//! Leaders remember the highest *ranks* of each order, such as the latest times of creation. They also know a bound for
//! the ranks that they have forgotten. A client reads the rows of these candidates, applies its own conditions, and
//! asks for more until its last match is above the bound of all others.

use std::cmp::Reverse;
use std::collections::HashSet;

use abide_state_machine::Ended;
use abide_state_machine::proto::Status;
use abide_types::{InvocationId, PartitionId};

use crate::PartitionClient;
use crate::summary::SummaryFilter;

/// Each round asks for this many times the candidates of the last one.
const GROWTH: usize = 4;
/// Reading one candidate costs about as much as scanning this many rows.
const ROWS_A_CANDIDATE: u64 = 8;
/// What a partition is asked for beyond twice its even share, because candidates are not spread evenly.
const SPARE_CANDIDATES: usize = 16;

/// An order of invocations, in which the highest rank is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ranking {
    /// The rank is the time of creation.
    Newest,
    /// The rank is that time with its bits inverted.
    Oldest,
    /// Only completed invocations. The rank is the latest of their times of creation, completion and modification.
    LastChanged,
    /// The same for those with a failure.
    LastFailed,
    /// Only completed invocations. The rank is the milliseconds from their creation to their completion.
    Longest,
    /// The same, but a delayed invocation counts from the time at which it was to start.
    Slowest,
}

impl Ranking {
    /// All rankings. Their positions are their numbers between nodes.
    pub const ALL: [Self; 6] =
        [Self::Newest, Self::Oldest, Self::LastChanged, Self::LastFailed, Self::Longest, Self::Slowest];

    /// Whether the ranking has unfinished invocations too.
    pub fn has_unfinished(self) -> bool {
        matches!(self, Self::Newest | Self::Oldest)
    }

    /// The rank of a completed invocation. `None` if the ranking leaves it out.
    pub fn of_completed(self, ended: &Ended) -> Option<u64> {
        let changed_at = ended.created_at.max(ended.completed_at).max(ended.modified_at);
        match self {
            Self::Newest => Some(ended.created_at.0),
            Self::Oldest => Some(!ended.created_at.0),
            Self::LastChanged => Some(changed_at.0),
            Self::LastFailed => ended.has_failed.then_some(changed_at.0),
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
    /// Their maximum number.
    pub limit: usize,
}

/// An invocation that had this rank. It can have expired or changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    /// See [`Ranking`].
    pub rank: u64,
    /// The invocation.
    pub id: InvocationId,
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

/// Further candidates of all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// Invocations that no earlier round has had.
    pub ids: Vec<InvocationId>,
    /// No invocation outside of this round and the earlier ones has a higher rank. `None` if there is no such invocation.
    pub bound: Option<u64>,
}

/// The candidates of all partitions, in rounds that grow.
pub struct Ranked {
    client: PartitionClient,
    /// Its limit is the number of candidates for the next round, from all partitions together.
    request: RankingRequest,
    returned: HashSet<InvocationId>,
}

impl Ranked {
    /// Begins with a few more candidates than the limit of `request`, because several can have the same rank.
    pub fn new(client: PartitionClient, request: RankingRequest) -> Self {
        let limit = request.limit.saturating_add(request.limit / 8).saturating_add(SPARE_CANDIDATES);
        Self { client, request: RankingRequest { limit, ..request }, returned: HashSet::new() }
    }

    /// Returns the next round. `None` if only a scan can find more: a leader does not answer or remembers no more, or
    /// the scan is cheaper.
    pub async fn next(&mut self) -> Option<Round> {
        let wanted = self.request.limit;
        self.request.limit = wanted.saturating_mul(GROWTH);
        let mut all = self.ask_all(wanted).await?;
        all.listed.retain(|candidate| Some(candidate.rank) >= all.bound);
        all.truncate(wanted);
        if all.listed.len() as u64 * ROWS_A_CANDIDATE > all.rows_of_scan {
            return None;
        }
        let ids = all.listed.iter().map(|candidate| candidate.id);
        let ids: Vec<_> = ids.filter(|id| self.returned.insert(*id)).collect();
        (!ids.is_empty() || all.bound.is_none()).then_some(Round { ids, bound: all.bound })
    }

    async fn ask_all(&self, wanted: usize) -> Option<Candidates> {
        let partitions = self.client.partition_count();
        let share = wanted / usize::from(partitions);
        let limit = share.saturating_mul(2).saturating_add(SPARE_CANDIDATES).min(wanted);
        let ranking = Some(RankingRequest { limit, ..self.request.clone() });
        let filter = SummaryFilter { ranking, ..SummaryFilter::default() };
        let asked = (0..partitions).map(|partition| self.client.summarize(PartitionId(partition), filter.clone()));
        let mut all = Candidates::default();
        for summary in futures::future::try_join_all(asked).await.ok()? {
            all.add(summary.candidates?);
        }
        Some(all)
    }
}
