//! Sends requests to the leaders of partitions and retries them until a leader answers.
//!
//! The leader can be on this node or on another one, and can change while a request waits. Every
//! request carries an id that makes it idempotent, so that the client can retry after any failure.
//! Start at [`PartitionClient::call`]; all requests go through `retries`.

mod departures;
mod retries;

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, random, sleep, time_of_day};
use abide_pacing::Backoff;
use abide_rpc::Fabric;
use abide_rpc::proto::partition::{SnapshotReply, SnapshotRequest, snapshot_reply};
use abide_service_protocol::{Failure, NotificationId, RawEntry};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{
    AwakeableId, HandlerKind, InvocationId, PartitionId, QueueId, ServiceKeys, ServiceKind, Timestamp, partition_of,
};
use bytes::Bytes;
use tokio::sync::{Mutex, watch};

use crate::api::{
    Accepted, AttachOutcome, DeploymentChoice, Finished, HeldMemory, IngestOutcome, InvocationInfo, NewInvocation,
    OperateOutcome, Operation, Outcome, Produced, Producer, RestartOptions, RestartOutcome, ResumeError, RouteError,
    StateChange,
};
use crate::codec::millis;
use crate::concurrency::ConcurrencyState;
use crate::leaders::Leaders;
use crate::metrics::ClientMetrics;
use crate::protocol::{Mode, Request, Response, Restart};
use crate::responder::Responder;
use crate::scan::{ScanError, ScanPage, ScanRequest};
use crate::source::Batch;

/// The pauses before a batch of messages is sent again.
const REDELIVER_AFTER: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// The partitions of this process. Requests to them do not use the network.
pub trait LocalPartitions: Send + Sync + 'static {
    /// Passes a request to the partition's task. Answers [`Response::NotLeader`] if the partition does not run on this
    /// node. Never blocks.
    fn ask(&self, partition: PartitionId, request: Request, responder: Responder);

    /// Tells the partition's task that a client no longer waits for an invocation. This is a hint, which the task may
    /// ignore.
    fn depart(&self, _partition: PartitionId, _id: InvocationId) {}
}

/// Sends requests to all partitions of the cluster. Cheap to clone. Dropping the future of a
/// request frees its resources on this node but does not cancel it on the leader.
#[derive(Clone)]
pub struct PartitionClient {
    inner: Arc<Inner>,
    pub(crate) leader_timeout: Duration,
    service_keys: ServiceKeys,
}

struct Inner {
    fabric: Arc<Fabric>,
    leaders: watch::Receiver<Leaders>,
    local: Arc<dyn LocalPartitions>,
    partitions: u16,
    metrics: ClientMetrics,
    /// For each partition, when the last successful query of `commits_after` was sent. The partition has committed a
    /// record since then.
    committed_after: Vec<Mutex<Option<Instant>>>,
}

impl PartitionClient {
    /// Creates a client of a cluster with `partitions` partitions. `leaders` follows the metadata
    /// plane; when its sender is dropped, requests are no longer retried. A request fails if no
    /// leader accepts it within `leader_timeout`.
    pub fn new(
        fabric: Arc<Fabric>,
        leaders: watch::Receiver<Leaders>,
        local: Arc<dyn LocalPartitions>,
        partitions: u16,
        leader_timeout: Duration,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                fabric,
                leaders,
                local,
                partitions,
                metrics: ClientMetrics::new(partitions),
                committed_after: (0..partitions).map(|_| Mutex::default()).collect(),
            }),
            leader_timeout,
            service_keys: ServiceKeys::Few,
        }
    }

    /// Changes how long requests wait for a leader.
    pub fn with_leader_timeout(self, leader_timeout: Duration) -> Self {
        Self { leader_timeout, ..self }
    }

    /// Sets the partition keys with which the cluster was provisioned.
    pub fn with_service_keys(self, service_keys: ServiceKeys) -> Self {
        Self { service_keys, ..self }
    }

    /// The partition keys of plain services, from which the ids of their invocations are derived.
    pub fn service_keys(&self) -> ServiceKeys {
        self.service_keys
    }

    /// The connections to the other nodes.
    pub fn fabric(&self) -> &Fabric {
        &self.inner.fabric
    }

    /// Number of partitions of the cluster.
    pub fn partition_count(&self) -> u16 {
        self.inner.partitions
    }

    /// Returns a receiver that follows the leaders of the partitions.
    pub fn leaders(&self) -> watch::Receiver<Leaders> {
        self.inner.leaders.clone()
    }

    /// The partition that owns `id`.
    pub fn partition_of(&self, id: &InvocationId) -> PartitionId {
        partition_of(id.partition_key(), self.inner.partitions)
    }

    /// Creates the invocation, or joins it if its id is known, and waits for its result. Has no
    /// timeout and survives changes of leader.
    pub async fn call(&self, invocation: NewInvocation) -> Result<Finished, RouteError> {
        let id = invocation.id;
        let partition = self.partition_of(&id);
        let target = invocation.target.clone();
        let request = Request::Invoke { invoke: into_command(invocation), mode: Mode::Call };
        match self.wait_for_result(id, request).await? {
            Response::Finished(finished) => Ok(finished),
            // The invocation completed, and its result expired before the client attached again.
            Response::NotFound => Ok(Finished {
                outcome: Outcome::Failure(Failure::new(410, "the result is no longer retained")),
                expires_at: None,
                target,
                memory: HeldMemory::default(),
            }),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Sends a request that waits for a result, and attaches again as long as the invocation runs.
    async fn wait_for_result(&self, id: InvocationId, mut request: Request) -> Result<Response, RouteError> {
        let partition = self.partition_of(&id);
        let awaiting = self.awaiting(id);
        loop {
            match self.ask(partition, request).await {
                Ok(Response::Pending) => request = Request::Attach(id),
                answer => {
                    awaiting.end();
                    return answer;
                }
            }
        }
    }

    /// Like [`call`](Self::call), but drops `held` as soon as the invocation is durably accepted and its input has left
    /// this node's memory. This costs one more request.
    pub async fn call_and_free<T>(&self, invocation: NewInvocation, held: T) -> Result<Finished, RouteError> {
        let id = invocation.id;
        let target = invocation.target.clone();
        let accepted = self.create(invocation, Mode::CallInTwoSteps).await?;
        drop(held);
        let failed = |code, message| Finished {
            outcome: Outcome::Failure(Failure::new(code, message)),
            expires_at: None,
            target: target.clone(),
            memory: HeldMemory::default(),
        };
        if target.handler_kind == HandlerKind::Workflow && !accepted.new {
            return Ok(failed(409, "the workflow method was already invoked"));
        }
        match self.attach(id).await? {
            AttachOutcome::Finished(finished) => {
                Ok(Finished { expires_at: finished.expires_at.filter(|_| !accepted.new), ..finished })
            }
            AttachOutcome::NotFound | AttachOutcome::NotReady => Ok(failed(410, "the result is no longer retained")),
        }
    }

    /// Creates the invocation. Returns when it is durably accepted.
    pub async fn send(&self, invocation: NewInvocation) -> Result<Accepted, RouteError> {
        self.create(invocation, Mode::Send).await
    }

    async fn create(&self, invocation: NewInvocation, mode: Mode) -> Result<Accepted, RouteError> {
        let partition = self.partition_of(&invocation.id);
        let request = Request::Invoke { invoke: into_command(invocation), mode };
        match self.ask(partition, request).await? {
            Response::Accepted(accepted) => Ok(accepted),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Creates the invocations of messages that one producer sends to one partition. Returns when
    /// all are durably accepted.
    ///
    /// A message at or below the highest accepted position of its producer is a duplicate.
    /// Therefore the caller must send messages in the order of their positions, and the next ones
    /// only after these are accepted. After an error, the same messages must be sent again. Without
    /// a producer, only messages whose invocation exists are duplicates.
    pub async fn ingest(
        &self,
        partition: PartitionId,
        producer: Option<&Producer>,
        messages: Vec<Produced>,
    ) -> Result<IngestOutcome, RouteError> {
        let subscription = producer.and_then(|producer| producer.subscription);
        let subscription = subscription.map(|id| id.to_string()).unwrap_or_default();
        let invoke = |message: Produced| state::Invoke {
            producer: producer.map(|producer| {
                Box::new(state::Producer {
                    id: producer.id.clone(),
                    position: message.position,
                    subscription: subscription.clone(),
                })
            }),
            trace: message.trace.map(|(traceparent, tracestate)| {
                Box::new(state::TraceContext { traceparent, tracestate, linked: String::new() })
            }),
            ..into_command(message.invocation)
        };
        let request = Request::Ingest(messages.into_iter().map(invoke).collect());
        match self.ask(partition, request).await? {
            Response::IngestOutcome(ingested) => Ok(ingested),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Repeats [`ingest`](Self::ingest) for a batch of messages until the batch is durably accepted. Never gives up.
    pub async fn deliver(&self, producer: Option<&Producer>, batch: &Batch<Produced>) -> IngestOutcome {
        let mut backoff = REDELIVER_AFTER;
        loop {
            match self.ingest(batch.to, producer, batch.messages.clone()).await {
                Ok(outcome) => return outcome,
                Err(error) => {
                    let pause = backoff.next_pause();
                    tracing::warn!(partition = %batch.to, %error, retry_in = ?pause, "cannot deliver records; retrying");
                    sleep(pause).await;
                }
            }
        }
    }

    /// Waits for the end of an invocation.
    pub async fn attach(&self, id: InvocationId) -> Result<AttachOutcome, RouteError> {
        match self.wait_for_result(id, Request::Attach(id)).await? {
            Response::Finished(finished) => Ok(AttachOutcome::Finished(finished)),
            Response::NotFound => Ok(AttachOutcome::NotFound),
            other => Err(unexpected(self.partition_of(&id), &other)),
        }
    }

    /// The result of an invocation, if it has ended.
    pub async fn output(&self, id: InvocationId) -> Result<AttachOutcome, RouteError> {
        let partition = self.partition_of(&id);
        match self.ask(partition, Request::Output(id)).await? {
            Response::Finished(finished) => Ok(AttachOutcome::Finished(finished)),
            Response::NotReady => Ok(AttachOutcome::NotReady),
            Response::NotFound => Ok(AttachOutcome::NotFound),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Delivers the result of an awakeable to the run that created it. Returns when it is
    /// durably accepted. An unknown or completed invocation ignores it, and so does a run with another tag.
    pub async fn complete_awakeable(&self, id: AwakeableId, outcome: Outcome) -> Result<(), RouteError> {
        // The lower indexes include the cancellation, which needs no secret.
        if NotificationId::Signal(id.signal).awakeable().is_none() {
            return Ok(());
        }
        let (run, secret) = abide_state_machine::tag_to_stored(id.run);
        let partition = self.partition_of(&id.invocation);
        let command = Kind::Signal(state::Signal {
            id: Bytes::from(id.invocation),
            signal: Some(state::signal::Signal::Index(id.signal)),
            outcome: Some(abide_state_machine::outcome_to_stored(outcome)),
            run,
            secret,
            is_inherited: false,
            bulk_sender: Bytes::new(),
            // Stays the same when the request is retried, so that the state machine ignores
            // duplicates.
            request_id: request_id(),
        });
        self.propose(partition, command).await
    }

    /// Pauses or resumes a queue of invocations with a scope. Returns when the change is durable.
    /// Running invocations continue.
    pub async fn pause_queue(&self, queue: QueueId, paused: bool) -> Result<(), RouteError> {
        let partition = partition_of(queue.partition_key, self.inner.partitions);
        let command = Kind::PauseQueue(state::PauseQueue { id: Bytes::from(queue), paused });
        self.propose(partition, command).await
    }

    /// Queues and counters of the concurrency scopes of all partitions.
    pub async fn concurrency(&self) -> Result<Vec<ConcurrencyState>, RouteError> {
        let partitions = (0..self.inner.partitions).map(PartitionId);
        let asked = partitions.map(async |partition| match self.ask(partition, Request::ConcurrencyState).await? {
            Response::ConcurrencyState(state) => Ok(state),
            other => Err(unexpected(partition, &other)),
        });
        futures::future::try_join_all(asked).await
    }

    /// Sends a request about snapshots or a backup to a partition's leader.
    ///
    /// # Errors
    /// No leader answers within `within`, or it does not support this request.
    pub async fn ask_about_snapshots(
        &self,
        partition: PartitionId,
        request: SnapshotRequest,
        within: Duration,
    ) -> Result<snapshot_reply::Kind, RouteError> {
        let request = Request::SnapshotRepository(request);
        let client = self.clone().with_leader_timeout(within);
        match client.ask(partition, request).await? {
            Response::SnapshotRepository(SnapshotReply { kind: Some(kind) }) => Ok(kind),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Cancels, kills, pauses, resumes or purges an invocation.
    pub async fn operate(&self, id: InvocationId, operation: Operation) -> Result<OperateOutcome, RouteError> {
        let partition = self.partition_of(&id);
        let is_bulk = operation == Operation::CancelInBulk;
        let as_failure = operation == Operation::KillAsFailure;
        let operation = match operation {
            Operation::Dismiss => state::Operation::Dismiss,
            Operation::Cancel | Operation::CancelInBulk => state::Operation::Cancel,
            Operation::Kill | Operation::KillAsFailure => state::Operation::Kill,
            Operation::Resume => state::Operation::Resume,
            Operation::Pause => state::Operation::Pause,
            Operation::Purge => state::Operation::Purge,
            Operation::PurgeJournal => state::Operation::PurgeJournal,
        };
        let command = Kind::Operate(state::Operate {
            id: Bytes::from(id),
            operation: operation as i32,
            is_bulk,
            as_failure,
            // Stays the same when the request is retried; see `complete_awakeable`.
            request_id: request_id(),
            ..Default::default()
        });
        match self.ask(partition, Request::Propose(command)).await? {
            Response::OperateOutcome(operated) => Ok(operated),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Resumes an invocation, optionally at another deployment.
    pub async fn resume(&self, id: InvocationId, deployment: DeploymentChoice) -> Result<OperateOutcome, ResumeError> {
        let partition = self.partition_of(&id);
        match self.ask(partition, Request::Resume(id, deployment)).await? {
            Response::OperateOutcome(operated) => Ok(operated),
            Response::Unsuitable(why) => Err(why.into()),
            other => Err(unexpected(partition, &other).into()),
        }
    }

    /// Restarts a completed invocation as a new one, with its input and a part of its journal.
    /// Returns the id of the new invocation, which is in the same partition, and the outcome.
    pub async fn restart_as_new(
        &self,
        id: InvocationId,
        options: RestartOptions,
    ) -> Result<(InvocationId, RestartOutcome), ResumeError> {
        let partition = self.partition_of(&id);
        let millis = Timestamp::from_system(time_of_day()).0;
        let ulid = ulid::Ulid::from_parts(millis, u128::from_be_bytes(random::bytes()));
        let new_id = options.new_id.unwrap_or(InvocationId::new(id.partition_key(), ulid.0.to_be_bytes()));
        let request = Request::Restart(Restart {
            id,
            new_id,
            from: options.from,
            deployment: options.deployment,
            force: options.force,
            continuation: options.continuation,
        });
        match self.ask(partition, request).await? {
            Response::RestartOutcome(restarted) => Ok((new_id, restarted)),
            Response::Unsuitable(why) => Err(why.into()),
            other => Err(unexpected(partition, &other).into()),
        }
    }

    /// Replaces the state of a key. Returns when the change is durably accepted; it is applied when
    /// no handler holds the key. If the leader fails before it answers, the change may be applied
    /// twice.
    pub async fn mutate_state(&self, change: StateChange) -> Result<(), RouteError> {
        let partition = change.object.partition(self.inner.partitions);
        let command = Kind::MutateState(state::MutateState {
            service: change.object.service,
            key: change.object.key,
            scope: change.object.scope,
            entries: change
                .entries
                .into_iter()
                .map(|(key, value)| state::StateEntry { key, value, shared_value: None })
                .collect(),
            version: change.version,
            service_kind: match change.service_kind {
                ServiceKind::Service => state::ServiceKind::Service,
                ServiceKind::VirtualObject => state::ServiceKind::VirtualObject,
                ServiceKind::Workflow => state::ServiceKind::Workflow,
            } as i32,
            // Set by the leader.
            expires: false,
        });
        self.propose(partition, command).await
    }

    /// Describes one invocation. `None` if it does not exist.
    pub async fn get(&self, id: InvocationId) -> Result<Option<InvocationInfo>, RouteError> {
        let partition = self.partition_of(&id);
        match self.ask(partition, Request::Get(id)).await? {
            Response::Infos(mut infos) => Ok(infos.pop()),
            Response::NotFound => Ok(None),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Reads one page of a partition's rows from its leader.
    pub async fn scan(&self, partition: PartitionId, request: ScanRequest) -> Result<ScanPage, ScanError> {
        match self.ask(partition, Request::Scan(request)).await? {
            Response::Scanned(page) => Ok(page),
            Response::Unreadable(reason) => Err(ScanError::Unreadable { partition, reason }),
            other => Err(unexpected(partition, &other).into()),
        }
    }

    /// Proposes a command for which the state machine has no reply. Returns when the command is applied.
    pub async fn propose(&self, partition: PartitionId, command: Kind) -> Result<(), RouteError> {
        match self.ask(partition, Request::Propose(command)).await? {
            Response::Done => Ok(()),
            other => Err(unexpected(partition, &other)),
        }
    }
}

pub(crate) fn unexpected(partition: PartitionId, response: &Response) -> RouteError {
    RouteError::Stopped { partition, reason: format!("unexpected response {response:?}") }
}

/// Returns a random id for a command. Retries of the request keep the id, so that the state machine can ignore
/// duplicates.
pub(crate) fn request_id() -> Bytes {
    Bytes::copy_from_slice(&random::bytes::<16>())
}

fn into_command(invocation: NewInvocation) -> state::Invoke {
    state::Invoke {
        id: Bytes::from(invocation.id),
        target: Some(state::Target::from(&invocation.target)),
        input: RawEntry::input(invocation.headers, invocation.input).payload,
        idempotency_key: invocation.idempotency_key,
        execute_at: invocation.execute_at.map_or(0, |at| at.0),
        completion_retention_ms: millis(invocation.retention.completion),
        journal_retention_ms: millis(invocation.retention.journal),
        failure_retention_ms: millis(invocation.retention.failure),
        sink: None,
        invoked_by: Bytes::new(),
        request_id: request_id(),
        concurrency_scope: invocation.concurrency_scope.map(|scoped| Box::new(scoped.into())),
        trace: invocation.trace.map(|trace| Box::new(trace.as_ref().into())),
        client: invocation.client.unwrap_or_default(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
