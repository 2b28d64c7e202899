//! The number of invocations by service and status, and the latest of them, as requests and answers.

use std::cmp::Ordering;

use abide_types::{InvocationId, Timestamp};

use crate::api::{InvocationInfo, InvocationStatus};
use crate::troubles::TroubleCounts;

/// Which invocations a summary includes. Empty fields do not filter.
#[derive(Debug, Clone, Default)]
pub struct SummaryFilter {
    /// Of this service.
    pub service: Option<String>,
    /// In this status. Counts include the other statuses as well.
    pub status: Option<InvocationStatus>,
    /// After this position of the list. Counts include the others as well.
    pub before: Option<Listed>,
    /// Maximum number of listed invocations.
    pub limit: usize,
    /// Lists the oldest invocations instead of the newest.
    pub oldest_first: bool,
    /// Requests [`PartitionSummary::invoked`].
    pub lists_invoked: bool,
    /// Requests [`PartitionSummary::troubles`].
    pub counts_troubles: bool,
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
    /// When it was accepted.
    pub created_at: Timestamp,
    /// Its id.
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
    /// The status. Those that wait for a free slot are counted as running.
    pub status: InvocationStatus,
    /// Their number.
    pub count: u64,
}

/// The invocations of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionSummary {
    /// Counts above zero.
    pub counts: Vec<StatusCount>,
    /// The first ones in the order of the filter.
    pub latest: Vec<Listed>,
    /// The leader does not remember this one, and perhaps others after it in the order of the filter.
    pub forgotten: Option<Listed>,
    /// All that are counted as running or backing off, in order. `None` if they are too many, or not all are counted.
    pub invoked: Option<Vec<InvocationId>>,
    /// Those of all services that are stuck or have failed.
    pub troubles: Option<TroubleCounts>,
    /// Whether the leader has counted all invocations.
    pub complete: bool,
}

/// The invocations of all partitions.
#[derive(Debug, Clone)]
pub struct Summary {
    /// Counts above zero, by service and status.
    pub counts: Vec<StatusCount>,
    /// The first ones in the order of the filter.
    pub latest: Vec<InvocationInfo>,
    /// The position after which the next page begins, if there is one.
    pub next: Option<Listed>,
    /// Whether all partitions have answered and counted all their invocations.
    pub complete: bool,
}
