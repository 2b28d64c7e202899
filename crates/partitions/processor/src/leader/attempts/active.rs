//! What the leader keeps in memory about an active invocation: its phase, its failures and its last attempt.

use std::time::Duration;

use abide_clock::Instant;
use abide_figures::Usage;
use abide_invoker::api::{AttemptHandle, AttemptId, OutageWaiter};
use abide_scheduler::HandlerId;
use abide_state_machine::proto as state;
use abide_types::{CodeVersion, DeploymentId, Timestamp};
use bytes::Bytes;

/// A handler counts as recovered from its last failure if it waits in an attempt that has lasted this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Identifies one start of an invocation. `incarnation` distinguishes successive invocations with the same ID, and
/// `number` increases each time the invocation is started or resumed. One start can have many attempts.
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

/// An invocation that has the status `Invoked` and is in the leader's memory. It runs an attempt or waits for one.
pub(crate) struct ActiveInvocation {
    pub(crate) start: Start,
    pub(super) handler: HandlerId,
    pub(super) phase: Phase,
    /// The failed attempts that were subject to the retry policy, since the invocation was last started or resumed.
    pub(super) failures: u32,
    /// The number of `failures` in which the handler did not run. These do not count toward the policy's maximum.
    pub(super) not_started: u32,
    /// The failed attempts since a journal entry was last stored, as reported to the SDK. Some kinds of failure do not
    /// increase this count.
    pub(super) retry_count: u32,
    /// All failed attempts since a journal entry was last stored, including those in which the handler did not run.
    pub(super) streak: u32,
    /// Set if the last attempt could not reach its deployment. While the leader keeps it, the outage shows that work
    /// waits for the deployment.
    pub(super) outage_waiter: Option<OutageWaiter>,
    /// Whether the invocation was cancelled after its last attempt had started, so that the handler may not know.
    pub(crate) missed_cancellation: bool,
    /// Whether the leader has proposed to pause the invocation after a failure.
    pub(crate) is_pausing: bool,
    /// When a journal entry was last stored, or else when the invocation was started.
    pub(super) last_entry: Instant,
    pub(super) last_failure: Option<Box<state::AttemptFailure>>,
    /// Number of started attempts.
    pub(super) started: u64,
    /// When the last attempt started, and its deployment if known.
    pub(super) last_start_at: Option<Timestamp>,
    pub(super) deployment: Option<DeploymentId>,
    /// The code version of the last attempt. The service can have been registered with another one since.
    pub(super) code_version: Option<CodeVersion>,
    /// When the invocation was accepted. May be zero until an attempt has failed.
    pub(super) created_at: Timestamp,
    /// Whether a ramp has chosen the invocation's deployment.
    pub(super) is_in_ramp: bool,
    /// The encoded tree of the futures that the handler awaits. Cleared when the handler continues or is cancelled.
    pub(super) awaiting: Bytes,
    /// The highest index of an awakeable for which the handler's wait is stored or proposed.
    pub(super) last_awakeable: u32,
    /// The length of the journal when the last attempt started.
    pub(super) replayed: u32,
    /// The usage of the attempts that is not yet reported to the figures of the node.
    pub(super) usage: Usage,
    /// The ID of the running attempt's trace span, or 0 if it has none.
    pub(super) span: u64,
    /// Whether the handler has to react to a cancellation.
    pub(super) is_cancelled: bool,
    /// Whether the last attempt waits for the steps of an orphan.
    pub(super) is_held: bool,
    /// Whether the last attempt waits for a connection to its deployment.
    pub(super) awaits_connection: bool,
    /// Whether an earlier attempt has lost its leader or its connection, so that its runner may still have it.
    pub(super) may_have_orphan: bool,
    /// Whether no finished attempt has reached a deployment. False if a former leader may have started one.
    pub(super) is_unreached: bool,
}

/// The phase of an active invocation.
pub(super) enum Phase {
    /// The invocation waits for its next attempt. The scheduler knows the reason.
    Waiting,
    /// An attempt runs.
    Running { attempt: AttemptId, handle: AttemptHandle },
    /// The attempt has ended. The completion, suspension or pause of the invocation is proposed but not yet applied.
    Ending,
}

impl ActiveInvocation {
    /// Whether an attempt has failed since the last entry was stored.
    pub(crate) fn is_retried(&self) -> bool {
        self.streak > 0
    }

    /// Whether the invocation is being retried and belongs to an incident.
    ///
    /// After a broken connection, a handler can return to its wait without storing an entry. It needs no repair, so it
    /// stops counting as stuck after [`RECOVERED_AFTER`].
    pub(super) fn is_stuck(&self, time: Timestamp) -> bool {
        let waits = matches!(self.phase, Phase::Running { .. }) && !self.awaiting.is_empty();
        let has_lasted = self.last_start_at.is_some_and(|at| time.since(at) >= RECOVERED_AFTER);
        self.is_retried() && !(waits && has_lasted)
    }

    /// Whether no attempt has reached a deployment, and none is running that still could.
    pub(super) fn is_known_to_be_unreached(&self) -> bool {
        self.is_unreached && matches!(self.phase, Phase::Waiting)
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
            code_version: None,
            created_at: Timestamp::default(),
            span: 0,
            is_cancelled: false,
            is_held: false,
            awaits_connection: false,
            may_have_orphan: false,
            is_unreached: false,
        }
    }

    /// Returns the counters and the last failure in their stored form, or `None` if no attempt has started. `now` and
    /// `time` are the same moment on the monotonic clock and as the time of day.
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

    /// Restores the counters and the last failure from the stored form that [`Self::past`] returns.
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
