//! Computes until when a completed invocation is kept. [`crate::deletion`] deletes it afterwards.
//!
//! A failure can outlast its *ordinary* retention, so that it can be repaired. Its key does not: a later request with
//! that key replaces the failure, and no repair can then run beside the new invocation.

use abide_types::Timestamp;

use crate::proto::{Invocation, Retentions, Status};

/// The minimum retention of results. An ingress whose leader failed can retry within this time and
/// still receives the result.
const COMPLETION_RETENTION_MIN_MS: u64 = 60_000;

/// Returns the status under which an invocation is counted and listed. Returns `None` for a completed invocation
/// without a retention, whose row is only kept to recognize retries of its request.
pub fn listed_status(invocation: &Invocation) -> Option<Status> {
    let status = invocation.status();
    let is_kept = status != Status::Completed || invocation.completion_retention_ms > 0;
    is_kept.then_some(status)
}

/// Returns the end of a completed invocation's retention, rounded up so that many invocations share one tally.
///
/// The time is rounded to a multiple of a thousandth of the retention, or of a second if that is more. For example, a
/// retention of one day is rounded to a multiple of 86.4 seconds.
pub fn counted_until(invocation: &Invocation) -> Timestamp {
    let retention = invocation.completion_retention_ms;
    let step = (retention / 1000).max(1000);
    let steps = retained_until(invocation, retention).0.div_ceil(step);
    Timestamp(steps.saturating_mul(step))
}

/// When the row of a completed invocation can be deleted: at the end of its retention, but at least a minute after its
/// completion.
pub fn expires_at(invocation: &Invocation) -> Timestamp {
    let retention = invocation.completion_retention_ms;
    retained_until(invocation, retention.max(COMPLETION_RETENTION_MIN_MS))
}

/// Like [`expires_at`], but for the time during which a request with the same key gets the result.
pub fn key_expires_at(invocation: &Invocation) -> Timestamp {
    let retention = ordinary_retentions(invocation).completion_ms;
    retained_until(invocation, retention.max(COMPLETION_RETENTION_MIN_MS))
}

/// Whether a request with the key of the invocation replaces it `at` this time.
pub(crate) fn is_key_free(invocation: &Invocation, at: Timestamp) -> bool {
    let retention = ordinary_retentions(invocation).completion_ms;
    invocation.status() == Status::Completed && retained_until(invocation, retention) <= at
}

/// The retentions with which the invocation was created.
pub(crate) fn ordinary_retentions(invocation: &Invocation) -> Retentions {
    invocation.ordinary.unwrap_or(Retentions {
        completion_ms: invocation.completion_retention_ms,
        journal_ms: invocation.journal_retention_ms,
    })
}

/// Raises the retentions of an invocation that has just failed to its retention for failures.
pub(crate) fn retain_failure(invocation: &mut Invocation) {
    let ordinary = ordinary_retentions(invocation);
    let raised = invocation.failure_retention_ms;
    if raised > ordinary.completion_ms.min(ordinary.journal_ms) {
        invocation.completion_retention_ms = ordinary.completion_ms.max(raised);
        invocation.journal_retention_ms = ordinary.journal_ms.max(raised);
        invocation.ordinary = Some(ordinary);
    }
}

/// When the next rows of a completed invocation can be deleted. That is when its journal expires, if it still has one
/// that expires first, and otherwise [`expires_at`].
pub(crate) fn first_deletion_at(invocation: &Invocation) -> Timestamp {
    let journal = (invocation.journal_length > 0).then(|| retained_until(invocation, invocation.journal_retention_ms));
    let whole = expires_at(invocation);
    journal.map_or(whole, |journal| journal.min(whole))
}

/// Returns when a retention of `retention_ms` ends for a completed invocation.
///
/// A retention starts at the completion, or at the later `retained_from` if the clock was in doubt then. A retention of
/// 0 always ends at the completion, because there is nothing to protect from a wrong clock.
pub(crate) fn retained_until(invocation: &Invocation, retention_ms: u64) -> Timestamp {
    end_of_retention(invocation.completed_at, invocation.retained_from, retention_ms)
}

/// [`retained_until`] for the fields of a row.
pub(crate) fn end_of_retention(completed_at: u64, retained_from: u64, retention_ms: u64) -> Timestamp {
    let from = match retention_ms {
        0 => completed_at,
        _ => completed_at.max(retained_from),
    };
    Timestamp(from.saturating_add(retention_ms))
}

/// Whether the invocation is completed and its retention has passed `at` this time. Its row is kept a little longer, to
/// answer retries of the request that created it. For all other requests, the invocation no longer exists.
pub fn is_forgotten(invocation: &Invocation, at: Timestamp) -> bool {
    invocation.status() == Status::Completed && retained_until(invocation, invocation.completion_retention_ms) <= at
}
