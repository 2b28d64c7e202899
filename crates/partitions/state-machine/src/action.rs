//! The actions and replies that the state machine returns after applying a record. Only the leader
//! performs them; followers discard them.

use std::time::Duration;

use abide_types::{
    AwakeableId, ConcurrencyScope, DeploymentId, InvocationId, InvocationTarget, Lsn, PartitionId, QueueId, Timestamp,
};
use bytes::Bytes;

use crate::invocations::ended::Ended;
use crate::invocations::lane::LaneId;
use crate::invocations::resting::Resting;
use crate::journal::reads::StoredEntry;
use crate::messages::position::OutboxPosition;
use crate::proto;
use crate::streams::StreamId;
use crate::values::outcomes::StoredOutcome;

/// Identifies the queue in which an invocation waits for capacity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Queue {
    /// The scope and the limit key.
    pub concurrency_scope: Option<ConcurrencyScope>,
    /// Without a scope: the scope whose turns the invocation takes, or empty.
    pub tenant: String,
    /// The subjects, such as a service, whose rules are known to apply to the invocation.
    pub subjects: Vec<String>,
}

impl Queue {
    /// The queue of an invocation. `None` if it only waits with the other calls of its handler.
    pub fn of(invocation: &crate::proto::Invocation, subjects: Vec<String>) -> Option<Self> {
        let concurrency_scope = invocation.concurrency_scope.as_deref().map(|scoped| scoped.clone().into());
        Some(Self { concurrency_scope, tenant: invocation.tenant.clone(), subjects })
            .filter(|described| *described != Self::default())
    }
}

/// An action for the leader. Actions carry ids, so that repeating them after a failover is
/// harmless.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// An invocation with a trace was created.
    Created {
        /// The invocation.
        id: InvocationId,
        /// Its target.
        target: InvocationTarget,
        /// When it was created.
        at: Timestamp,
        /// Its trace.
        trace: Box<proto::TraceContext>,
    },
    /// Start an attempt of the invocation. Repeated if an operation takes it out of the backlog.
    Start {
        /// The invocation.
        id: InvocationId,
        /// The incarnation of the invocation. The effects of the attempt must carry it.
        incarnation: u64,
        /// How often the invocation has been started or resumed. The effects of the attempt must carry this number too.
        start: u32,
        /// Its service and handler, as `service/handler`.
        handler: String,
        /// The queue in which it waits for capacity, if it is known to have one.
        queue: Option<Box<Queue>>,
        /// Whether its journal has a cancellation.
        is_cancelled: bool,
        /// The record up to which no attempt has reached a deployment. `None` if one may have.
        unreached_until: Option<Lsn>,
    },
    /// The invocation has entered the backlog.
    Deferred {
        /// The invocation.
        id: InvocationId,
        /// Its key in the backlog.
        key: Bytes,
        /// Its lane.
        lane: Box<proto::StoredLane>,
    },
    /// The invocation has left the backlog.
    Undeferred {
        /// The invocation.
        id: InvocationId,
        /// Its former lane.
        lane: LaneId,
    },
    /// Pause or resume a queue.
    PauseQueue {
        /// The queue.
        queue: QueueId,
        /// Whether it is paused.
        paused: bool,
    },
    /// A notification was stored for a running invocation: pass it to the handler.
    Notify {
        /// The invocation.
        id: InvocationId,
        /// Index in the journal.
        index: u32,
        /// The entry.
        entry: StoredEntry,
    },
    /// A command was stored whose sender requested an acknowledgement.
    CommandAck {
        /// The invocation.
        id: InvocationId,
        /// Index among the commands.
        command_index: u32,
    },
    /// The invocation was suspended or paused: end its attempt, if there is one.
    Stop {
        /// The invocation.
        id: InvocationId,
    },
    /// Retry the invocation immediately if it is backing off, and reset the count of its failed attempts.
    RetryNow {
        /// The invocation.
        id: InvocationId,
    },
    /// The invocation has completed: reply to its clients and clean up its attempt.
    Completed {
        /// The invocation.
        id: InvocationId,
        /// Its target.
        target: InvocationTarget,
        /// Its result.
        outcome: StoredOutcome,
        /// Whether the result is the failure that a cancellation or a kill causes, which belongs to no incident.
        is_interruption: bool,
        /// Its trace, if it has one.
        trace: Option<Box<proto::TraceContext>>,
        /// The id of the deployment to which it is pinned.
        deployment: Option<Bytes>,
        /// The time from its acceptance to its completion. For a delayed invocation, it counts from the start time.
        took: Duration,
    },
    /// The status under which the invocation is counted and listed has changed.
    StatusChanged {
        /// The invocation.
        id: InvocationId,
        /// Its service.
        service: String,
        /// When it was accepted.
        created_at: Timestamp,
        /// See [`crate::counted_until`]. Only meaningful if one of the statuses is completed.
        counted_until: Timestamp,
        /// The former status; `None` if it was not listed.
        from: Option<proto::Status>,
        /// The new status; `None` if it is no longer listed.
        to: Option<proto::Status>,
    },
    /// A listed invocation has completed, or was modified after its completion.
    EndedChanged(Ended),
    /// The [`Trouble`] of the invocation has begun, changed or ended.
    TroubleChanged {
        /// The invocation.
        id: InvocationId,
        /// The former trouble; `None` if it had none.
        from: Option<Box<Trouble>>,
        /// The new trouble; `None` if it has none now, or was deleted.
        to: Option<Box<Trouble>>,
    },
    /// The invocation has begun or ceased to rest, or was modified while it rests.
    RestingChanged {
        /// The invocation.
        id: InvocationId,
        /// `None` if it did not rest.
        from: Option<Box<Resting>>,
        /// `None` if it does not rest now.
        to: Option<Box<Resting>>,
    },
    /// The state of an unused object was deleted.
    StateExpired,
    /// A timer was stored.
    ArmTimer {
        /// Its key.
        key: Bytes,
        /// When it is due.
        due: Timestamp,
    },
    /// A timer was deleted before it fired.
    DisarmTimer {
        /// Its key.
        key: Bytes,
        /// When it was due.
        due: Timestamp,
    },
    /// A message was added to the outbox.
    Send {
        /// The receiving partition.
        to: PartitionId,
        /// Its position.
        position: OutboxPosition,
        /// Its row in the outbox. [`crate::whole_message`] turns the row into the message to send.
        message: Bytes,
    },
    /// Instances of a service have registered or were removed.
    InstancesChanged {
        /// The service.
        service: String,
        /// The instance that has registered, if any.
        registered: Option<Box<proto::Instance>>,
        /// The ids of the removed instances.
        removed: Vec<String>,
    },
    /// A stream has grown, was closed or was deleted: answer the readers that wait for it.
    StreamChanged {
        /// The stream.
        id: StreamId,
    },
    /// A handler's message to a stream was rejected, and the handler does not await the reply.
    StreamSendRejected {
        /// The HTTP status of the reason.
        code: u32,
    },
    /// A message from another partition was stored: acknowledge it to the sender.
    AckDelivery {
        /// The sending partition.
        to: PartitionId,
        /// The message's position in its outbox.
        position: OutboxPosition,
    },
}

/// The reply to the proposer of a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// No result.
    None,
    /// The result of an `Invoke`.
    Invoked(Invoked),
    /// The result of an `Operate`.
    OperateOutcome(OperateOutcome),
    /// The result of a `RestartAsNew`.
    RestartOutcome(RestartOutcome),
    /// The result of a `ChangeSchedule`.
    ScheduleOutcome(ScheduleOutcome),
    /// The result of a `ChangeStream`.
    Stream(Box<proto::StreamReply>),
    /// The record had no room for all rows of a long journal. The leader proposes this command again.
    Repeat(Box<proto::command::Kind>),
}

/// The result of an `Invoke`.
#[derive(Debug, Clone, PartialEq)]
pub struct Invoked {
    /// Whether this request created the invocation, possibly in an earlier try whose reply was lost.
    pub new: bool,
    /// Whether this very command created the invocation. `false` for a retry of the request.
    pub is_created: bool,
    /// When the invocation starts, if it is delayed.
    pub execute_at: Option<Timestamp>,
    /// The result of the invocation, if it was already completed.
    pub finished: Option<Finished>,
}

/// The retained result of a completed invocation.
#[derive(Debug, Clone, PartialEq)]
pub struct Finished {
    /// The result.
    pub outcome: StoredOutcome,
    /// When the result is deleted.
    pub expires_at: Timestamp,
}

/// The result of an `Operate`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperateOutcome {
    /// The operation is complete.
    Done,
    /// The operation is in progress: the running handler has been notified.
    Appended,
    /// The invocation does not exist.
    NotFound,
    /// The invocation is already completed.
    AlreadyCompleted,
    /// The invocation is not completed yet.
    NotCompleted,
    /// The status of the invocation does not allow the operation.
    WrongState,
    /// The invocation is running or not bound to a deployment yet, so it cannot move to another
    /// one.
    CannotMove,
    /// A bulk cancellation has left the invocation alone, because it is part of a compensation.
    Spared,
}

/// The result of a `RestartAsNew`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartOutcome {
    /// The new invocation was created.
    Done,
    /// The invocation does not exist.
    NotFound,
    /// The invocation is not completed yet.
    StillRunning,
    /// The invocation has not started yet.
    NotStarted,
    /// The journal of the invocation has been deleted, and its input with it.
    NoInput,
    /// The invocation is a workflow, or the journal to copy is not bound to a deployment.
    Unsupported,
    /// The journal is shorter than the requested prefix, or commands in the prefix have no completion.
    Incomplete,
    /// This awakeable was answered after the entries to copy. The journal does not show whether a copied step or a
    /// later step asked for the answer.
    UnclearAnswer(AwakeableId),
}

/// The result of a `ChangeSchedule`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleOutcome {
    /// The schedule was changed.
    Done,
    /// The schedule does not exist.
    NotFound,
    /// The schedule has another version than expected; 0 if it does not exist.
    Conflict(u64),
    /// Too many backfills are already queued.
    Busy,
}

/// Describes an invocation that may need an operator, because it is retrying, is paused or has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    /// Its service.
    pub service: String,
    /// Its handler.
    pub handler: String,
    /// What has happened to it.
    pub kind: TroubleKind,
    /// The code and the first line of its failure. `None` if an operator has paused it.
    pub failure: Option<(u32, String)>,
    /// The documented error code, such as `RT0007`. Can be empty.
    pub documented_code: String,
    /// The deployment to which it is pinned, or else that of its last attempt.
    pub deployment: Option<DeploymentId>,
    /// When the invocation last made progress, was paused, or failed, depending on `kind`.
    pub since: Timestamp,
    /// When the trouble stops being counted, because the retention of the failed invocation ends. The largest time for
    /// an unfinished invocation.
    pub until: Timestamp,
}

/// What has happened to an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TroubleKind {
    /// The last attempt has failed, and no attempt has stored a journal entry since.
    Retrying,
    /// The invocation is paused until an operator resumes it.
    Paused,
    /// The invocation has completed with a failure other than a cancellation or a kill.
    Failed,
}
