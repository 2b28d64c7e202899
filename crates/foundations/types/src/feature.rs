//! Behaviour and formats that a cluster uses only when the programs on all its nodes support them.
//!
//! Until then, a node can return to an older program, and all replicas compute the same state during a rolling upgrade.
//! Start at [`Feature::is_in`].

/// How a cluster learns that all its nodes know a feature.
enum Since {
    /// The feature is part of this version of the state machine. Leaders write the version to their logs.
    Version(u32),
    /// Each node announces this name in the metadata.
    Announced(&'static str),
}

macro_rules! features {
    ($($(#[$doc:meta])+ $feature:ident = $since:ident($value:literal),)+) => {
        /// A behaviour or format that older programs do not support. A released feature never changes its meaning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $feature,)+
        }

        impl Feature {
            /// All features of this program, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$feature),+];

            const fn since(self) -> Since {
                match self {
                    $(Self::$feature => Since::$since($value),)+
                }
            }
        }
    };
}

features! {
    /// Commands can state in their field `waits` that an invocation still waits for its first attempt in its scope.
    Waits = Version(2),
    /// The state machine stores a leader's announcement of its term and version, so that behaviour can depend on the
    /// version.
    ///
    /// With this feature, positions in the outbox have a term, the starts of an invocation are numbered, and
    /// cancellations have request ids. The waiters of promises have rows, and expired rows are deleted in steps.
    ///
    /// Leaders need not know whether the feature is in force, because older versions ignore the new fields of commands.
    Terms = Version(3),
    /// A partition has schedules.
    Schedules = Version(4),
    /// Instances of services can register.
    Instances = Version(5),
    /// The state of objects can have limits.
    StateLimits = Version(5),
    /// Rules can limit invocations without a scope. The rows of invocations contain what the leader needs for this, and
    /// the field `waits` of commands applies to these invocations too.
    Rules = Version(5),
    /// A wrong clock deletes nothing early: retention is measured by `Batch.expiry`, and schedules can be rewound.
    /// Expired state is deleted before a handler can read it.
    WrongClocks = Version(6),
    /// A backfill waits for earlier ones instead of replacing them.
    BackfillQueue = Version(6),
    /// The leases of the keeper are stored with the term.
    KeeperLeases = Version(6),
    /// Invocations can wait in the backlog, and leaders can refuse new ones.
    Backlog = Version(6),
    /// The first entries of a journal share a row.
    Packed = Version(6),
    /// Invocations can be found by their idempotency keys and labels.
    Names = Version(6),
    /// The id for a generated idempotency key begins with its time, and random seeds depend on the whole id.
    OrderedIds = Version(6),
    /// Invocations can be moved without being resumed.
    Moves = Version(6),
    /// Two invocations that have the same id one after the other get different random seeds and awakeables. A schedule
    /// that names a workflow which has already run receives the result of that run.
    DistinctRuns = Version(7),
    /// A cancellation reaches a handler once, also if it arrives both directly and through a caller.
    SingleCancellation = Version(7),
    /// The row of an invocation keeps its failed attempts, so that a new leader continues the retry policy.
    StoredRetries = Version(7),
    /// The row of an invocation keeps what its handler awaits, also while the invocation is paused.
    StoredAwaits = Version(7),
    /// The row of an invocation shows that it was restarted, so that it leaves its incident.
    MarkedRestarts = Version(7),
    /// Operators can change one entry of a state.
    EntryChanges = Version(7),
    /// Completed invocations are counted in rows, and indexed by the time when they expire.
    History = Version(7),
    /// Large values of states and results are stored once, and rows refer to them.
    SharedValues = Version(7),
    /// A generated idempotency key can select its partition, and plain services can have many partition keys.
    Spread = Version(7),
    /// Bulk cancellations spare compensations and the invocations that they have called.
    Compensations = Version(8),
    /// A restart that copies steps keeps the ids of awakeables, and the new invocation receives their answers.
    RestartedAwakeables = Version(8),
    /// Rows refer to all large values instead of containing them, and work on a long journal spans several records.
    BoundedRecords = Version(8),
    /// The number of tallies of a handler is limited, and the pages that list its invocations are written once.
    BoundedHistory = Version(8),
    /// Leaders compress their records.
    CompressedRecords = Version(8),
    /// A partition has streams, and handlers can write to them.
    Streams = Version(8),
    /// The run of a schedule has a header with its time.
    ScheduledTime = Version(8),
    /// A restart can wait again for the steps that it keeps, and a failed workflow restarts under its key.
    Repairs = Version(9),
    /// Virtual objects can be called within a scope, and operators can change the state of a scope.
    ScopedObjects = Version(9),
    /// A callee without a scope takes its turns as the tenant of its caller.
    InheritedTenants = Version(9),
    /// A rule can count the handlers that wait for a callback.
    CountedCallbacks = Version(9),
    /// A partition stores which leaders have written its log, so that two stores can be compared after a trim.
    Lineage = Version(10),
    /// A deployment can stream over HTTP/1.1. Older nodes would drop that setting when they change the schema.
    Http1Streams = Version(10),
    /// An attempt outlives its leader, and the next leader takes its results.
    Orphans = Version(10),
    /// A restarted invocation names its successor.
    Successors = Version(10),
    /// An operator or a cancellation can dismiss a failure from its incident.
    Dismissals = Version(10),
    /// While the leader exports spans, an invocation that arrives without a trace begins its own.
    OwnTraces = Version(10),
    /// The row of an invocation counts its retries, and keeps the count after its end.
    CountedRetries = Version(10),
    /// A rule can name a key within one scope. Older leaders would not apply it.
    ScopedKeyRules = Version(10),
    /// Searches and plans can select invocations by the time of their creation.
    TimeFilters = Version(10),
    /// An invocation keeps the code version with which it began, and only the engine can set the header that has it.
    CodeVersions = Version(11),
    /// A call records that its caller runs on a standby, so that other calls stay away from unreleased code.
    StandbyCalls = Version(11),
    /// A kill can end a paused invocation with its last error, so that the invocation stays an incident.
    KillsAsFailures = Version(11),
    /// A rule that a pause has created is marked, and inherits its limits. Older nodes would drop the mark.
    InheritingPauses = Version(11),
    /// The index of expiry names the rows of an invocation, so that deleting them needs no read.
    RowLists = Version(12),
    /// The state and promises of a workflow expire with its run, and need no timer of their own.
    UntimedWorkflows = Version(12),
    /// A workflow remembers the schedule that has started it, so that another schedule does not take its result.
    OwnedRuns = Version(12),
    /// A waiter names the record that has created it, so that the result of a call that a recovery has lost is dropped.
    TracedWaiters = Version(12),
    /// The ids of a new invocation's awakeables contain a secret, so that clients cannot compute them.
    SecretAwakeables = Version(13),
    /// A schedule can run its latest missed time, however late that is. Older replicas would drop the setting.
    LateRuns = Version(13),
    /// An object takes the state of its key over from the run of a former workflow, whose expiry then spares it.
    TypeChanges = Version(13),
    /// The row of an invocation in the backlog, or of a paused one, shows that no attempt has reached a deployment.
    UnreachedCalls = Version(13),
    /// A request with a key that is cancelled or killed while it waits to start keeps its result.
    KeptCancellations = Version(13),
    /// A lane under the rule of a deployment names its route, so that a release frees the invocations that have not started.
    Routes = Version(13),
    /// A failure can be retained for longer than its key, so that it can still be repaired.
    FailureRetention = Version(13),
    /// A handler gets no second result from a callee that a recovery has made run again.
    SingleResults = Version(13),
    /// An instance has the lease that its registration was promised.
    InstanceLeases = Version(13),
    /// Failed invocations have an index, so that a search for them reads no others.
    FailureIndex = Version(13),
    /// The results and promises of another server can be stored.
    Imports = Version(13),
    /// Metadata servers store their values with bincode.
    MetadataBincode = Announced("metadata-format-2"),
    /// The write-ahead logs of log servers have salted checksums.
    SaltedWal = Announced("log-journal-2"),
    /// Log servers keep records in sealed write-ahead log files, instead of copying them to their databases.
    SealedWalFiles = Announced("log-journal-3"),
    /// Secret headers are encrypted. Older nodes would send the encrypted values to handlers.
    EncryptedHeaders = Announced("sealed-headers"),
    /// The secret headers of calls between handlers are encrypted too. Older nodes do not decrypt them, so a replay
    /// there would differ.
    EncryptedCalls = Announced("sealed-calls"),
    /// Rules can have other subjects than scopes, and other limits than concurrency.
    ExtendedRules = Announced("extended-rules"),
    /// Partition stores keep large values in blob files, which exports include.
    BlobFiles = Announced("blob-files"),
    /// The rate of a rule can have any period.
    RatePeriods = Announced("rate-periods"),
    /// Deployments can be on standby or in a ramp.
    Traffic = Announced("traffic"),
    /// A ramp is judged separately for each handler, and can have a minimum number of invocations.
    RampEvidence = Announced("ramp-evidence"),
    /// A new replica copies its partition as a learner, without a vote. Older nodes run only the replicas that vote.
    Learners = Announced("learners"),
    // All further features wait for the finalization of an upgrade.
    /// No node loads a snapshot that the cluster has not recorded, as older programs do. Leaders record their snapshots
    /// without waiting for the feature, which only keeps those programs from returning.
    RecordedSnapshots = Announced("recorded-snapshots"),
    /// Runners can connect to nodes, and deployments can have the scheme `connect`.
    DialIn = Announced("dial-in"),
    /// The schema document has each distinct handler and service once, and deployments refer to them.
    SharedDefinitions = Announced("shared-definitions"),
    /// The table files of large partitions have their filters and indexes in small blocks. Older programs can read such
    /// files, but their salvage would lose the rows.
    SplitFilters = Announced("split-filters"),
}

impl Feature {
    /// Whether the feature is part of this version of the state machine. Always false for a feature that nodes
    /// announce.
    pub const fn is_in(self, version: u32) -> bool {
        matches!(self.since(), Since::Version(since) if since <= version)
    }

    /// The first version of the state machine that has the feature. `None` for a feature that nodes announce.
    pub const fn version(self) -> Option<u32> {
        match self.since() {
            Since::Version(since) => Some(since),
            Since::Announced(_) => None,
        }
    }

    /// The name by which nodes announce the feature. `None` for a feature of the state machine.
    pub const fn name(self) -> Option<&'static str> {
        match self.since() {
            Since::Announced(name) => Some(name),
            Since::Version(_) => None,
        }
    }

    /// Whether the feature is newer than version 0.4.0, so that it waits for the finalization of an upgrade.
    pub const fn needs_finalization(self) -> bool {
        match self.since() {
            Since::Version(version) => version > 8,
            Since::Announced(_) => Self::RecordedSnapshots as u8 <= self as u8,
        }
    }

    /// The names that this program announces.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::ALL.iter().filter_map(|feature| feature.name())
    }
}
