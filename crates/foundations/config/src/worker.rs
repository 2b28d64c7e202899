//! Partition processors and the calling of services.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::snapshots::{DurabilityMode, SnapshotsConfig};
use crate::storage::PartitionStoreConfig;
use crate::text::{ByteCount, duration};

/// Partition processors, on nodes with the role `worker`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct WorkerConfig {
    /// Longest interval between two searches for expired state. Results and journals need no search, and are
    /// deleted seconds after their retention. Higher values read less. Lower values free disk space sooner.
    #[serde(with = "duration")]
    pub cleanup_interval: Duration,
    /// How long an instance that registers at this node stays listed after its last heartbeat. Higher values
    /// allow rarer heartbeats. Lower values remove a dead instance sooner.
    #[serde(with = "duration")]
    pub instance_lease: Duration,
    /// Maximum number of timers that a partition keeps in memory. Later timers are read from disk
    /// before they are due. Higher values read less. Lower values save memory.
    pub num_timers_in_memory_limit: NonZeroU32,
    /// Condition for trimming a log. [default: `balanced` with a snapshot destination, otherwise
    /// `replica-set-only`]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability_mode: Option<DurabilityMode>,
    /// How long records are kept after they could be trimmed, in the modes `balanced` and
    /// `snapshot-only`. A replica that was offline for less time catches up from the log instead of
    /// a snapshot. Lower values save disk space.
    #[serde(with = "duration")]
    pub trim_delay_interval: Duration,
    /// Interval between two checks for logs to trim and snapshots to take. Higher values write less
    /// often. Lower values keep logs shorter.
    #[serde(with = "duration")]
    pub trim_check_interval: Duration,
    /// Minimum number of records to trim at once. Higher values write less often. Lower values keep
    /// the logs of quiet partitions shorter.
    pub min_trim_records: NonZeroU32,
    /// Total size at which records are trimmed even if there are fewer than `min-trim-records` of them. Higher values
    /// write less often. Lower values save disk space.
    pub min_trim_size: ByteCount,
    /// How long a node may be dead before other nodes get its replicas. Use the same value on all nodes. Higher values
    /// copy less data when a node is slow to return. Lower values restore the redundancy sooner.
    #[serde(with = "duration")]
    pub replacement_delay: Duration,
    /// Maximum number of partition copies that a node receives at a time when replicas move. The same limit applies to
    /// the copies that it sends. Use the same value on all nodes. Higher values add and drain nodes sooner. Lower
    /// values disturb fewer partitions at once.
    pub concurrent_copies_limit: NonZeroU32,
    /// Bytes per second that a node receives for replicas that are new or behind, from other nodes and from snapshots.
    /// The same limit applies to the state that the node sends. Higher values add and drain nodes sooner. Lower values
    /// leave more of the network and the disks to calls.
    pub copy_bandwidth_limit: ByteCount,
    /// Snapshots of partitions.
    pub snapshots: SnapshotsConfig,
    /// Storage of the state of partitions.
    pub storage: PartitionStoreConfig,
    /// The invocation of services.
    pub invoker: InvokerConfig,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            cleanup_interval: Duration::from_secs(60 * 60),
            instance_lease: Duration::from_secs(30),
            num_timers_in_memory_limit: NonZeroU32::new(10_000).expect("not zero"),
            durability_mode: None,
            trim_delay_interval: Duration::from_secs(10 * 60),
            trim_check_interval: Duration::from_secs(1),
            min_trim_records: NonZeroU32::new(1000).expect("not zero"),
            min_trim_size: ByteCount::kib(256),
            replacement_delay: Duration::from_secs(10 * 60),
            concurrent_copies_limit: NonZeroU32::new(8).expect("not zero"),
            copy_bandwidth_limit: ByteCount::mib(128),
            snapshots: SnapshotsConfig::default(),
            storage: PartitionStoreConfig::default(),
            invoker: InvokerConfig::default(),
        }
    }
}

/// The invocation of services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct InvokerConfig {
    /// Time without progress after which a handler is asked to suspend. Higher values cause fewer
    /// replays. Lower values free connections and memory sooner.
    #[serde(with = "duration")]
    pub inactivity_timeout: Duration,
    /// Maximum time for a handler to suspend or finish after `inactivity-timeout` has passed. The attempt is then
    /// aborted, and work since the last journal entry is repeated.
    #[serde(with = "duration")]
    pub abort_timeout: Duration,
    /// Maximum number of invocations that run concurrently on this node. Further invocations wait,
    /// and handlers that only wait for results are suspended. Higher values increase throughput.
    /// Lower values save memory and protect services. The default depends on the memory and the cores of the node.
    pub concurrent_invocations_limit: NonZeroU32,
    /// Retries per second on each node for a handler with many failing invocations. Each
    /// retry that succeeds allows five more. Higher values follow the retry policy more closely.
    /// Lower values leave more capacity for healthy handlers.
    pub failing_retries_per_second: NonZeroU32,
    /// Number of calls that must wait on a node for one handler or key before their queue can count as overloaded. An
    /// overloaded queue can reject calls with status 429, but accepts them while fewer than an eighth of this number
    /// wait. If this option is set, calls beyond the limit are rejected when they would wait for more than a second.
    /// Higher values absorb longer bursts. Lower values keep the latency lower. [default: 512, and calls can wait for
    /// 30 seconds]
    pub waiting_calls_limit: Option<NonZeroU32>,
    /// Maximum size of a message from a service. [default: `networking.message-size-limit`]
    pub message_size_limit: Option<ByteCount>,
    /// Size above which a message from a service causes a warning in the log.
    pub message_size_warning: ByteCount,
    /// Maximum size of the state that is sent with an invocation. The handler of an object with
    /// more state reads it key by key. Higher values save round trips. Lower values save memory.
    pub eager_state_size_limit: ByteCount,
    /// Sends no state with invocations. Handlers read each key on demand, which saves memory but
    /// costs a round trip for each key.
    pub disable_eager_state: bool,
    /// Memory for all running invocations of this node: journals and states that are sent to
    /// services, and large messages from them. Further invocations wait.
    /// The default depends on the memory and the cores of the node.
    pub memory_limit: ByteCount,
    /// Memory for one invocation. An invocation with a larger result or state entry is paused.
    pub per_invocation_memory_limit: ByteCount,
    /// Maximum nesting depth of the futures that a handler awaits.
    pub max_awaited_future_depth: u32,
    /// Maximum time to open a connection to a service.
    #[serde(with = "duration")]
    pub connect_timeout: Duration,
    /// Interval between two probes of a connection in use. Higher values cause less traffic. Lower
    /// values detect broken connections sooner.
    #[serde(with = "duration")]
    pub http2_keep_alive_interval: Duration,
    /// Maximum time for the response to a probe. The connection is then closed.
    #[serde(with = "duration")]
    pub http2_keep_alive_timeout: Duration,
    /// Maximum number of concurrent streams of a connection. Further invocations open another
    /// connection. Lower values spread invocations over more instances behind a load balancer.
    pub http2_streams_per_connection_limit: NonZeroU32,
    /// How long an unused connection is kept open.
    #[serde(with = "duration")]
    pub http2_idle_connection_timeout: Duration,
    /// File with an Ed25519 private key (PKCS#8, PEM) that signs requests to services, so that
    /// services can verify the sender. A changed file takes effect without a restart. [default:
    /// requests are not signed]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_identity_private_key_pem_file: Option<PathBuf>,
    /// Validity of a signature. Higher values tolerate clock differences. Lower values limit replay
    /// attacks.
    #[serde(with = "duration")]
    pub request_identity_expiration: Duration,
    /// HTTP proxy for connections to services, such as `http://proxy:3128` or
    /// `http://user:password@proxy:3128`. [default: direct connections]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_proxy: Option<String>,
    /// Hosts, domains and ranges such as `10.0.0.0/8` to connect to without the proxy. A domain includes its
    /// subdomains, and `host:port` only that port. `*` matches all hosts.
    pub no_proxy: Vec<String>,
    /// Headers for each request to a service.
    pub additional_request_headers: BTreeMap<String, String>,
}

impl Default for InvokerConfig {
    fn default() -> Self {
        let count = |count| NonZeroU32::new(count).expect("not zero");
        Self {
            inactivity_timeout: Duration::from_secs(60),
            abort_timeout: Duration::from_secs(10 * 60),
            concurrent_invocations_limit: count(24_000),
            failing_retries_per_second: count(30),
            waiting_calls_limit: None,
            message_size_limit: None,
            message_size_warning: ByteCount::mib(10),
            eager_state_size_limit: ByteCount::mib(32),
            disable_eager_state: false,
            memory_limit: ByteCount::mib(1536),
            per_invocation_memory_limit: ByteCount::mib(32),
            max_awaited_future_depth: 1000,
            connect_timeout: Duration::from_secs(10),
            http2_keep_alive_interval: Duration::from_secs(40),
            http2_keep_alive_timeout: Duration::from_secs(20),
            http2_streams_per_connection_limit: count(128),
            http2_idle_connection_timeout: Duration::from_secs(5 * 60),
            request_identity_private_key_pem_file: None,
            request_identity_expiration: Duration::from_secs(60),
            http_proxy: None,
            no_proxy: Vec::new(),
            additional_request_headers: BTreeMap::new(),
        }
    }
}
