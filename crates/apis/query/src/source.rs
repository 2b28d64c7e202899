//! The sources of rows besides partitions, as traits that the node implements.

use std::sync::Arc;

use abide_partition_client::PartitionClient;
use abide_partition_client::concurrency::{ConcurrencyState, LevelState};
use abide_rpc::proto::cluster::{AuditEntry, ClusterStatus, LogEntry};
use abide_schema::Schema;
use abide_types::Timestamp;
use async_trait::async_trait;
use tokio::sync::watch;

/// The status of the cluster.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Nodes and partitions, with the status of each node that is reachable.
    async fn describe(&self) -> Result<ClusterStatus, String>;

    /// The log of every partition, with the status of each reachable log server.
    async fn logs(&self) -> Result<Vec<LogEntry>, String>;

    /// The newest entries of the audit log of each reachable node.
    async fn audit(&self) -> Result<Vec<(u32, AuditEntry)>, String> {
        Ok(Vec::new())
    }

    /// The configuration of this node: dotted names, and values as JSON.
    fn config(&self) -> Vec<(String, String)>;
}

/// A rule that limits when invocations start.
#[derive(Debug, Clone, Default)]
pub struct Rule {
    /// What it applies to.
    pub pattern: String,
    /// Maximum number of running invocations.
    pub concurrency: Option<u32>,
    /// The description by its author.
    pub description: Option<String>,
    /// Whether it is disabled.
    pub disabled: bool,
    /// Increases with every change.
    pub version: u32,
    /// When it last changed.
    pub last_modified: Option<Timestamp>,
    /// How many attempts can start per unit of time, such as `100/second`.
    pub rate: Option<String>,
    /// How many attempts can start at once after a quiet time.
    pub burst: Option<u32>,
    /// A head start over other waiting invocations, in seconds.
    pub priority: u32,
    /// Whether handlers that wait for a callback count toward the concurrency.
    pub count_callbacks: bool,
    /// Whether nothing starts until an operator resumes it.
    pub paused: bool,
    /// Nothing starts before this time.
    pub closed_until: Option<Timestamp>,
    /// Whether a pause has created the rule, so that the limits of a wider rule still apply.
    pub inherits: bool,
    /// What it limits at the moment.
    pub usage: RuleUse,
}

/// What a rule limits at the moment, in all partitions.
#[derive(Debug, Clone, Copy, Default)]
pub struct RuleUse {
    /// Number of running attempts.
    pub running: u64,
    /// Number of invocations that wait for the rule.
    pub waiting: u64,
    /// Since when the first of them has been waiting.
    pub waiting_since: Option<Timestamp>,
}

impl RuleUse {
    /// Adds a subject of the rule in one partition, as it is at `now`.
    pub fn add(&mut self, level: &LevelState, now: Timestamp) {
        self.running += u64::from(level.running);
        self.waiting += level.waiting;
        let since = level.since.map(|since| {
            let since = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
            Timestamp(now.0.saturating_sub(since))
        });
        self.waiting_since = [self.waiting_since, since].into_iter().flatten().min();
    }
}

/// The current use of a scope or limit key.
#[derive(Debug, Clone, Default)]
pub struct UserLimit {
    /// The partition key of the scope.
    pub partition_key: u64,
    /// The scope.
    pub scope: String,
    /// The first part of the limit key.
    pub l1: Option<String>,
    /// The second part of the limit key.
    pub l2: Option<String>,
    /// `Scope`, `Level1` or `Level2`.
    pub level: &'static str,
    /// Number of running invocations.
    pub usage: u32,
    /// Maximum number of running invocations.
    pub concurrency_limit: Option<u32>,
    /// The rule that sets the limit; `[removed]` if it was deleted.
    pub rule_pattern: Option<String>,
    /// Number of invocations that can still start.
    pub available: Option<u32>,
    /// Number of waiting invocations.
    pub num_waiters: u64,
}

/// Concurrency rules and their current use.
#[async_trait]
pub trait ConcurrencyLimits: Send + Sync + 'static {
    /// All rules.
    async fn rules(&self) -> Result<Vec<Rule>, String> {
        Ok(Vec::new())
    }

    /// The counters of all partitions.
    async fn user_limits(&self) -> Result<Vec<UserLimit>, String> {
        Ok(Vec::new())
    }

    /// The queues of all partitions that are paused or not empty.
    async fn queues(&self) -> Result<Vec<ConcurrencyState>, String> {
        Ok(Vec::new())
    }
}

/// A source without rows.
#[derive(Debug, Clone, Copy, Default)]
pub struct EmptySource;

impl ConcurrencyLimits for EmptySource {}

#[async_trait]
impl Cluster for EmptySource {
    async fn describe(&self) -> Result<ClusterStatus, String> {
        Ok(ClusterStatus::default())
    }

    async fn logs(&self) -> Result<Vec<LogEntry>, String> {
        Ok(Vec::new())
    }

    fn config(&self) -> Vec<(String, String)> {
        Vec::new()
    }
}

/// All sources of rows.
#[derive(Clone)]
pub struct Sources {
    /// Rows of partitions.
    pub partitions: PartitionClient,
    /// Registered deployments and services.
    pub schema: watch::Receiver<Arc<Schema>>,
    /// Nodes and logs.
    pub cluster: Arc<dyn Cluster>,
    /// Rules and counters.
    pub limits: Arc<dyn ConcurrencyLimits>,
}

impl Sources {
    pub(crate) fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }
}
