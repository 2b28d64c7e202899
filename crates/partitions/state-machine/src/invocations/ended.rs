//! What a leader needs to rank a completed invocation. Start at [`Ended::of`].

use abide_types::{InvocationId, Timestamp};

use super::retention::{counted_until, listed_status};
use crate::proto::{Invocation, Status};

/// The times and the result of a completed invocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// The invocation.
    pub id: InvocationId,
    /// Its service.
    pub service: String,
    /// See [`Invocation::has_failed`].
    pub has_failed: bool,
    /// When it was accepted.
    pub created_at: Timestamp,
    /// When it was to start: the time of a delayed call, and otherwise `created_at`.
    pub due_at: Timestamp,
    /// When it has completed.
    pub completed_at: Timestamp,
    /// When its row was last modified.
    pub modified_at: Timestamp,
    /// See [`counted_until`].
    pub counted_until: Timestamp,
}

impl Ended {
    /// `None` unless the invocation is [listed](listed_status) as completed.
    pub fn of(id: InvocationId, row: &Invocation) -> Option<Self> {
        (listed_status(row) == Some(Status::Completed)).then(|| Self {
            id,
            service: row.target.as_ref().map_or_else(String::new, |target| target.service.clone()),
            has_failed: row.has_failed(),
            created_at: Timestamp(row.created_at),
            due_at: Timestamp(if row.execute_at == 0 { row.created_at } else { row.execute_at }),
            completed_at: Timestamp(row.completed_at),
            modified_at: Timestamp(row.modified_at),
            counted_until: counted_until(row),
        })
    }
}
