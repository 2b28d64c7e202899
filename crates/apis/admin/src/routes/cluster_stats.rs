//! The schema of the status of the cluster. The node builds the document: see [`crate::Observer::stats`].

#![expect(dead_code, reason = "the types only describe the document")]

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

/// The status of the cluster.
#[derive(Serialize, ToSchema)]
pub(super) struct ClusterStats {
    cluster_name: String,
    /// Unique number of the cluster, hexadecimal.
    fingerprint: String,
    #[schema(inline)]
    status: ClusterHealth,
    /// The node that sent this response, such as `N1`.
    answered_by: String,
    /// The node that leads the metadata plane.
    #[schema(required = true)]
    leader: Option<String>,
    #[schema(required = true)]
    leader_name: Option<String>,
    metadata_version: u64,
    nodes_total: u64,
    nodes_alive: u64,
    partitions_total: u64,
    /// Number of partitions with an active leader.
    partitions_active: u64,
    replication: ClusterReplication,
    members: Vec<ClusterMember>,
    partitions: Vec<ClusterPartition>,
    problems: Vec<ClusterProblem>,
}

/// The configured replication.
#[derive(Serialize, ToSchema)]
struct ClusterReplication {
    /// Configured number of replicas; 0 means automatic, by the number of nodes.
    replicas: u64,
    /// Configured write quorum; 0 means a majority.
    write_quorum: u64,
}

/// A node.
#[derive(Serialize, ToSchema)]
struct ClusterMember {
    node: String,
    name: String,
    /// Number of starts of the node.
    generation: u64,
    /// Address of the node port.
    address: String,
    ingress_address: Option<String>,
    admin_address: Option<String>,
    roles: Vec<String>,
    location: Option<String>,
    #[schema(inline)]
    status: Liveness,
    #[schema(inline)]
    state: MemberState,
    /// `starting-up`, `alive` or `stopping`.
    phase: Option<String>,
    ready: Option<bool>,
    unready_reason: Option<String>,
    unreachable_reason: Option<String>,
    version: Option<String>,
    uptime_ms: Option<u64>,
    /// Tasks that panicked since the start of the node. Null for versions that do not count them.
    panics: Option<u64>,
    /// State, term, applied, last_log and voters.
    #[schema(value_type = Option<Object>)]
    metadata_server: Option<Value>,
    /// Disk of the log: full, free_bytes and free_bytes_min.
    #[schema(value_type = Option<Object>)]
    disk: Option<Value>,
    leads: Option<u64>,
    follows: Option<u64>,
    /// Null without `?load=true`. Counters since the start of the node (invocations_completed, attempts_started,
    /// attempts_failed, ingress_requests, log_records, cpu_ms, uptime_ms) and current values (invocations_invoked,
    /// attempts_running, append_p50_us, append_p99_us, resident_bytes).
    #[schema(value_type = Option<Object>)]
    load: Option<Value>,
}

/// A partition and its replicas.
#[derive(Serialize, ToSchema)]
struct ClusterPartition {
    partition: u64,
    leader: Option<String>,
    leader_name: Option<String>,
    epoch: u64,
    /// `active` if the leader serves requests.
    state: String,
    /// Node, name, role, state, applied, durable, lag and problem of each replica.
    #[schema(value_type = Vec<Object>)]
    replicas: Vec<Value>,
}

/// A problem, with advice.
#[derive(Serialize, ToSchema)]
struct ClusterProblem {
    #[schema(inline)]
    severity: Severity,
    /// Stable code of the problem.
    code: String,
    /// Affected objects, such as `N2` or `partition 3`.
    subjects: Vec<String>,
    message: String,
    /// How to solve the problem.
    advice: String,
}

/// `critical` if there is a critical problem, `degraded` if there is a warning, otherwise `healthy`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum ClusterHealth {
    Healthy,
    Degraded,
    Critical,
}

/// Whether a node answers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Liveness {
    Alive,
    Suspect,
    Dead,
}

/// Whether a node gets replicas.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum MemberState {
    Active,
    Draining,
    Removed,
}

/// How serious a problem is.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Critical,
    Warning,
    Notice,
}
