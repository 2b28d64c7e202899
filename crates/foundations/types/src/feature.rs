//! Behaviour that a cluster uses only when the programs on all its nodes support it.
//!
//! Until then, a node can return to the last release, and all replicas compute the same state during a rolling upgrade.
//! Each cluster has the features up to [`Feature::FLOOR`], so only the replay of old logs asks for those. Start at
//! [`Feature::is_in`].

macro_rules! features {
    ($($(#[$doc:meta])+ $feature:ident = $version:literal,)+) => {
        /// A behaviour or format that older programs do not support. A released feature never changes its meaning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $feature,)+
        }

        impl Feature {
            /// The first version of the state machine that has the feature.
            pub const fn version(self) -> u32 {
                match self {
                    $(Self::$feature => $version,)+
                }
            }
        }
    };
}

features! {
    /// The state machine stores a leader's announcement of its term and version, so that behaviour can depend on the
    /// version.
    ///
    /// With this feature, positions in the outbox have a term, the starts of an invocation are numbered, and
    /// cancellations have request ids. The waiters of promises have rows, and expired rows are deleted in steps.
    ///
    /// Leaders need not know whether the feature is in force, because older versions ignore the new fields of commands.
    Terms = 3,
    /// A partition has schedules.
    Schedules = 4,
    /// The state of objects can have limits.
    StateLimits = 5,
    /// Rules can limit invocations without a scope. The rows of invocations contain what the leader needs for this, and
    /// the field `waits` of commands applies to these invocations too.
    Rules = 5,
    /// A wrong clock deletes nothing early: retention is measured by `Batch.expiry`, and schedules can be rewound.
    /// Expired state is deleted before a handler can read it.
    WrongClocks = 6,
    /// A backfill waits for earlier ones instead of replacing them.
    BackfillQueue = 6,
    /// The leases of the keeper are stored with the term.
    KeeperLeases = 6,
    /// Invocations can wait in the backlog, and leaders can refuse new ones.
    Backlog = 6,
    /// The first entries of a journal share a row.
    Packed = 6,
    /// Invocations can be found by their idempotency keys and labels.
    Names = 6,
    /// The id for a generated idempotency key begins with its time, and random seeds depend on the whole id.
    OrderedIds = 6,
    /// Invocations can be moved without being resumed.
    Moves = 6,
    /// Two invocations that have the same id one after the other get different random seeds and awakeables. A schedule
    /// that names a workflow which has already run receives the result of that run.
    DistinctRuns = 7,
    /// A cancellation reaches a handler once, also if it arrives both directly and through a caller.
    SingleCancellation = 7,
    /// The row of an invocation keeps its failed attempts, so that a new leader continues the retry policy.
    StoredRetries = 7,
    /// The row of an invocation keeps what its handler awaits, also while the invocation is paused.
    StoredAwaits = 7,
    /// The row of an invocation shows that it was restarted, so that it leaves its incident.
    MarkedRestarts = 7,
    /// Operators can change one entry of a state.
    EntryChanges = 7,
    /// Completed invocations are counted in rows, and indexed by the time when they expire.
    History = 7,
    /// Large values of states and results are stored once, and rows refer to them.
    SharedValues = 7,
    /// A generated idempotency key can select its partition, and plain services can have many partition keys.
    Spread = 7,
    /// Bulk cancellations spare compensations and the invocations that they have called.
    Compensations = 8,
    /// A restart that copies steps keeps the ids of awakeables, and the new invocation receives their answers.
    RestartedAwakeables = 8,
    /// Rows refer to all large values instead of containing them, and work on a long journal spans several records.
    BoundedRecords = 8,
    /// The number of tallies of a handler is limited, and the pages that list its invocations are written once.
    BoundedHistory = 8,
    /// A partition has streams, and handlers can write to them.
    Streams = 8,
    /// The run of a schedule has a header with its time.
    ScheduledTime = 8,
    /// A restart can wait again for the steps that it keeps, and a failed workflow restarts under its key.
    Repairs = 9,
    /// A callee without a scope takes its turns as the tenant of its caller.
    InheritedTenants = 9,
    /// A partition stores which leaders have written its log, so that two stores can be compared after a trim.
    Lineage = 10,
    /// A restarted invocation names its successor.
    Successors = 10,
    /// An operator or a cancellation can dismiss a failure from its incident.
    Dismissals = 10,
    /// While the leader exports spans, an invocation that arrives without a trace begins its own.
    OwnTraces = 10,
    /// The row of an invocation counts its retries, and keeps the count after its end.
    CountedRetries = 10,
    /// An invocation keeps the code version with which it began, and only the engine can set the header that has it.
    CodeVersions = 11,
    /// A call records that its caller runs on a standby, so that other calls stay away from unreleased code.
    StandbyCalls = 11,
    /// A kill can end a paused invocation with its last error, so that the invocation stays an incident.
    KillsAsFailures = 11,
    /// The index of expiry names the rows of an invocation, so that deleting them needs no read.
    RowLists = 12,
    /// The state and promises of a workflow expire with its run, and need no timer of their own.
    UntimedWorkflows = 12,
    /// A workflow remembers the schedule that has started it, so that another schedule does not take its result.
    OwnedRuns = 12,
    /// A waiter names the record that has created it, so that the result of a call that a recovery has lost is dropped.
    TracedWaiters = 12,
    // The remaining features are above the floor.
    /// The ids of a new invocation's awakeables contain a secret, so that clients cannot compute them.
    SecretAwakeables = 13,
    /// A schedule can run its latest missed time, however late that is. Older replicas would drop the setting.
    LateRuns = 13,
    /// An object takes the state of its key over from the run of a former workflow, whose expiry then spares it.
    TypeChanges = 13,
    /// The row of an invocation in the backlog, or of a paused one, shows that no attempt has reached a deployment.
    UnreachedCalls = 13,
    /// A request with a key that is cancelled or killed while it waits to start keeps its result.
    KeptCancellations = 13,
    /// A lane under the rule of a deployment names its route, so that a release frees the invocations that have not started.
    Routes = 13,
    /// A failure can be retained for longer than its key, so that it can still be repaired.
    FailureRetention = 13,
    /// A handler gets no second result from a callee that a recovery has made run again.
    SingleResults = 13,
    /// An instance has the lease that its registration was promised.
    InstanceLeases = 13,
    /// Failed invocations have an index, so that a search for them reads no others.
    FailureIndex = 13,
    /// The results and promises of another server can be stored.
    Imports = 13,
}

impl Feature {
    /// The version of the state machine in the last release. A node raises its cluster to it before anything else starts.
    pub const FLOOR: u32 = 12;

    /// The release that has this version. It is the only one to which the nodes of an upgraded cluster can return.
    pub const FLOOR_RELEASE: &str = "0.8.0";

    /// The version of the state machine in this program.
    pub const LATEST: u32 = 13;

    /// Whether the feature is part of this version of the state machine.
    pub const fn is_in(self, version: u32) -> bool {
        self.version() <= version
    }
}
