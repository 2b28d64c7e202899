//! The interface between a partition's leader and the invoker.
//!
//! The leader acquires a slot, starts an [`Attempt`] and keeps its [`AttemptHandle`]. The attempt
//! returns [`Effects`] in the order in which the endpoint produced them; the last one is terminal.
//! The invoker stores nothing: effects count only after the leader has committed them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_memory::Reservation;
use abide_pacing::LimitedPlace;
use abide_schema::{Caller, Retention};
use abide_service_protocol::{Await, Failure, RawEntry};
use abide_types::{
    CodeVersion, DeploymentId, HandlerKind, InvocationId, InvocationTarget, RunTag, STREAMS_SERVICE, Sent, ServiceKind,
    TraceContext,
};
use bytes::Bytes;
use tokio::sync::mpsc;

/// Distinguishes the attempts of an invocation. Effects of a superseded attempt are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AttemptId(pub u64);

/// The deployment and the versions to which an invocation is bound once an entry is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinnedDeployment {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The service protocol version, 5 to 8.
    pub protocol: u16,
    /// The version that the service had at the invocation's first deployment, if any.
    pub code_version: Option<CodeVersion>,
}

impl PinnedDeployment {
    /// What the entries of the attempt `origin` are bound to.
    pub(crate) fn of(origin: &abide_orphans::Origin) -> Self {
        Self { deployment: origin.deployment, protocol: origin.protocol, code_version: origin.code_version }
    }
}

/// A value whose only purpose is the effect of dropping it.
pub type Guard = Box<dyn std::any::Any + Send + Sync>;

/// One attempt of one invocation.
#[derive(Debug)]
pub struct Attempt {
    /// The invocation.
    pub invocation: InvocationId,
    /// The invocation that the ids of this invocation's awakeables name. Usually that is the invocation itself. For a
    /// restart that has copied steps, it is the original invocation.
    pub awakeable_owner: InvocationId,
    /// The run tag that the ids of the invocation's awakeables contain.
    pub run: RunTag,
    /// This attempt's number.
    pub attempt: AttemptId,
    /// The handler.
    pub target: InvocationTarget,
    /// The idempotency key of the invocation, if it has one.
    pub idempotency_key: Option<String>,
    /// The deployment at which the attempt must run. With `None`, the schema chooses one.
    pub pinned: Option<PinnedDeployment>,
    /// All stored entries in order. The first one is the Input.
    pub journal: Vec<RawEntry>,
    /// The large values that were left out of the entries of `journal`, by the index of their entry.
    pub large_values: BTreeMap<usize, LargeValue>,
    /// State entries to send with Start.
    pub state: Vec<(Bytes, Bytes)>,
    /// Whether `state` may lack entries, so that the handler has to ask for those that it does not find.
    pub partial_state: bool,
    /// Number of failed attempts since an entry was last stored.
    pub retry_count: u32,
    /// Time since an entry was last stored.
    pub since_last_entry: Duration,
    /// The seed for the handler's random numbers. It is the same in all attempts of the invocation.
    pub random_seed: u64,
    /// The scope whose concurrency limits apply.
    pub scope: Option<String>,
    /// The limit key within the scope.
    pub limit_key: Option<String>,
    /// The version of the partition's state machine, which decides what the handler can call.
    pub state_machine: u32,
    /// The trace of the attempt, if it is traced.
    pub trace: Option<Box<AttemptTrace>>,
    /// A guard with which the scheduler counts this attempt as unanswered. The attempt drops it when the endpoint
    /// begins its response, or cannot be expected to do so soon.
    pub unanswered: Option<Guard>,
    /// The slot of a runner, which an attempt needs if the processes of its deployment dial in.
    pub runner: Option<abide_dial_in::Slot>,
    /// The leader and the start that the attempt works for. `None` without a leader, as in a replay.
    pub assignment: Option<abide_orphans::Assignment>,
    /// Whether an earlier attempt may still run at a runner that was absent when the leader looked for it.
    pub may_have_orphan: bool,
    /// Whether the attempt runs without the secret headers that a restore has lost. Otherwise it pauses the invocation.
    pub accepts_lost_headers: bool,
    /// Decides whether an invocation that is not pinned can run on a standby.
    pub caller: Caller,
}

/// The value of a journal entry that is not kept in memory, but read piece by piece while it is sent.
///
/// The complete entry consists of the payload of its [`RawEntry`], then `pieces`, and then `tail`.
pub struct LargeValue {
    /// The size of the value in bytes, which is the sum of the sizes of its pieces.
    pub size: usize,
    /// Reads the pieces in order. An error says why a piece could not be read.
    pub pieces: Box<dyn Iterator<Item = Result<Bytes, String>> + Send + Sync>,
    /// The fields of the entry that follow the value.
    pub tail: RawEntry,
}

impl LargeValue {
    /// The number of bytes that the value and the fields after it add to the payload of the entry.
    pub fn added_bytes(&self) -> usize {
        self.size + self.tail.payload.len()
    }
}

impl std::fmt::Debug for LargeValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LargeValue({} bytes)", self.size)
    }
}

/// The trace of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttemptTrace {
    /// The attempt's span. It is the parent of spans of the endpoint and of callees.
    pub context: TraceContext,
    /// The span of the invocation's start.
    pub parent: u64,
}

/// A message from the leader to a running attempt.
#[derive(Debug)]
pub enum ToAttempt {
    /// A notification was stored at `index` of the journal. The attempt ignores notifications that
    /// its initial journal contains. It replaces the completion of a run by an ack if the endpoint
    /// requested that.
    Notification {
        /// Index in the journal.
        index: u32,
        /// The stored entry.
        entry: RawEntry,
        /// The large value that was left out of `entry`, if there is one.
        large_value: Option<Box<LargeValue>>,
    },
    /// A command for which the endpoint requested an ack was stored.
    CommandAck {
        /// The index of the command, counting only the commands of the journal.
        command_index: u32,
    },
    /// The response to [`Effect::ReadState`].
    StateValue {
        /// The number of the request.
        completion: u32,
        /// The value, if there is one.
        value: Option<Bytes>,
    },
    /// The queue is full, and further messages are lost. The attempt winds its request down, so that the handler finishes
    /// its steps and suspends. The next attempt finds the notifications in the journal.
    Overflow,
    /// The leader steps down. The attempt winds its request down, and its further effects are kept for the next leader.
    StepDown,
    /// The attempt counts against limits on concurrency. It suspends if its place is needed while its handler waits only
    /// for a call, a promise, an awakeable or a signal.
    YieldPlace(LimitedPlace),
}

/// Controls a running attempt. Dropping it aborts the attempt and resets its stream.
#[derive(Debug)]
pub struct AttemptHandle {
    /// Aborts the attempt when dropped. If the guard is disarmed first, the attempt ends without further effects, but
    /// the handler has some time to finish its step. This field is dropped before `sender`, so that the attempt can
    /// tell the two cases apart.
    pub guard: tokio_util::sync::DropGuard,
    /// The queue of messages to the attempt. Its last free position is reserved for [`ToAttempt::Overflow`].
    pub sender: mpsc::Sender<ToAttempt>,
}

/// One or more effects of an attempt, in order.
#[derive(Debug)]
pub struct Effects {
    /// The invocation.
    pub invocation: InvocationId,
    /// The attempt.
    pub attempt: AttemptId,
    /// The effects, at least one. Nothing follows a terminal effect.
    pub effects: Vec<Effect>,
    /// The share of the memory budget that large messages among the effects use. Dropping it returns it to the budget.
    pub memory: Reservation,
    /// What the attempt has sent since its previous effects.
    pub sent: Sent,
    /// Whether the request has ended, so that the handler cannot receive the result of a step.
    pub has_request_ended: bool,
}

impl Attempt {
    /// The size of the attempt's journal in bytes, including its large values.
    pub fn journal_bytes(&self) -> u64 {
        let entries = self.journal.iter().map(|entry| entry.payload.len());
        let values = self.large_values.values().map(LargeValue::added_bytes);
        entries.chain(values).map(|bytes| bytes as u64).sum()
    }

    /// The counts for a request that begins. `bytes` starts at 0, and grows as the endpoint reads the body.
    pub(crate) fn sent_at_start(&self) -> Sent {
        let is_replay = self.journal.len() > 1;
        let state = self.state.iter();
        Sent {
            attempts: 1,
            replays: is_replay.into(),
            bytes: 0,
            state_bytes: state.map(|(name, value)| (name.len() + value.len()) as u64).sum(),
            replayed_bytes: if is_replay { self.journal_bytes() } else { 0 },
        }
    }
}

/// An effect of an attempt.
#[derive(Debug)]
pub enum Effect {
    /// The invocation was not pinned and must be pinned to this deployment. Precedes the first
    /// `Command` or `RunProposal`.
    Pinned(PinnedDeployment),
    /// The endpoint sent a valid command.
    Command {
        /// The entry to store.
        entry: RawEntry,
        /// The callee of Call and OneWayCall, resolved with the current schema.
        callee: Option<ResolvedTarget>,
        /// Whether the endpoint requested an ack.
        ack: bool,
    },
    /// The endpoint proposed the result of a run.
    RunProposal {
        /// The RunCompletion notification to store.
        entry: RawEntry,
    },
    /// The endpoint reads a state value. Nothing is stored: the leader only answers this attempt.
    ReadState {
        /// The number of the request, unique in the attempt.
        completion: u32,
        /// The name of the state entry.
        name: Bytes,
    },
    /// The handler waits for these notifications, and stays connected.
    Awaiting(Await),
    /// The deployment is unreachable. Precedes `Failed`.
    Unreachable(OutageWaiter),
    /// Whether a handler that cannot suspend only awaits a call. It does not count toward limits meanwhile, because its
    /// callee may need the place.
    Idle(bool),
    /// Whether the attempt waits for a connection, because its deployment or its node uses all that it may.
    AwaitsConnection(bool),
    /// The attempt waits for the steps of an orphan, and reports their results.
    Held,
    /// Terminal: the wait for an orphan has ended, and the invocation needs an ordinary attempt.
    Released,
    /// Terminal: the handler is suspended.
    Suspended {
        /// The condition for the next attempt, an encoded `abide_service_protocol::Await`.
        awaiting: Bytes,
    },
    /// Terminal: the handler has completed. Its Output was sent before.
    End,
    /// Terminal: the attempt failed.
    Failed(AttemptFailure),
}

impl Effect {
    /// Whether this effect ends its attempt.
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Released | Self::Suspended { .. } | Self::End | Self::Failed(_))
    }
}

/// Shows that an invocation waits for an unreachable deployment. The leader keeps the value while it retries the
/// invocation. The invoker reports the outage and probes the deployment as long as such a value exists.
#[derive(Debug, Clone, Default)]
pub struct OutageWaiter(pub(crate) Arc<()>);

/// The callee of a Call or OneWayCall.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedTarget {
    /// Service, key, handler and kinds.
    pub target: InvocationTarget,
    /// How long the callee's result and journal are retained.
    pub retention: Retention,
    /// The caller's deployment, if that is a standby which was never released. Boxed, because few calls have one.
    pub standby: Option<Box<DeploymentId>>,
}

impl ResolvedTarget {
    /// A handler of the built-in object for streams.
    pub(crate) fn of_stream(path: &str, handler: &str) -> Self {
        let target = InvocationTarget {
            service: STREAMS_SERVICE.to_owned(),
            key: Some(path.to_owned()),
            handler: handler.to_owned(),
            service_kind: ServiceKind::VirtualObject,
            handler_kind: HandlerKind::Shared,
        };
        Self { target, retention: Retention::default(), standby: None }
    }
}

/// Why an attempt failed.
#[derive(Debug, Clone)]
pub struct AttemptFailure {
    /// Code and message for the caller if this failure becomes the result, and the endpoint's stack
    /// trace.
    pub failure: Failure,
    /// The documented code, such as `RT0010`.
    pub code: Option<&'static str>,
    /// The command that failed, as reported by the endpoint.
    pub related: RelatedCommand,
    /// The deployment, if one was selected.
    pub deployment: Option<DeploymentId>,
    /// When to retry.
    pub retry: Retry,
    /// Whether the failure increases `retry_count_since_last_stored_entry`.
    pub bumps_retry_count: bool,
    /// Whether the request is known not to have reached the deployment, for example because no connection was possible.
    pub is_unreached: bool,
}

/// The command that caused an error of the endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelatedCommand {
    /// Index among the commands; Input is 0.
    pub index: Option<u32>,
    /// The user-visible name.
    pub name: Option<String>,
    /// The command's type code.
    pub ty: Option<u16>,
}

/// How to continue after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Retry according to the policy, and count the attempt.
    Policy,
    /// Retry after this delay, without counting the attempt.
    After(Duration),
    /// The handler has not run, or other invocations had used up the memory for its message. Retry after the intervals
    /// of the policy, without counting the attempt.
    NotStarted,
    /// Only the stream has failed: it was refused, closed as idle or lost with the holder of its tunnel, or its request
    /// was too large because of the state. Retry at once, without counting or recording the attempt. If that happens many
    /// times in a row, the leader records the failure and delays the retries.
    Resend,
    /// Pause until an operator resumes the invocation.
    Pause,
    /// Do not retry: the failure is the invocation's result.
    Fail,
}
