//! What a partition reports about the invocations that rules count or hold back. Start at [`ConcurrencyState`].

use std::time::Duration;

use crate::{ConcurrencyScope, InvocationId, PartitionId, QueueId};

/// The scopes of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConcurrencyState {
    /// The partition.
    pub partition: PartitionId,
    /// Subjects of rules that have running or waiting invocations.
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
    /// The maximum number of running attempts.
    pub limit: Option<u32>,
    /// The pattern of the rule that applies.
    pub rule: Option<String>,
    /// Number of queues whose head waits for this level.
    pub blocked: u32,
    /// Number of invocations in these queues.
    pub waiting: u64,
    /// How long the first of them has been waiting.
    pub since: Option<Duration>,
}

/// One queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueState {
    /// Its id.
    pub id: QueueId,
    /// The service.
    pub service: String,
    /// Scope and limit key.
    pub concurrency_scope: ConcurrencyScope,
    /// Number of waiting invocations.
    pub waiting: u64,
    /// The invocation that starts next.
    pub head: Option<InvocationId>,
    /// The level that the head waits for.
    pub blocked: Option<FullLevel>,
}

/// Why the head of a queue cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullLevel {
    /// The [`LevelState::name`] of the level that is full.
    pub level: String,
    /// The pattern of the rule.
    pub rule: Option<String>,
    /// How long it has been waiting.
    pub since: Duration,
}
