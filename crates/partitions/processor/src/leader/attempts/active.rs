//! What the leader knows about one invoked invocation.

use std::time::Duration;

use abide_clock::Instant;
use abide_figures::Usage;
use abide_invoker::api::{AttemptHandle, AttemptId, OutageWaiter};
use abide_scheduler::HandlerId;
use abide_state_machine::proto as state;
use abide_types::{DeploymentId, Timestamp};
use bytes::Bytes;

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
        Self { incarnation: row.incarnation, number: row.starts }
    }
}

/// An invoked invocation.
pub(crate) struct ActiveInvocation {
    pub(crate) start: Start,
    pub(super) handler: HandlerId,
    pub(super) phase: Phase,
    /// Failed attempts that were retried as the policy says, since the invocation was last started or resumed.
    pub(super) failures: u32,
    /// Those of them in which the handler has not run. They do not count toward the maximum.
    pub(super) not_started: u32,
    /// Failed attempts since an entry was stored.
    pub(super) retry_count: u32,
    /// Like `retry_count`, including the attempts in which the handler has not run.
    pub(super) streak: u32,
    /// Set if the last attempt has not reached its deployment.
    pub(super) outage_waiter: Option<OutageWaiter>,
    /// Whether it was cancelled after the last attempt had started, so that its handler may not know.
    pub(crate) missed_cancellation: bool,
    /// Whether the leader has proposed to pause it after a failure.
    pub(crate) is_pausing: bool,
    /// When an entry was last stored, or else when the invocation was started.
    pub(super) last_entry: Instant,
    pub(super) last_failure: Option<Box<state::AttemptFailure>>,
    /// Number of started attempts.
    pub(super) started: u64,
    /// When the last attempt started, and its deployment if known.
    pub(super) last_start_at: Option<Timestamp>,
    pub(super) deployment: Option<DeploymentId>,
    /// When it was accepted, known after a failed attempt.
    pub(super) created_at: Timestamp,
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
    /// Whether its handler has to react to a cancellation.
    pub(super) is_cancelled: bool,
}

/// The phase of an invoked invocation.
pub(super) enum Phase {
    /// The scheduler knows for what.
    Waiting,
    /// An attempt runs.
    Running { attempt: AttemptId, handle: AttemptHandle },
    /// Its end, suspension or pause is proposed and not applied.
    Ending,
}

impl ActiveInvocation {
    /// Whether an attempt has failed since the last entry was stored.
    pub(crate) fn is_retried(&self) -> bool {
        0 < self.streak
    }

    /// Whether it is retried and belongs to an incident. A handler that has returned to its wait after a broken
    /// connection stores no entry, and needs no repair.
    pub(super) fn is_stuck(&self, time: Timestamp) -> bool {
        let waits = matches!(self.phase, Phase::Running { .. }) && !self.awaiting.is_empty();
        let has_lasted = self.last_start_at.is_some_and(|at| RECOVERED_AFTER <= time.since(at));
        self.is_retried() && !(waits && has_lasted)
    }

    /// An invocation without attempts.
    pub(super) fn new(start: Start, handler: HandlerId, now: Instant) -> Self {
        Self {
            start,
            handler,
            phase: Phase::Waiting,
            failures: 0,
            not_started: 0,
            retry_count: 0,
            streak: 0,
            outage_waiter: None,
            missed_cancellation: false,
            is_pausing: false,
            last_entry: now,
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
            span: 0,
            state_limits: None,
            is_cancelled: false,
        }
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
            last_entry_at: time.0.saturating_sub(abide_partition_client::millis(since_entry)),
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
