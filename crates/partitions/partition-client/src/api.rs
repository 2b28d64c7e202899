//! Requests to partitions, their results and errors.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use abide_schema::Retention;
pub use abide_service_protocol::Outcome;
use abide_state_machine::proto as state;
pub use abide_state_machine::{OperateOutcome, RestartOutcome, ScheduleOutcome};
use abide_types::{
    CodeVersion, ConcurrencyScope, DeploymentId, InvocationId, InvocationTarget, PartitionId, ServiceKind,
    SubscriptionId, Timestamp, TraceContext,
};
use bytes::Bytes;

use crate::ObjectId;

/// A request for a new invocation. If an invocation with this id exists, the request joins it instead.
#[derive(Debug, Clone)]
pub struct NewInvocation {
    /// Chosen before the request is first sent, so that a retry joins the existing invocation.
    pub id: InvocationId,
    /// The handler, resolved with the current schema.
    pub target: InvocationTarget,
    /// The scope whose limits apply.
    pub concurrency_scope: Option<ConcurrencyScope>,
    /// Headers for the handler, in order.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub input: Bytes,
    /// The client's idempotency key.
    pub idempotency_key: Option<String>,
    /// When the invocation starts; `None` means at once.
    pub execute_at: Option<Timestamp>,
    /// How long the result and the journal are retained.
    pub retention: Retention,
    /// The caller's span, if it is traced.
    pub trace: Option<Box<TraceContext>>,
    /// The client that sent the request, if access control has identified it. Rules can limit the invocations of a
    /// client.
    pub client: Option<String>,
}

/// A finished invocation, as a waiting client sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct Finished {
    /// How it ended.
    pub outcome: Outcome,
    /// When the result expires. Set only if the answer comes from a retained result.
    pub expires_at: Option<Timestamp>,
    /// Service and handler, for the content type of the answer.
    pub target: InvocationTarget,
    /// The memory that is reserved for a large failure. A large value carries its reservation in its bytes instead (see
    /// [`HeldMemory::attach_to`]).
    pub memory: HeldMemory,
}

/// Keeps memory of this node reserved until it is dropped.
#[derive(Debug, Clone, Default)]
pub struct HeldMemory(Option<Arc<dyn Any + Send + Sync>>);

impl HeldMemory {
    /// Holds a reservation.
    pub fn new(reservation: impl Any + Send + Sync) -> Self {
        Self(Some(Arc::new(reservation)))
    }

    /// Returns `bytes` with the reservation attached. The memory stays reserved until the last clone or slice of them
    /// is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        struct Reserved(Bytes, #[expect(dead_code, reason = "only dropped")] HeldMemory);
        impl AsRef<[u8]> for Reserved {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        match self.0 {
            Some(_) => Bytes::from_owner(Reserved(bytes, self)),
            None => bytes,
        }
    }
}

/// All reservations are equal, so that they do not affect the comparison of results.
impl PartialEq for HeldMemory {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The invocation that a send created or joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// `false` if the id was known before.
    pub new: bool,
    /// When the invocation is due, if it is delayed.
    pub execute_at: Option<Timestamp>,
}

/// A message of an ordered external source, such as a Kafka topic, and the invocation that it
/// creates.
#[derive(Debug, Clone)]
pub struct Produced {
    /// The position of the message in its source. Positions ascend.
    pub position: u64,
    /// The invocation.
    pub invocation: NewInvocation,
    /// `traceparent` and `tracestate` of the message, if it has them.
    pub trace: Option<(String, String)>,
}

/// The source of messages.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Producer {
    /// Identifies the source forever: each of its positions is accepted once.
    pub id: Bytes,
    /// The subscription that reads the source, if there is one.
    pub subscription: Option<SubscriptionId>,
}

/// The result of ingesting messages. All of them are durably accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IngestOutcome {
    /// Number of messages that created no invocation, because they were duplicates or their workflow already existed.
    pub known: u32,
}

/// The result of an attach or output request.
#[derive(Debug, Clone, PartialEq)]
pub enum AttachOutcome {
    /// The invocation has ended.
    Finished(Finished),
    /// The invocation has not ended yet. Only a request for the output returns this.
    NotReady,
    /// The invocation is unknown, or its result has expired.
    NotFound,
}

/// The deployment at which an invocation continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeploymentChoice {
    /// The deployment to which the invocation is pinned.
    Keep,
    /// The latest deployment of its service.
    Latest,
    /// This deployment.
    Deployment(DeploymentId),
}

/// Why an invocation cannot run at a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unsuitable {
    /// No deployment with this id offers its service.
    #[error("no such deployment offers the service")]
    Unknown,
    /// The deployment does not support the protocol version of the invocation.
    #[error("deployment {deployment} supports protocol versions {min} to {max}, not {bound}")]
    Protocol {
        /// The deployment.
        deployment: DeploymentId,
        /// The version that the invocation is bound to.
        bound: u32,
        /// The oldest version that the deployment supports.
        min: u32,
        /// The newest version that the deployment supports.
        max: u32,
    },
}

/// A new state of an object or workflow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// The owner of the state.
    pub object: ObjectId,
    /// The kind of the service. Only objects and workflows have state.
    pub service_kind: ServiceKind,
    /// The complete state afterwards.
    pub entries: Vec<(String, Bytes)>,
    /// If set, the change applies only to a state with this version.
    pub version: Option<String>,
}

/// An operation on one invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Ask the handler to stop. An invocation that has not started ends at once.
    Cancel,
    /// Like `Cancel`, but it interrupts neither a compensation nor an invocation that a compensation has called.
    CancelInBulk,
    /// End the invocation at once, together with the invocations that it called.
    Kill,
    /// End a paused or retrying invocation with its last error, so that it stays an incident.
    KillAsFailure,
    /// Continue an invocation that is paused, backing off or suspended.
    Resume,
    /// Start no more attempts until the invocation is resumed.
    Pause,
    /// Delete a completed invocation.
    Purge,
    /// Delete the journal of a completed invocation.
    PurgeJournal,
    /// Take a failed invocation out of its incident.
    Dismiss,
}

/// How to restart a completed invocation.
#[derive(Debug, Clone, PartialEq)]
pub struct RestartOptions {
    /// The index of the last journal entry to copy. 0 copies only the input.
    pub from: u32,
    /// The deployment of the new invocation.
    pub deployment: DeploymentChoice,
    /// Leave out the answers that would otherwise cause [`RestartOutcome::UnclearAnswer`].
    pub force: bool,
    /// The id of the new invocation, if a repeated restart must have the same one. Otherwise it is random.
    pub new_id: Option<InvocationId>,
    /// The steps that the restart awaits again, and whether it is a repair.
    pub continuation: Option<Box<abide_state_machine::proto::Continuation>>,
}

impl RestartOptions {
    /// A restart from the beginning.
    pub fn on(deployment: DeploymentChoice) -> Self {
        Self { from: 0, deployment, force: false, new_id: None, continuation: None }
    }
}

/// The status of an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvocationStatus {
    /// Waits for its start time.
    Scheduled,
    /// Waits for its key.
    Pending,
    /// Waits for a free slot.
    Ready,
    /// An attempt is running.
    Running,
    /// Waits for the next attempt after a failed one.
    BackingOff,
    /// Waits for a completion or signal.
    Suspended,
    /// Waits until it is resumed.
    Paused,
    /// Has ended.
    Completed,
}

impl InvocationStatus {
    /// All statuses, in the order of their numbers in messages.
    pub const ALL: [Self; 8] = [
        Self::Scheduled,
        Self::Pending,
        Self::Ready,
        Self::Running,
        Self::BackingOff,
        Self::Suspended,
        Self::Paused,
        Self::Completed,
    ];

    /// The status under which an invocation with this stored status is counted. Each invoked one counts as running,
    /// because its row does not show whether an attempt runs.
    pub const fn of_stored(status: state::Status) -> Self {
        match status {
            state::Status::Scheduled => Self::Scheduled,
            state::Status::Inboxed => Self::Pending,
            state::Status::Invoked => Self::Running,
            state::Status::Suspended => Self::Suspended,
            state::Status::Paused => Self::Paused,
            state::Status::Completed => Self::Completed,
        }
    }

    /// The name in listings and SQL.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Pending => "pending",
            Self::Ready => "ready",
            Self::Running => "running",
            Self::BackingOff => "backing-off",
            Self::Suspended => "suspended",
            Self::Paused => "paused",
            Self::Completed => "completed",
        }
    }
}

/// One invocation in a listing.
#[derive(Debug, Clone)]
pub struct InvocationInfo {
    /// The id of the invocation.
    pub id: InvocationId,
    /// Its last restart, if that has another id.
    pub restarted_as: Option<InvocationId>,
    /// The partition that owns the invocation.
    pub partition: PartitionId,
    /// The handler.
    pub target: InvocationTarget,
    /// The scope.
    pub scope: Option<String>,
    /// The scope whose grants cover the invocation: its own, or for a nested call that of its caller.
    pub tenant: Option<String>,
    /// The status of the invocation.
    pub status: InvocationStatus,
    /// The client's idempotency key.
    pub idempotency_key: Option<String>,
    /// The invocation that called this one.
    pub invoked_by: Option<InvocationId>,
    /// When the invocation was accepted.
    pub created_at: Timestamp,
    /// When the row of the invocation last changed.
    pub modified_at: Timestamp,
    /// When the invocation is due, if it is scheduled.
    pub execute_at: Option<Timestamp>,
    /// The deployment to which the invocation is pinned.
    pub deployment: Option<DeploymentId>,
    /// The code version with which it began. `None` if its service had none, or if it is not pinned yet.
    pub code_version: Option<CodeVersion>,
    /// Number of entries in its journal.
    pub journal_length: u32,
    /// Number of failed attempts since the last stored entry. Only the leader knows it.
    pub retry_count: u32,
    /// When the next attempt starts. Only known in listings.
    pub next_retry_at: Option<Timestamp>,
    /// The last failure of an attempt: code, message, documented code.
    pub last_failure: Option<(u16, String, Option<String>)>,
    /// How the invocation ended. Of a large failure, this has only the beginning of the message and no metadata.
    /// [`PartitionClient::whole_failure`](crate::PartitionClient::whole_failure) returns all of it.
    pub outcome: Option<Outcome>,
}

impl InvocationInfo {
    /// Whether the message of the failure in `outcome` may have been truncated.
    pub fn may_lack_failure_text(&self) -> bool {
        let kept = abide_state_machine::MESSAGE_BYTES_KEPT;
        let lengths = kept - (char::MAX_LEN_UTF8 - 1)..=kept;
        matches!(&self.outcome, Some(Outcome::Failure(failure)) if lengths.contains(&failure.message.len()))
    }
}

/// Which invocations to list. Empty fields do not filter.
#[derive(Debug, Clone, Default)]
pub struct InvocationFilter {
    /// Only invocations of this service.
    pub service: Option<String>,
    /// Only invocations of this key.
    pub key: Option<String>,
    /// Only invocations in this scope.
    pub scope: Option<String>,
    /// Only invocations in this status.
    pub status: Option<InvocationStatus>,
    /// The maximum number of invocations from all partitions together. 0 means 1,000.
    pub limit: usize,
}

/// A function that tells whether the client may read an invocation.
pub type MayRead<'a> = &'a (dyn Fn(&InvocationInfo) -> bool + Sync);

/// Why a partition did not answer a request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RouteError {
    /// No leader answered the request in time. An attempt that was not answered may still have an effect.
    #[error("partition {partition} has no leader that answers after {waited:?}")]
    NoLeader {
        /// The partition.
        partition: PartitionId,
        /// How long the client tried.
        waited: Duration,
    },
    /// The leader's queue or the disks of its log are full. The last attempt had no effect, but an earlier one that was
    /// not answered may still have one.
    #[error("partition {partition} is overloaded, or the disks of its log are full")]
    Overloaded {
        /// The partition.
        partition: PartitionId,
    },
    /// The leader has refused the call, because too many calls wait. The call has no effect.
    #[error(transparent)]
    Refused(crate::Refusal),
    /// The partition has stopped and needs an operator.
    #[error("partition {partition} stopped: {reason}")]
    Stopped {
        /// The partition.
        partition: PartitionId,
        /// The cause, as reported by its leader.
        reason: String,
    },
    /// The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
}

/// Why an invocation was not resumed or restarted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ResumeError {
    /// The partition of the invocation did not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The invocation cannot run at the chosen deployment, and nothing was changed.
    #[error(transparent)]
    Unsuitable(#[from] Unsuitable),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_held_until_the_last_part_of_its_value_is_dropped() {
        let reservation = Arc::new(());
        let part = HeldMemory::new(Arc::clone(&reservation)).attach_to(Bytes::from(vec![1; 100])).slice(90..);
        assert_eq!(Arc::strong_count(&reservation), 2);
        drop(part);
        assert_eq!(Arc::strong_count(&reservation), 1);
    }
}
