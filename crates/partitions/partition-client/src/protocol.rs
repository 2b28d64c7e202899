//! Requests to a partition's leader and its responses. Requests are idempotent: a retry joins the
//! first one.

use std::time::Duration;

use abide_rpc::proto::partition as wire;
use abide_state_machine::proto as state;
use abide_types::InvocationId;

use crate::Refusal;
use crate::api::{
    Accepted, DeploymentChoice, Finished, IngestOutcome, InvocationInfo, OperateOutcome, RestartOutcome,
    ScheduleOutcome, Unsuitable,
};
use crate::concurrency::ConcurrencyState;
use crate::scan::{ScanPage, ScanRequest};
use crate::summary::{PartitionSummary, SummaryFilter};

/// How long a leader holds a request for a result before it answers [`Response::Pending`]. This bounds the cost of
/// clients that have disappeared without notice.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a leader holds a read that waits for a stream. It then confirms that it still leads, and answers with an
/// empty page.
pub const STREAM_WAIT_MAX: Duration = Duration::from_secs(15);

/// How the client of a new invocation waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The client waits until the invocation is accepted.
    Send,
    /// The client waits for the result.
    Call,
    /// The client waits until the invocation is accepted, and then waits for the result with a second request.
    CallInTwoSteps,
}

/// A request to a partition's leader.
#[derive(Debug, Clone)]
pub enum Request {
    /// Create or join an invocation.
    Invoke {
        /// The command.
        invoke: state::Invoke,
        /// What the client waits for.
        mode: Mode,
    },
    /// Create the invocations of one producer, in order. Answer when the last one is applied.
    Ingest(Vec<state::Invoke>),
    /// Answer when the invocation has ended.
    Attach(InvocationId),
    /// Answer with the result if the invocation has completed.
    Output(InvocationId),
    /// Propose a command, such as a signal or the change of a schedule. Answer with the reply of the state machine, or
    /// with [`Response::Done`] if it has none. The leader decides which commands it accepts from clients.
    Propose(state::command::Kind),
    /// Let an invocation run again.
    Resume(InvocationId, DeploymentChoice),
    /// Start a new invocation with the input, and optionally the journal, of another one.
    Restart(Restart),
    /// Register or remove an instance of a service, record its heartbeat, or follow all of them.
    ChangeInstance(wire::InstanceRequest),
    /// Read a page of a stream, or wait for one.
    ReadStream(Box<state::ReadStream>),
    /// Describe the queues and counters of concurrency scopes.
    ConcurrencyState,
    /// Count the invocations by service and status, and list the latest ones.
    Summarize(SummaryFilter),
    /// A request about snapshots or a backup. It is not queued behind other requests.
    SnapshotRepository(wire::SnapshotRequest),
    /// Describe one invocation.
    Get(InvocationId),
    /// Read a page of rows.
    Scan(ScanRequest),
}

/// Which invocation to restart, and how.
#[derive(Debug, Clone)]
pub struct Restart {
    /// The invocation that has ended.
    pub id: InvocationId,
    /// The id of the new invocation.
    pub new_id: InvocationId,
    /// Number of journal entries to copy besides the input.
    pub from: u32,
    /// The deployment of the new invocation.
    pub deployment: DeploymentChoice,
    /// See [`crate::api::RestartOptions::force`].
    pub force: bool,
    /// See [`crate::api::RestartOptions::continuation`].
    pub continuation: Option<Box<abide_state_machine::proto::Continuation>>,
}

/// A leader's response.
#[derive(Debug, Clone)]
pub enum Response {
    /// Not done: this node does not lead the partition.
    NotLeader,
    /// Not done: the leader's queue is full.
    Overloaded,
    /// Not done: too many calls wait.
    Refused(Refusal),
    /// Not done: the partition has stopped for this reason and needs an operator.
    Stopped(String),
    /// The invocation is durably accepted.
    Accepted(Accepted),
    /// All messages are durably accepted.
    IngestOutcome(IngestOutcome),
    /// The invocation has ended.
    Finished(Finished),
    /// The invocation has not ended.
    NotReady,
    /// The invocation does not exist or has expired.
    NotFound,
    /// The invocation is still running: attach again.
    Pending,
    /// The change is committed and applied.
    Done,
    /// The result of an operation on an invocation.
    OperateOutcome(OperateOutcome),
    /// The result of [`Request::Restart`].
    RestartOutcome(RestartOutcome),
    /// The result of the change of a schedule.
    ScheduleOutcome(ScheduleOutcome),
    /// Not done: the invocation cannot run at the chosen deployment.
    Unsuitable(Unsuitable),
    /// Descriptions of invocations.
    Infos(Vec<InvocationInfo>),
    /// A page of rows.
    Scanned(ScanPage),
    /// The rows cannot be read, for this reason.
    Unreadable(String),
    /// Queues and counters of concurrency scopes.
    ConcurrencyState(ConcurrencyState),
    /// What has changed among the instances of a service.
    InstanceChanges(wire::InstanceChanges),
    /// The renewed lease of an instance. The usual one is answered with [`Response::Done`].
    Leased(Duration),
    /// The result of the change of a stream.
    StreamReply(Box<state::StreamReply>),
    /// The result of [`Request::ReadStream`].
    StreamPage(Box<state::StreamPage>),
    /// The counts of invocations, and the latest ones.
    Summary(PartitionSummary),
    /// The result of [`Request::SnapshotRepository`].
    SnapshotRepository(wire::SnapshotReply),
}

/// A message that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("malformed {0}")]
pub struct Malformed(pub &'static str);
