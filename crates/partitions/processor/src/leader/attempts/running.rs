//! What the leader knows about one invoked invocation.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_invoker::api::{AttemptHandle, AttemptId, Demand};
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{DeploymentId, Timestamp};
use bytes::Bytes;

use super::handlers::HandlerId;
use super::pacing::Period;
use crate::figures::Usage;
use crate::leader::admission::concurrency::Queue;

/// A handler that has waited for so long in an attempt has recovered from its last failure.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Identifies the start of an invocation. Each time it is resumed, it has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) incarnation: u64,
    pub(crate) number: u32,
}

impl Start {
    /// The last start of a stored invocation.
    pub(crate) fn of(row: &state::Invocation) -> Self {
        Self {
            incarnation: row.incarnation,
            number: row.starts,
        }
    }
}

/// Why an invocation may start before others of its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    None,
    /// A client waits for its result.
    Awaited,
    /// The former leader had it in memory, so that a client may wait for it.
    Inherited,
}

/// An invoked invocation.
pub(crate) struct Running {
    pub(crate) start: Start,
    pub(super) handler: HandlerId,
    /// Only `Attempts::set_phase` changes it.
    pub(super) phase: Phase,
    pub(super) urgency: Urgency,
    /// Failed attempts that were retried as the policy says, since the invocation was last started or resumed.
    pub(super) failures: u32,
    /// Those of them in which the handler has not run. They do not count toward the maximum.
    pub(super) not_started: u32,
    /// Failed attempts since an entry was stored.
    pub(super) retry_count: u32,
    /// Like `retry_count`, including the attempts in which the handler has not run.
    pub(super) streak: u32,
    /// Whether the next or running attempt follows a failure, and has made no progress yet.
    pub(super) is_retry: bool,
    /// Set if the last attempt has not reached its deployment.
    pub(super) demand: Option<Demand>,
    /// Whether it was cancelled after the last attempt had started, so that its handler may not know.
    pub(crate) missed_cancellation: bool,
    /// Whether the leader has proposed to pause it after a failure.
    pub(crate) is_pausing: bool,
    /// When an entry was last stored, or else when the invocation was started.
    pub(super) last_entry: Instant,
    /// Commands of this start that are not applied: effects of attempts, and deferrals. The next attempt waits for them:
    /// otherwise it would not find the effects in the journal and repeat them.
    pub(crate) unapplied: u32,
    pub(super) last_failure: Option<Box<state::AttemptFailure>>,
    /// Number of started attempts.
    pub(super) started: u64,
    /// When the last attempt started, and its deployment if known.
    pub(super) last_start_at: Option<Timestamp>,
    pub(super) deployment: Option<DeploymentId>,
    /// When it was accepted, known after a failed attempt.
    pub(super) created_at: Timestamp,
    /// Where it waits for its turn, if it has a concurrency scope or rules apply to it.
    pub(super) queue: Option<Arc<Queue>>,
    /// Whether it counts toward the limits of its queue.
    pub(super) counts: bool,
    /// Set while its row is in the backlog as well.
    pub(super) stored: Option<Stored>,
    /// Whether a ramp has chosen its deployment.
    pub(super) is_in_ramp: bool,
    /// The last tree that an attempt has awaited, until the handler continues.
    pub(super) awaiting: Bytes,
    /// The highest index of an awaited awakeable that is stored or proposed.
    pub(super) last_awakeable: u32,
    /// The length of the journal when the last attempt started.
    pub(super) replayed: u32,
    /// What is not yet in the figures of the node.
    pub(super) usage: Usage,
    /// The span of the running attempt; 0 if it has none.
    pub(super) span: u64,
    /// The limits for the state of its object, as of the last attempt.
    pub(super) state_limits: Option<state::StateLimits>,
    /// Whether its handler has to react to a cancellation, so that pauses do not apply.
    pub(super) is_cancelled: bool,
}

/// The lane in which an invocation is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) lane: LaneId,
    /// Whether it was read from there and has not started. The next ones are read when few of these are left.
    pub(super) is_next: bool,
}

/// The phase of an invoked invocation.
pub(super) enum Phase {
    /// Waits for a slot.
    Ready,
    /// An attempt runs.
    Running {
        attempt: AttemptId,
        handle: AttemptHandle,
        period: Period,
    },
    /// The next attempt starts at this time.
    BackingOff(Instant),
    /// Its back-off has ended, and its handler has used up its share of retries.
    Limited,
    /// It moves to the backlog. In a lane of retries, the next attempt is `due` then.
    Deferring { lane: LaneId, due: Option<Instant> },
    /// Its end, suspension or pause is proposed and not applied.
    Ending,
}

impl Running {
    /// Whether an attempt has failed since the last entry was stored.
    pub(crate) fn is_retried(&self) -> bool {
        0 < self.streak
    }

    /// Whether it is retried and belongs to an incident. A handler that has returned to its wait after a broken connection
    /// stores no entry, and needs no repair.
    pub(super) fn is_stuck(&self, time: Timestamp) -> bool {
        let waits = matches!(self.phase, Phase::Running { .. }) && !self.awaiting.is_empty();
        let has_lasted = (self.last_start_at).is_some_and(|at| RECOVERED_AFTER <= time.since(at));
        self.is_retried() && !(waits && has_lasted)
    }

    /// An invocation without attempts that is in no line yet.
    pub(super) fn new(start: Start, handler: HandlerId, now: Instant) -> Self {
        Self {
            start,
            handler,
            phase: Phase::Ready,
            urgency: Urgency::None,
            failures: 0,
            not_started: 0,
            retry_count: 0,
            streak: 0,
            is_retry: false,
            demand: None,
            missed_cancellation: false,
            is_pausing: false,
            last_entry: now,
            unapplied: 0,
            last_failure: None,
            is_in_ramp: false,
            awaiting: Bytes::new(),
            last_awakeable: 0,
            replayed: 0,
            usage: Usage::default(),
            started: 0,
            last_start_at: None,
            deployment: None,
            created_at: Timestamp::default(),
            queue: None,
            counts: false,
            stored: None,
            span: 0,
            state_limits: None,
            is_cancelled: false,
        }
    }

    /// Whether the rules have not let it start yet.
    pub(super) fn waits_to_start(&self) -> bool {
        let waits = matches!(self.phase, Phase::Ready | Phase::Deferring { .. });
        self.queue.is_some() && self.started == 0 && waits
    }

    /// Whether it waits for its next attempt after a failure.
    pub(super) fn backs_off(&self) -> bool {
        matches!(
            self.phase,
            Phase::BackingOff(_) | Phase::Limited | Phase::Deferring { due: Some(_), .. }
        )
    }

    /// The stored form of its attempts, if it has had any. `now` and `time` are the same moment.
    pub(super) fn past(&self, now: Instant, time: Timestamp) -> Option<state::PastAttempts> {
        let since_entry = now.saturating_duration_since(self.last_entry);
        (self.started > 0).then(|| state::PastAttempts {
            started: self.started,
            failures: self.failures,
            not_started: self.not_started,
            retry_count: self.retry_count,
            streak: self.streak,
            last_start_at: self.last_start_at.unwrap_or_default().0,
            last_entry_at: (time.0).saturating_sub(abide_partition_client::millis(since_entry)),
            deployment: self.deployment.map(Bytes::from).unwrap_or_default(),
            last_failure: self.last_failure.as_deref().cloned(),
        })
    }

    /// The opposite of [`Self::past`].
    pub(super) fn restore(&mut self, past: state::PastAttempts, now: Instant, time: Timestamp) {
        self.deployment = DeploymentId::from_bytes(&past.deployment);
        self.started = past.started;
        self.failures = past.failures;
        self.not_started = past.not_started.min(past.failures);
        self.retry_count = past.retry_count;
        self.streak = past.streak;
        self.last_start_at = Some(Timestamp(past.last_start_at));
        let since_entry = time.since(Timestamp(past.last_entry_at));
        self.last_entry = now.checked_sub(since_entry).unwrap_or(now);
        self.last_failure = past.last_failure.map(Box::new);
    }
}
