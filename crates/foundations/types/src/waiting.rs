//! The reasons why an invocation waits or a call was refused. The scheduler determines them, and clients and operators
//! read them.

/// What keeps the next attempt of an invocation from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    /// The whole cluster is paused.
    ClusterPaused,
    /// An operator has paused the queue of the invocation's scope and limit key.
    QueuePaused,
    /// A rule pauses the invocation, or its limit on concurrency or its rate is reached.
    Rule,
    /// The delay that the retry policy prescribes has not passed.
    BackOff,
    /// Many invocations of the handler fail, so the rate of their retries is limited.
    RetryBudget,
    /// The service is slow to begin its responses to the attempts that it already has.
    Service,
    /// Commits are slow because the node is at its capacity. Or the invocation is a send, and the calls of its
    /// overloaded handler come first.
    Capacity,
    /// The node runs as many attempts as it may, or has no memory for their journals.
    Slots,
    /// The invocation waits only for a commit that is in progress.
    Commit,
    /// The deployment's processes dial in, and none of them is connected or has a free slot.
    Runner,
}

impl Blocked {
    /// All variants, in their order.
    pub const ALL: [Self; 10] = [
        Self::ClusterPaused,
        Self::QueuePaused,
        Self::Rule,
        Self::BackOff,
        Self::RetryBudget,
        Self::Service,
        Self::Capacity,
        Self::Slots,
        Self::Commit,
        Self::Runner,
    ];

    /// The name of the reason in the admin API, in SQL, in metrics and between nodes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClusterPaused => "cluster-paused",
            Self::QueuePaused => "queue-paused",
            Self::Rule => "rule",
            Self::BackOff => "back-off",
            Self::RetryBudget => "retry-budget",
            Self::Service => "service",
            Self::Capacity => "capacity",
            Self::Slots => "slots",
            Self::Commit => "commit",
            Self::Runner => "runner",
        }
    }
}

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The queue of the call's key is too long.
    #[error("too many calls wait for this key")]
    Key,
    /// The queue of the call's handler in its scope is too long.
    #[error("calls of this handler arrive faster than they can start")]
    Handler,
    /// One of the call's parties holds too many of the ingress's connections or too much of its memory. The ingress
    /// decides this.
    #[error("the node has no room for more waiting calls")]
    Room,
}

impl Refusal {
    /// All variants, in their order.
    pub const ALL: [Self; 3] = [Self::Key, Self::Handler, Self::Room];

    /// The name of the reason in metrics and between nodes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Handler => "handler",
            Self::Room => "room",
        }
    }
}
