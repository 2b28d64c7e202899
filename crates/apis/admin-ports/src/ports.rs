//! The traits that a node implements for its admin API, with their arguments and results.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use abide_access::{Denied, Visible};
use abide_schema::{KafkaProperties, Subscription};
use abide_types::{NodeId, PartitionId, Timestamp};
use async_trait::async_trait;
use bytes::Bytes;
use futures::Stream;
use serde::Serialize;
use utoipa::ToSchema;

/// Renders all metrics of the node as Prometheus text.
pub type MetricsText = Arc<dyn Fn() -> String + Send + Sync>;

/// The encoding of a query's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SqlFormat {
    /// `{"rows":[…]}`, as Restate writes it.
    Json,
    /// Like [`Self::Json`], but each row has each column under a name of its own.
    AllColumns,
    /// An Arrow IPC stream.
    Arrow,
}

/// Why a query failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SqlError {
    /// The query is invalid or not read-only.
    #[error("{0}")]
    Refused(String),
    /// The client needs a grant.
    #[error(transparent)]
    Denied(Denied),
    /// A valid query failed.
    #[error("{0}")]
    Failed(String),
    /// Too many queries run.
    #[error("{0}")]
    Overloaded(String),
    /// This node cannot run queries at the moment.
    #[error("{0}")]
    Unavailable(String),
}

/// The encoded rows, streamed while the query runs. Nothing follows an error. Each piece of JSON ends behind a row or
/// at the end, so that an error can be added to the rows before it.
pub type SqlRows = Pin<Box<dyn Stream<Item = Result<Bytes, SqlError>> + Send>>;

/// Runs SQL queries.
#[async_trait]
pub trait Sql: Send + Sync {
    /// Runs a query over the rows that its client may read. Returns when the first rows are available.
    async fn query(&self, text: String, format: SqlFormat, visible: Visible) -> Result<SqlRows, SqlError>;
}

/// Reports the status of the cluster and controls the log filter of this node.
#[async_trait]
pub trait Observer: Send + Sync {
    /// The status of the cluster as the API shows it, or the reason why it is unknown. It may be a second old.
    async fn stats(&self, with_load: bool) -> Result<serde_json::Value, String>;

    /// Waits some seconds until a new subscription knows its first records. Returns whether it does.
    async fn awaits_start(&self, subscription: &Subscription, properties: &KafkaProperties) -> bool;

    /// What happened in the cluster after the event with this number, the oldest event first.
    fn events(&self, after: u64) -> Vec<ClusterEvent>;

    /// Applies `change` to the log filter and returns the resulting state.
    fn log_filter(&self, change: FilterChange) -> FilterState;
}

/// Something that happened in the cluster, as this node noticed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterEvent {
    /// Increases from event to event.
    pub number: u64,
    /// When this node noticed it.
    pub at: Timestamp,
    /// What happened.
    pub kind: ClusterEventKind,
    /// The partition with another leader.
    pub partition: Option<PartitionId>,
    /// The new leader, or the node that failed or returned.
    pub node: Option<NodeId>,
    /// The former leader.
    pub from: Option<NodeId>,
    /// The code of the problem, as in the status of the cluster.
    pub code: Option<String>,
    /// The nodes and partitions that the problem affects.
    pub subjects: Vec<String>,
    /// The parts of the problem's message that a translation needs.
    pub values: BTreeMap<String, String>,
    /// The event in words.
    pub message: String,
}

/// The kind of an event in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterEventKind {
    /// A partition has another leader.
    LeaderChanged,
    /// A node does not answer, and its partitions get other leaders.
    NodeFailed,
    /// A failed node answers again.
    NodeReturned,
    /// A problem appeared.
    Problem,
    /// A problem is resolved.
    ProblemResolved,
}

/// Changes the placement of partitions, with the checks of `abidectl`.
#[async_trait]
pub trait Operator: Send + Sync {
    /// Changes a node and returns the effects, one sentence each.
    async fn change_node(&self, request: NodeChangeRequest) -> Result<Vec<String>, OperatorError>;

    /// Makes the node `to` (an id or a name) the leader of a partition.
    async fn move_leader(&self, partition: u32, to: String) -> Result<(), OperatorError>;

    /// Returns the node that leads a partition whenever it can, if there is one.
    async fn pinned_leader(&self, partition: u32) -> Result<Option<NodeId>, OperatorError>;

    /// Makes the node `to` (an id or a name) lead a partition whenever it can, or ends this.
    async fn pin_leader(&self, partition: u32, to: Option<String>) -> Result<(), OperatorError>;
}

/// A change of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeChangeRequest {
    /// The id or name of the node.
    pub node: String,
    /// What to change.
    pub change: NodeChange,
    /// Whether to accept fewer replicas than the write quorum.
    pub force: bool,
    /// Whether to return the effects without changing anything.
    pub dry_run: bool,
    /// The effects that the operator has confirmed. Further warnings refuse the change.
    pub confirmed: Option<Vec<String>>,
}

/// What to change about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    /// Move its replicas and leaders to other nodes.
    Drain,
    /// Allow replicas and leaders on it again.
    Activate,
}

/// Why a change of the placement was rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub enum OperatorError {
    /// The node or partition does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The state of the cluster does not allow the change.
    #[error("{0}")]
    Conflict(String),
    /// The metadata servers did not answer. The change may have been made.
    #[error("{0}")]
    Unavailable(String),
}

/// A change of the log filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilterChange {
    /// Leaves the filter as it is.
    None,
    /// Restores the configured filter.
    Reset,
    /// Applies this filter until the node restarts.
    Set(String),
}

/// The state of the log filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilterState {
    /// The current filter.
    pub filter: String,
    /// The configured filter, which applies after a restart.
    pub configured: String,
    /// Why the requested filter was rejected.
    pub refused: Option<String>,
}
