//! The types of requests and answers for summaries. A summary counts invocations by service and status, and lists the
//! latest ones.

use std::cmp::Ordering;

use abide_state_machine::Destination;
use abide_types::{InvocationId, Timestamp};

use crate::api::{InvocationInfo, InvocationStatus};
use crate::ranking::{Candidates, RankingRequest};
use crate::troubles::TroubleCounts;

/// Which invocations a summary includes. Empty fields do not filter.
#[derive(Debug, Clone, Default)]
pub struct SummaryFilter {
    /// Only invocations of this service.
    pub service: Option<String>,
    /// Lists only invocations in this status. The counts include the other statuses as well.
    pub status: Option<InvocationStatus>,
    /// Lists only invocations after this position, for the next page. The counts include the earlier ones as well.
    pub before: Option<Listed>,
    /// Maximum number of listed invocations.
    pub limit: usize,
    /// Lists the oldest invocations instead of the newest.
    pub oldest_first: bool,
    /// Requests [`PartitionSummary::invoked`].
    pub lists_invoked: bool,
    /// Requests [`PartitionSummary::resting`].
    pub counts_resting: bool,
    /// Requests [`PartitionSummary::troubles`].
    pub counts_troubles: bool,
    /// Requests [`PartitionSummary::candidates`] in place of everything else.
    pub ranking: Option<RankingRequest>,
}

impl SummaryFilter {
    /// Compares two positions: the one that is listed first is less.
    #[must_use]
    pub fn compare(&self, one: &Listed, other: &Listed) -> Ordering {
        if self.oldest_first { one.cmp(other) } else { other.cmp(one) }
    }
}

/// The position of an invocation in a list by time. Later is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// When the invocation was accepted.
    pub created_at: Timestamp,
    /// The id of the invocation.
    pub id: InvocationId,
}

impl From<&InvocationInfo> for Listed {
    fn from(info: &InvocationInfo) -> Self {
        Self { created_at: info.created_at, id: info.id }
    }
}

/// The number of invocations of a service with a status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusCount {
    /// The service.
    pub service: String,
    /// The status. Invocations that wait for a free slot are counted as running.
    pub status: InvocationStatus,
    /// The number of invocations.
    pub count: u64,
}

/// The invocations of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionSummary {
    /// Counts above zero.
    pub counts: Vec<StatusCount>,
    /// The first invocations in the order of the filter.
    pub latest: Vec<Listed>,
    /// The first invocation in the order of the filter that the leader no longer has in its list. It may have forgotten
    /// later ones too.
    pub forgotten: Option<Listed>,
    /// The sorted ids of all invocations that are counted as running or backing off. `None` if they are too many, or if
    /// the leader has not counted all of them.
    pub invoked: Option<Vec<InvocationId>>,
    /// The numbers of the other unfinished invocations, for all services regardless of the filter. `None` if the leader
    /// has not counted all of them.
    pub resting: Option<Vec<(Destination, u64)>>,
    /// The counts of stuck and failed invocations, for all services regardless of the filter.
    pub troubles: Option<TroubleCounts>,
    /// The answer to [`SummaryFilter::ranking`]. `None` if the leader has not ranked all invocations.
    pub candidates: Option<Candidates>,
    /// With `invoked`: whether the counts can include invocations whose retention has ended in the last seconds.
    pub is_expiring: bool,
    /// Whether the leader has counted all invocations.
    pub complete: bool,
}

/// The invocations of all partitions.
#[derive(Debug, Clone)]
pub struct Summary {
    /// Counts above zero, by service and status.
    pub counts: Vec<StatusCount>,
    /// The first invocations in the order of the filter.
    pub latest: Vec<InvocationInfo>,
    /// The position after which the next page begins, if there is one.
    pub next: Option<Listed>,
    /// Whether all partitions have answered and counted all their invocations.
    pub complete: bool,
}
