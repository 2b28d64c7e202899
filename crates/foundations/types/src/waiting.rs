//! Why an invocation waits, or why a call was refused. The scheduler decides, and clients and operators read it.

/// What keeps the next attempt of an invocation from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    /// The whole cluster is paused.
    ClusterPaused,
    /// An operator has paused the queue of its scope and limit key.
    QueuePaused,
    /// A pause, a concurrency or a rate of a rule.
    Rule,
    /// The delay of its retry policy.
    BackOff,
    /// Many invocations of its handler fail, so that their retries have a budget.
    RetryBudget,
    /// Its service is slow to begin the attempts that it has.
    Service,
    /// Commits are slow because the node is at its capacity, or the calls of its overloaded handler come first.
    Capacity,
    /// The node runs as many attempts as it may, or has no memory for their journals.
    Slots,
    /// Nothing but a commit that is on its way.
    Commit,
}

impl Blocked {
    /// All variants, in their order.
    pub const ALL: [Self; 9] = [
        Self::ClusterPaused,
        Self::QueuePaused,
        Self::Rule,
        Self::BackOff,
        Self::RetryBudget,
        Self::Service,
        Self::Capacity,
        Self::Slots,
        Self::Commit,
    ];

    /// Its name in the admin API, in SQL, in metrics and between nodes.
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
        }
    }
}

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its key has too long a queue.
    #[error("too many calls wait for this key")]
    Key,
    /// Its handler has too long a queue, in the scope of the call.
    #[error("calls of this handler arrive faster than they can start")]
    Handler,
    /// One of its parties holds too much of the ingress, which decides that. So do the leaders of earlier releases.
    #[error("the node has no room for more waiting calls")]
    Room,
}

impl Refusal {
    /// All variants, in their order.
    pub const ALL: [Self; 3] = [Self::Key, Self::Handler, Self::Room];

    /// Its name in metrics and between nodes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Handler => "handler",
            Self::Room => "room",
        }
    }
}
