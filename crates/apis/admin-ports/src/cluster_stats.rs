//! The status of the cluster as a document. Unknown values are null. Start at [`ClusterStats::of`].

use std::collections::BTreeMap;

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, NodeLoad, PartitionEntry, ReplicaStatus};
use abide_rpc::{NodeLiveness, ReplicaRole, ReplicaState};
use serde::Serialize;
use utoipa::ToSchema;

/// The status of the cluster.
#[derive(Serialize, ToSchema)]
pub struct ClusterStats {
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
    nodes_total: usize,
    nodes_alive: usize,
    partitions_total: u32,
    /// Number of partitions with an active leader.
    partitions_active: usize,
    replication: ClusterReplication,
    #[schema(required = true)]
    moves: Option<ClusterMoves>,
    #[schema(required = true)]
    tolerance: Option<ClusterTolerance>,
    members: Vec<ClusterMember>,
    partitions: Vec<ClusterPartition>,
    problems: Vec<ClusterProblem>,
}

/// The configured replication.
#[derive(Serialize, ToSchema)]
struct ClusterReplication {
    /// Configured number of replicas; 0 means automatic, by the number of nodes.
    replicas: u32,
    /// Configured write quorum; 0 means a majority.
    write_quorum: u32,
}

/// The progress of growing and shrinking. All numbers are 0 in a balanced cluster.
#[derive(Serialize, ToSchema)]
struct ClusterMoves {
    /// Replicas that are being copied to replace others.
    replicas_copying: u32,
    /// Estimated number of replicas whose copy has not begun.
    replicas_waiting: u32,
    /// Estimated number of partitions that will get another leader.
    leaders_waiting: u32,
    /// Bytes that the unfinished copies have fetched so far.
    copied_bytes: u64,
}

/// How many more failures can happen at the same time without preventing a write or a takeover.
#[derive(Serialize, ToSchema)]
struct ClusterTolerance {
    /// Nodes that can fail.
    nodes: u32,
    /// Zones that can fail instead of these nodes. Null if a node has no location.
    #[schema(required = true)]
    zones: Option<u32>,
}

/// A node.
#[derive(Serialize, ToSchema)]
struct ClusterMember {
    node: String,
    name: String,
    /// Number of starts of the node.
    generation: u32,
    /// Address of the node port.
    address: String,
    #[schema(required = true)]
    ingress_address: Option<String>,
    #[schema(required = true)]
    admin_address: Option<String>,
    roles: Vec<String>,
    #[schema(required = true)]
    location: Option<String>,
    #[schema(value_type = Liveness, inline)]
    status: String,
    #[schema(value_type = MemberState, inline)]
    state: String,
    /// `starting-up`, `alive` or `stopping`.
    #[schema(required = true)]
    phase: Option<String>,
    #[schema(required = true)]
    ready: Option<bool>,
    #[schema(required = true)]
    unready_reason: Option<String>,
    #[schema(required = true)]
    unreachable_reason: Option<String>,
    #[schema(required = true)]
    version: Option<String>,
    #[schema(required = true)]
    uptime_ms: Option<u64>,
    /// Tasks that panicked since the start of the node. Null for versions that do not count them.
    #[schema(required = true)]
    panics: Option<u64>,
    #[schema(required = true)]
    metadata_server: Option<ClusterMetadataServer>,
    #[schema(required = true)]
    disk: Option<ClusterDisk>,
    #[schema(required = true)]
    leads: Option<usize>,
    #[schema(required = true)]
    follows: Option<usize>,
    /// Null without `?load=true`.
    #[schema(required = true)]
    load: Option<ClusterLoad>,
}

/// The metadata server of a node.
#[derive(Serialize, ToSchema)]
struct ClusterMetadataServer {
    state: String,
    term: u64,
    applied: u64,
    last_log: u64,
    voters: Vec<String>,
}

/// The disk of a node's log.
#[derive(Serialize, ToSchema)]
struct ClusterDisk {
    full: bool,
    #[schema(required = true)]
    free_bytes: Option<u64>,
    free_bytes_min: u64,
}

/// Counters since the start of a node. `invocations_invoked`, `attempts_running`, `resident_bytes` and the times of
/// appends are current values.
#[derive(Serialize, ToSchema)]
struct ClusterLoad {
    invocations_completed: u64,
    invocations_invoked: u64,
    attempts_running: u64,
    attempts_started: u64,
    attempts_failed: u64,
    ingress_requests: u64,
    log_records: u64,
    append_p50_us: u64,
    append_p99_us: u64,
    resident_bytes: u64,
    cpu_ms: u64,
    uptime_ms: u64,
}

/// A partition and its replicas.
#[derive(Serialize, ToSchema)]
struct ClusterPartition {
    partition: u32,
    #[schema(required = true)]
    leader: Option<String>,
    #[schema(required = true)]
    leader_name: Option<String>,
    epoch: u64,
    /// `active` if the leader serves requests.
    state: String,
    replicas: Vec<ClusterReplica>,
}

/// A replica. Only its node and its state are known while the node does not answer.
#[derive(Serialize, ToSchema)]
struct ClusterReplica {
    node: String,
    #[schema(required = true)]
    name: Option<String>,
    #[schema(required = true)]
    role: Option<String>,
    state: String,
    #[schema(required = true)]
    applied: Option<u64>,
    #[schema(required = true)]
    durable: Option<u64>,
    #[schema(required = true)]
    lag: Option<u64>,
    #[schema(required = true)]
    problem: Option<String>,
}

/// A problem, with advice.
#[derive(Serialize, ToSchema)]
struct ClusterProblem {
    #[schema(value_type = Severity, inline)]
    severity: String,
    /// Stable code of the problem.
    code: String,
    /// Affected objects, such as `N2` or `partition 3`.
    subjects: Vec<String>,
    message: String,
    /// The parts of the message that a translation needs, as far as it has them: `partitions` (with commas between
    /// them), `nodes`, `cause`, `offset_ms`, `count`, `service`, `key` and `scope`.
    values: BTreeMap<String, String>,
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
#[expect(dead_code, reason = "it only describes a string")]
enum Liveness {
    Alive,
    Suspect,
    Dead,
}

/// Whether a node gets replicas.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[expect(dead_code, reason = "it only describes a string")]
enum MemberState {
    Active,
    Draining,
    Removed,
}

/// How serious a problem is.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[expect(dead_code, reason = "it only describes a string")]
enum Severity {
    Critical,
    Warning,
    Notice,
}

impl ClusterStats {
    /// Describes a cluster.
    pub fn of(cluster: &ClusterStatus) -> Self {
        let has = |severity| cluster.problems.iter().any(|problem| problem.severity == severity);
        let alive = cluster.nodes.iter().filter(|node| node.liveness() == NodeLiveness::Alive).count();
        let active = cluster
            .partitions
            .iter()
            .filter(|entry| leader_of(cluster, entry).is_some_and(|leader| leader.state() == ReplicaState::Active))
            .count();
        Self {
            cluster_name: cluster.cluster_name.clone(),
            fingerprint: format!("{:016x}", cluster.fingerprint),
            status: match (has("critical"), has("warning")) {
                (true, _) => ClusterHealth::Critical,
                (false, true) => ClusterHealth::Degraded,
                (false, false) => ClusterHealth::Healthy,
            },
            answered_by: id(cluster.node),
            leader: known(cluster.metadata_leader).map(id),
            leader_name: name_of(cluster, cluster.metadata_leader),
            metadata_version: cluster.metadata_version,
            nodes_total: cluster.nodes.len(),
            nodes_alive: alive,
            partitions_total: cluster.partitions_count,
            partitions_active: active,
            replication: ClusterReplication { replicas: cluster.replicas, write_quorum: cluster.write_quorum },
            moves: cluster.moves.as_ref().map(|moves| ClusterMoves {
                replicas_copying: moves.replicas_copying,
                replicas_waiting: moves.replicas_waiting,
                leaders_waiting: moves.leaders_waiting,
                copied_bytes: moves.copied_bytes,
            }),
            tolerance: cluster
                .tolerance
                .map(|tolerance| ClusterTolerance { nodes: tolerance.nodes, zones: tolerance.zones }),
            members: cluster.nodes.iter().map(member).collect(),
            partitions: cluster.partitions.iter().map(|entry| partition(cluster, entry)).collect(),
            problems: cluster
                .problems
                .iter()
                .map(|problem| ClusterProblem {
                    severity: problem.severity.clone(),
                    code: problem.code.clone(),
                    subjects: problem.subjects.clone(),
                    message: problem.message.clone(),
                    values: problem.values.clone(),
                    advice: problem.advice.clone(),
                })
                .collect(),
        }
    }
}

fn id(node: u32) -> String {
    format!("N{node}")
}

fn known(node: u32) -> Option<u32> {
    (node > 0).then_some(node)
}

fn name_of(cluster: &ClusterStatus, node: u32) -> Option<String> {
    let entry = cluster.nodes.iter().find(|entry| entry.node == node)?;
    Some(entry.name.clone())
}

fn some(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn member(node: &NodeEntry) -> ClusterMember {
    let status = node.status.as_ref();
    let count = |role: ReplicaRole| {
        status.map(|status| {
            let held = status.replicas.iter();
            held.filter(|replica| replica.role() == role).count()
        })
    };
    let server = status.and_then(|status| status.metadata_server.as_ref());
    let disk = status.and_then(|status| status.disk.as_ref());
    ClusterMember {
        node: id(node.node),
        name: node.name.clone(),
        generation: node.generation,
        address: node.address.clone(),
        ingress_address: some(&node.ingress_address),
        admin_address: some(&node.admin_address),
        roles: node.roles.clone(),
        location: some(&node.location),
        status: node.liveness.clone(),
        state: node.state.clone(),
        phase: status.map(|status| status.state.clone()),
        ready: status.and_then(|status| status.unready.as_ref()).map(String::is_empty),
        unready_reason: status.and_then(|status| some(status.unready.as_deref().unwrap_or_default())),
        unreachable_reason: some(&node.unreachable),
        version: status.map(|status| status.version.clone()),
        uptime_ms: status.map(|status| status.uptime_ms),
        panics: status.and_then(|status| status.panics.as_ref()).map(|panics| panics.count),
        metadata_server: server.map(|server| ClusterMetadataServer {
            state: server.state.clone(),
            term: server.term,
            applied: server.applied,
            last_log: server.last_log,
            voters: server.voters.iter().copied().map(id).collect(),
        }),
        disk: disk.map(|disk| ClusterDisk {
            full: disk.is_full,
            free_bytes: disk.free_bytes,
            free_bytes_min: disk.free_bytes_min,
        }),
        leads: count(ReplicaRole::Leader),
        follows: count(ReplicaRole::Follower),
        load: status.and_then(|status| status.load.as_ref()).map(load),
    }
}

fn load(load: &NodeLoad) -> ClusterLoad {
    ClusterLoad {
        invocations_completed: load.invocations_completed,
        invocations_invoked: load.invocations_invoked,
        attempts_running: load.attempts_running,
        attempts_started: load.attempts_started,
        attempts_failed: load.attempts_failed,
        ingress_requests: load.ingress_requests,
        log_records: load.log_records,
        append_p50_us: load.append_p50_us,
        append_p99_us: load.append_p99_us,
        resident_bytes: load.resident_bytes,
        cpu_ms: load.cpu_ms,
        uptime_ms: load.uptime_ms,
    }
}

fn replica_of(cluster: &ClusterStatus, node: u32, partition: u32) -> Option<&ReplicaStatus> {
    let entry = cluster.nodes.iter().find(|entry| entry.node == node)?;
    let replicas = &entry.status.as_ref()?.replicas;
    replicas.iter().find(|replica| replica.partition == partition)
}

fn leader_of<'a>(cluster: &'a ClusterStatus, entry: &PartitionEntry) -> Option<&'a ReplicaStatus> {
    let replica = replica_of(cluster, entry.leader, entry.partition)?;
    (replica.role() == ReplicaRole::Leader).then_some(replica)
}

fn partition(cluster: &ClusterStatus, entry: &PartitionEntry) -> ClusterPartition {
    let replicas = entry.holders().map(|node| {
        let replica = replica_of(cluster, *node, entry.partition);
        ClusterReplica {
            node: id(*node),
            name: name_of(cluster, *node),
            role: replica.map(|replica| replica.role.clone()),
            state: replica.map_or("unreachable", |replica| &replica.state).to_owned(),
            applied: replica.map(|replica| replica.applied),
            durable: replica.map(|replica| replica.durable),
            lag: replica.map(|replica| replica.tail.saturating_sub(replica.applied + 1)),
            problem: replica.and_then(|replica| some(&replica.problem)),
        }
    });
    ClusterPartition {
        partition: entry.partition,
        leader: known(entry.leader).map(id),
        leader_name: name_of(cluster, entry.leader),
        epoch: entry.epoch,
        state: leader_of(cluster, entry).map_or("no-leader", |leader| &leader.state).to_owned(),
        replicas: replicas.collect(),
    }
}
