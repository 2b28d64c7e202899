//! Reads a partition's rows page by page, for queries.

use std::ops::Range;

use abide_state_machine::proto::{self as state, Status};
use abide_types::{DeploymentId, PartitionId, Timestamp};
use bytes::Bytes;

use crate::Blocked;
use crate::api::RouteError;

/// Which rows of one partition to read.
#[derive(Debug, Clone, Default)]
pub struct ScanRequest {
    /// Ranges of keys in the store, ascending and disjoint. The first byte of a key is its table.
    pub ranges: Vec<Range<Bytes>>,
    /// Whether to return [`ScanRow::attempt`] with invocations, and [`ScanRow::last_heartbeat_at`] with instances.
    pub attempts: bool,
    /// Only rows of these services; all if empty. Tables without a service ignore it.
    pub services: Vec<String>,
    /// Only invocations in these states; all if empty.
    pub statuses: Vec<Status>,
    /// Of the completed invocations, only those with a failure. A leader of 0.8.0 returns the others as well.
    pub only_failures: bool,
    /// Only invocations with a scope.
    pub scoped: bool,
    /// The leader may leave out values above this size, which saves reading them. The value of a journal entry, a state
    /// or a promise is then empty, and a failure has only its beginning.
    pub value_bytes_max: Option<u64>,
    /// Maximum number of rows of a page.
    pub rows_max: usize,
    /// Approximate size of a page.
    pub bytes_max: usize,
}

impl ScanRequest {
    /// Whether invocations with this status are requested.
    pub fn has_status(&self, status: Status) -> bool {
        self.statuses.is_empty() || self.statuses.contains(&status)
    }

    /// Continues the scan at `next`, the key at which the last page ended.
    pub fn continue_at(&mut self, next: &Bytes) {
        self.ranges.retain(|range| *next < range.end);
        if let Some(first) = self.ranges.first_mut() {
            first.start = first.start.clone().max(next.clone());
        }
    }
}

/// One page of the requested rows.
#[derive(Debug, Clone, Default)]
pub struct ScanPage {
    /// The rows, in the order of their keys.
    pub rows: Vec<ScanRow>,
    /// The key at which the next page starts; `None` after the last page.
    pub next: Option<Bytes>,
}

/// One row. Its key and its value are slices of the page, which stays in memory with them.
#[derive(Debug, Clone)]
pub struct ScanRow {
    /// The key in the store.
    pub key: Bytes,
    /// The value in the store, without large results of invocations.
    pub value: Bytes,
    /// The number of bytes of a journal entry or a state value that were left out because of
    /// [`ScanRequest::value_bytes_max`].
    pub omitted_bytes: u64,
    /// The attempts of an invocation in the state `invoked`, if the leader knows them.
    pub attempt: Option<Box<AttemptInfo>>,
    /// When an instance of a service sent its last heartbeat, if the leader knows it.
    pub last_heartbeat_at: Option<Timestamp>,
}

/// The attempts of an invocation, from the memory of its leader.
#[derive(Debug, Clone, Default)]
pub struct AttemptInfo {
    /// Whether an attempt is running.
    pub in_flight: bool,
    /// Number of attempts since the leader started or resumed the invocation.
    pub started: u64,
    /// Number of failed attempts that count for the retry policy.
    pub failures: u32,
    /// When the last attempt started.
    pub last_start_at: Option<Timestamp>,
    /// When the next attempt starts.
    pub next_retry_at: Option<Timestamp>,
    /// The deployment of the last attempt.
    pub deployment: Option<DeploymentId>,
    /// The last failure.
    pub failure: Option<state::AttemptFailure>,
    /// The future that the running attempt awaits, as reported by its endpoint.
    pub awaiting: Bytes,
    /// Why the next attempt does not start.
    pub blocked: Option<Blocked>,
    /// The pattern of the rule that keeps the invocation from starting.
    pub waits_for_rule: Option<String>,
    /// Whether the next attempt can be late, because many invocations of the handler fail.
    pub retries_limited: bool,
    /// Whether the last attempt has failed, and the handler has neither stored an entry nor returned to a wait since.
    pub is_retried: bool,
    /// Whether the leader waits for a step that has begun under another leader or over another tunnel.
    pub is_held: bool,
    /// Whether the running attempt waits for a connection to its deployment.
    pub awaits_connection: bool,
}

/// Why a page was not read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ScanError {
    /// No leader answered.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The leader cannot read its rows.
    #[error("cannot read rows of partition {partition}: {reason}")]
    Unreadable {
        /// The partition.
        partition: PartitionId,
        /// The cause, as reported by its leader.
        reason: String,
    },
}
