//! The interface between the API and the cluster: a trait, its types, and the implementation over the node's parts.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use abide_dial_in::Report;
use abide_invoker::{DiscoverError, DiscoverRequest, DiscoveredEndpoint, Invoker, SerdesError, SerdesRequest};
use abide_metadata::{CommitError, Metadata, MetadataError, Txn};
use abide_partition_client::api::{
    DeploymentChoice, InvocationFilter, InvocationInfo, MayRead, NewInvocation, OperateOutcome, Operation,
    RestartOptions, RestartOutcome, ResumeError, RouteError, ScheduleOutcome, StateChange,
};
use abide_partition_client::rows::{JournalPayload, StateSummary};
use abide_partition_client::scan::ScanError;
use abide_partition_client::schedules::{Change, Schedule};
use abide_partition_client::streams::{Reader, Start, StreamId, StreamPage, Tails};
use abide_partition_client::summary::{Summary, SummaryFilter};
use abide_partition_client::{ObjectId, PartitionClient as Partitions};
use abide_service_protocol::replay::{Recording, Verdict};
use abide_types::{DeploymentId, Feature, InvocationId, QueueId, Role, ServiceKeys};
use async_trait::async_trait;
use bytes::Bytes;

/// How long a partition has to describe its invocations.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a read waits for an append. Short, because it counts as a request in progress when the node drains.
const STREAM_WAIT: Duration = Duration::from_secs(5);

/// Why a document in the metadata plane was not read or changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot reach the metadata servers: {0}")]
    Unavailable(String),
    /// Other writers came first in every attempt.
    #[error("too many concurrent changes of the {0}; try again")]
    TooManyConflicts(&'static str),
    /// The stored document is unreadable, or the metadata plane rejected the request.
    #[error("{0}")]
    Broken(String),
}

/// The outcome of a compare-and-set write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteOutcome {
    Written,
    /// The version did not match: another write came first.
    Conflict,
    /// The acknowledgement was lost. The document may have been written.
    Unknown,
}

/// The cluster's name and the nodes that run a metadata server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Membership {
    pub(crate) name: String,
    pub(crate) metadata_servers: Vec<u32>,
}

/// The operations of the cluster that the API uses.
#[async_trait]
pub(crate) trait Engine: Send + Sync {
    async fn discover(&self, request: DiscoverRequest) -> Result<DiscoveredEndpoint, DiscoverError>;
    async fn serdes(&self, request: SerdesRequest<'_>) -> Result<Bytes, SerdesError>;
    async fn replay(&self, deployment: DeploymentId, recording: Recording) -> Verdict;
    /// Asks all nodes for their runners.
    async fn runners(&self) -> Report;
    /// For searches, journals and figures.
    fn partitions(&self) -> &Partitions;
    /// A document of the metadata plane and its version. An absent document is empty and has version 0.
    async fn read_document(&self, key: &'static str) -> Result<(u64, Bytes), StoreError>;
    /// Writes a document if it still has `version`.
    async fn write_document(
        &self,
        key: &'static str,
        version: u64,
        document: Vec<u8>,
    ) -> Result<WriteOutcome, StoreError>;
    async fn pause_queue(&self, queue: QueueId, paused: bool) -> Result<(), RouteError>;
    async fn operate(&self, id: InvocationId, operation: Operation) -> Result<OperateOutcome, RouteError>;
    async fn resume(&self, id: InvocationId, deployment: DeploymentChoice) -> Result<OperateOutcome, ResumeError>;
    /// Returns the id that the new invocation has if the restart succeeds.
    async fn restart(
        &self,
        id: InvocationId,
        options: RestartOptions,
    ) -> Result<(InvocationId, RestartOutcome), ResumeError>;
    async fn change_state(&self, change: StateChange) -> Result<(), RouteError>;
    /// `None` if the entry does not exist or does not have this payload.
    async fn journal_payload(
        &self,
        id: InvocationId,
        index: u32,
        payload: JournalPayload,
    ) -> Result<Option<Bytes>, ScanError>;
    async fn state(&self, object: &ObjectId) -> Result<StateSummary, ScanError>;
    async fn state_value(&self, object: &ObjectId, name: &str) -> Result<Option<Bytes>, ScanError>;
    /// A page of a stream. One that begins at an offset waits a while for an append.
    async fn stream_page(&self, id: StreamId, from: Option<Start>) -> Result<StreamPage, RouteError>;
    /// Adds the data of a large append.
    async fn complete_stream_page(&self, id: StreamId, page: &mut StreamPage) -> Result<(), ScanError>;
    async fn get(&self, id: InvocationId) -> Result<Option<InvocationInfo>, RouteError>;
    /// Returns when the invocation is durably accepted.
    async fn send(&self, invocation: NewInvocation) -> Result<(), RouteError>;
    async fn change_schedule(
        &self,
        name: &str,
        expected_version: Option<u64>,
        change: Change,
    ) -> Result<ScheduleOutcome, RouteError>;
    async fn schedule(&self, name: &str) -> Result<Option<Schedule>, ScanError>;
    async fn schedules(&self) -> Result<Vec<Schedule>, ScanError>;
    async fn list(&self, filter: InvocationFilter, may_read: MayRead<'_>) -> Result<Vec<InvocationInfo>, ScanError>;
    async fn summary(&self, filter: SummaryFilter) -> Result<Summary, RouteError>;
    /// `None` for an invocation that does not exist. Those whose partition does not answer are missing.
    async fn describe(&self, ids: &[InvocationId]) -> HashMap<InvocationId, Option<InvocationInfo>>;
    /// `None` before the cluster is provisioned.
    fn membership(&self) -> Option<Membership>;
    /// Whether all nodes support a feature.
    fn has(&self, feature: Feature) -> bool;

    /// The partition keys of plain services.
    fn service_keys(&self) -> ServiceKeys;
}

/// The engine of the cluster that this node belongs to.
pub(crate) struct ClusterEngine {
    pub(crate) metadata: Metadata,
    pub(crate) partitions: Partitions,
    pub(crate) tails: Tails,
    pub(crate) invoker: Arc<Invoker>,
}

#[async_trait]
impl Engine for ClusterEngine {
    async fn discover(&self, request: DiscoverRequest) -> Result<DiscoveredEndpoint, DiscoverError> {
        self.invoker.discover(&request).await
    }

    async fn serdes(&self, request: SerdesRequest<'_>) -> Result<Bytes, SerdesError> {
        self.invoker.serdes(request).await
    }

    async fn replay(&self, deployment: DeploymentId, recording: Recording) -> Verdict {
        self.invoker.replay(deployment, recording).await
    }

    async fn runners(&self) -> Report {
        match self.invoker.runners() {
            Some(router) => router.report(None).await,
            None => Report::default(),
        }
    }

    fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    async fn pause_queue(&self, queue: QueueId, paused: bool) -> Result<(), RouteError> {
        self.partitions.pause_queue(queue, paused).await
    }

    async fn read_document(&self, key: &'static str) -> Result<(u64, Bytes), StoreError> {
        match self.metadata.read(key).await {
            Ok(Some(stored)) => Ok((stored.version, stored.value)),
            Ok(None) => Ok((0, Bytes::new())),
            Err(error @ MetadataError::Unavailable { .. }) => Err(StoreError::Unavailable(error.to_string())),
            Err(error) => Err(StoreError::Broken(error.to_string())),
        }
    }

    async fn write_document(
        &self,
        key: &'static str,
        version: u64,
        document: Vec<u8>,
    ) -> Result<WriteOutcome, StoreError> {
        let txn = Txn::new().expect(key, version).put(key, document);
        match self.metadata.commit(txn).await {
            Ok(_) => Ok(WriteOutcome::Written),
            Err(CommitError::Conflict { .. }) => Ok(WriteOutcome::Conflict),
            Err(CommitError::Unknown { .. }) => Ok(WriteOutcome::Unknown),
            Err(error @ CommitError::Unavailable { .. }) => Err(StoreError::Unavailable(error.to_string())),
            Err(error @ CommitError::Refused { .. }) => Err(StoreError::Broken(error.to_string())),
        }
    }

    async fn operate(&self, id: InvocationId, operation: Operation) -> Result<OperateOutcome, RouteError> {
        self.partitions.operate(id, operation).await
    }

    async fn resume(&self, id: InvocationId, deployment: DeploymentChoice) -> Result<OperateOutcome, ResumeError> {
        self.partitions.resume(id, deployment).await
    }

    async fn restart(
        &self,
        id: InvocationId,
        options: RestartOptions,
    ) -> Result<(InvocationId, RestartOutcome), ResumeError> {
        self.partitions.restart_as_new(id, options).await
    }

    async fn change_state(&self, change: StateChange) -> Result<(), RouteError> {
        self.partitions.mutate_state(change).await
    }

    async fn journal_payload(
        &self,
        id: InvocationId,
        index: u32,
        payload: JournalPayload,
    ) -> Result<Option<Bytes>, ScanError> {
        self.partitions.journal_payload(id, index, payload).await
    }

    async fn stream_page(&self, id: StreamId, from: Option<Start>) -> Result<StreamPage, RouteError> {
        let mut reader = Reader::new(&self.tails, id, from);
        match from {
            Some(Start::Offset(_)) => reader.wait_until(abide_clock::sleep(STREAM_WAIT)).await,
            _ => reader.next().await,
        }
    }

    async fn complete_stream_page(&self, id: StreamId, page: &mut StreamPage) -> Result<(), ScanError> {
        self.partitions.complete_page(id, page).await
    }

    async fn state(&self, object: &ObjectId) -> Result<StateSummary, ScanError> {
        self.partitions.state(object).await
    }

    async fn state_value(&self, object: &ObjectId, name: &str) -> Result<Option<Bytes>, ScanError> {
        self.partitions.state_value(object, name).await
    }

    async fn get(&self, id: InvocationId) -> Result<Option<InvocationInfo>, RouteError> {
        self.partitions.get(id).await
    }

    async fn send(&self, invocation: NewInvocation) -> Result<(), RouteError> {
        self.partitions.send(invocation).await.map(drop)
    }

    async fn change_schedule(
        &self,
        name: &str,
        expected_version: Option<u64>,
        change: Change,
    ) -> Result<ScheduleOutcome, RouteError> {
        self.partitions.change_schedule(name, expected_version, change).await
    }

    async fn schedule(&self, name: &str) -> Result<Option<Schedule>, ScanError> {
        self.partitions.schedule(name).await
    }

    async fn schedules(&self) -> Result<Vec<Schedule>, ScanError> {
        self.partitions.schedules().await
    }

    async fn list(&self, filter: InvocationFilter, may_read: MayRead<'_>) -> Result<Vec<InvocationInfo>, ScanError> {
        self.partitions.list(filter, may_read).await
    }

    async fn summary(&self, filter: SummaryFilter) -> Result<Summary, RouteError> {
        self.partitions.summary(filter).await
    }

    async fn describe(&self, ids: &[InvocationId]) -> HashMap<InvocationId, Option<InvocationInfo>> {
        self.partitions.describe(ids, DESCRIBE_TIMEOUT).await
    }

    fn membership(&self) -> Option<Membership> {
        let view = self.metadata.view();
        let cluster = view.cluster.as_ref()?;
        let servers = view.nodes.with_role(Role::MetadataServer);
        Some(Membership { name: cluster.name.clone(), metadata_servers: servers.map(|(node, _)| node.0).collect() })
    }

    fn has(&self, feature: Feature) -> bool {
        self.metadata.view().has(feature)
    }

    fn service_keys(&self) -> ServiceKeys {
        self.metadata.view().service_keys()
    }
}
