//! What a partition reports about the invocations that rules count or hold back. Start at [`ConcurrencyState`].

use std::time::Duration;

use crate::{ConcurrencyScope, InvocationId, PartitionId, QueueId};

/// The counters of rules and the queues of scopes in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConcurrencyState {
    /// The partition.
    pub partition: PartitionId,
    /// The subjects that the leader counts, because they have running or waiting invocations or recently had some.
    pub levels: Vec<LevelState>,
    /// Queues that are not empty.
    pub queues: Vec<QueueState>,
    /// Paused queues.
    pub paused: Vec<QueueId>,
}

/// The counters of a subject: a scope or a limit key in it, or a service, handler, key or deployment with a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LevelState {
    /// The scope and the levels of the limit key, separated by slashes; or a name such as `service:S`.
    pub name: String,
    /// Number of running attempts.
    pub running: u32,
    /// The maximum number of running attempts, if a rule limits it.
    pub limit: Option<u32>,
    /// The pattern of the rule that applies.
    pub rule: Option<String>,
    /// Number of lanes whose first invocation waits for this level.
    pub blocked: u32,
    /// Number of invocations that wait in the blocked lanes.
    pub waiting: u64,
    /// The longest time for which one of the blocked lanes has been waiting at this level.
    pub since: Option<Duration>,
}

/// The waiting invocations of one service that have the same scope and limit key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueState {
    /// The id of the queue.
    pub id: QueueId,
    /// The service.
    pub service: String,
    /// Scope and limit key.
    pub concurrency_scope: ConcurrencyScope,
    /// Number of waiting invocations.
    pub waiting: u64,
    /// The invocation that starts next.
    pub head: Option<InvocationId>,
    /// The level at which the first invocation waits, if it waits for a rule.
    pub blocked: Option<FullLevel>,
}

/// Why the head of a queue cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullLevel {
    /// The [`LevelState::name`] of the level that is full.
    pub level: String,
    /// The pattern of the rule.
    pub rule: Option<String>,
    /// How long the queue has been waiting at this level.
    pub since: Duration,
}
