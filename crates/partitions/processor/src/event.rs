//! The messages that the task of a partition receives, and the three queues that carry them.

use std::convert::Infallible;

use abide_partition_client::Responder;
use abide_partition_client::protocol::{Request, Response};
use abide_partition_client::scan::AttemptInfo;
use abide_rpc::proto::partition as wire;
use abide_types::{InvocationId, NodeId, Timestamp};
use tokio::sync::{mpsc, oneshot};

use crate::limits::ProcessorOptions;

/// The capacity of a partition's queue of [`PendingSnapshotRequest`]s.
const SNAPSHOT_REQUESTS_MAX: usize = 16;
/// The capacity of a partition's queue of [`Notice`]s.
const NOTICES_MAX: usize = 4096;

/// A message to the task of a partition.
#[allow(clippy::large_enum_variant, reason = "most are requests, which would be boxed one by one")]
pub(crate) enum Event {
    /// A client's request to the leader.
    Request(Request, Responder),
    /// Messages from the outbox of another partition.
    Deliveries(wire::Deliveries),
    /// Another partition has accepted messages of this one's outbox.
    DeliveryAcks(wire::DeliveryAcks),
    /// A scan asks about the attempts of invocations.
    Attempts(Question<Invoked, AttemptInfo>),
    /// A scan asks when instances sent their last heartbeat. Each instance is given as the name of its service and its
    /// ID.
    Heartbeats(Question<(String, String), Timestamp>),
}

/// A message that needs no room in the log. Notices have their own queue. Behind the requests of an overloaded
/// partition, the keeper's grants would expire before they arrive.
pub(crate) enum Notice {
    /// How much of the log a follower has applied.
    Progress(NodeId, wire::Progress),
    /// A leader asks the keeper for permission to start attempts under limits that span partitions.
    AskForStarts(wire::AskForStarts),
    /// The keeper permits this leader to start attempts.
    GrantStarts(wire::GrantStarts),
    /// A client no longer waits for this invocation.
    Departure(InvocationId),
}

/// An invocation with the status `Invoked` that a scan has read.
pub(crate) struct Invoked {
    pub(crate) id: InvocationId,
    /// The field `deferred` of the invocation's row, so that the leader need not read the row again.
    pub(crate) deferred: Option<Box<abide_state_machine::proto::Deferred>>,
}

/// A scan's question to the leader of a partition. The answer has one element for each item in `about`, which is `None`
/// if the leader knows nothing about the item. An `Err` is passed to the client of the scan as its response.
pub(crate) struct Question<Of, Known> {
    pub(crate) about: Vec<Of>,
    pub(crate) answer: oneshot::Sender<Result<Vec<Option<Known>>, Response>>,
}

/// A request about snapshots and backups. These requests have their own queue, because a backup pauses the partition.
/// The request that ends the pause must not wait behind the requests that the pause delays.
pub(crate) type PendingSnapshotRequest = (wire::SnapshotRequest, Responder);

/// The sending ends of a partition's queues.
#[derive(Clone)]
pub(crate) struct Senders {
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) notices: mpsc::Sender<Notice>,
    pub(crate) snapshot_requests: mpsc::Sender<PendingSnapshotRequest>,
}

/// The receiving ends of a partition's queues.
pub(crate) struct Incoming {
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) notices: mpsc::Receiver<Notice>,
    pub(crate) snapshot_requests: mpsc::Receiver<PendingSnapshotRequest>,
}

/// Creates the queues of one partition.
pub(crate) fn queues(options: &ProcessorOptions) -> (Senders, Incoming) {
    let (events, event_receiver) = mpsc::channel(options.events_max);
    let (notices, notice_receiver) = mpsc::channel(NOTICES_MAX);
    let (snapshot_requests, snapshot_request_receiver) = mpsc::channel(SNAPSHOT_REQUESTS_MAX);
    let senders = Senders { events, notices, snapshot_requests };
    let incoming =
        Incoming { events: event_receiver, notices: notice_receiver, snapshot_requests: snapshot_request_receiver };
    (senders, incoming)
}

impl Event {
    /// Answers a request or a question with `response`. Other messages are dropped: their senders repeat them.
    pub(crate) fn refuse(self, response: Response) {
        match self {
            Self::Request(_, responder) => responder.answer(response),
            // A scan that has been cancelled needs no answer.
            Self::Attempts(question) => drop(question.answer.send(Err(response))),
            Self::Heartbeats(question) => drop(question.answer.send(Err(response))),
            Self::Deliveries(_) | Self::DeliveryAcks(_) => {}
        }
    }
}

impl Incoming {
    /// Answers every request with `response` for as long as the future is polled.
    pub(crate) async fn refuse_all(&mut self, response: &Response) -> Infallible {
        loop {
            tokio::select! {
                Some(event) = self.events.recv() => event.refuse(response.clone()),
                Some(_) = self.notices.recv() => {}
                Some((_, responder)) = self.snapshot_requests.recv() => responder.answer(response.clone()),
                else => break,
            }
        }
        std::future::pending().await
    }
}
