//! The shared state of this node while it starts, runs and stops.
//!
//! [`NodeState`] is filled in step by step: the metadata server first, then, when the node has joined a cluster, its
//! [`Member`]. Health, status, metrics and services only read it.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use abide_admin_ports::{MetricsText, Sql};
use abide_audit::AuditLog;
use abide_clock::Instant;
use abide_config::Config;
use abide_controller::Controller;
use abide_invoker::Invoker;
use abide_log::LogClient;
use abide_log_server::LogServer;
use abide_metadata::{Connector, Http2, Joined, Metadata, MetadataServer, Quarantine};
use abide_partition_store::PartitionStores;
use abide_processor::PartitionManager;
use abide_rpc::Fabric;
pub use abide_rpc::Phase;
use abide_tls::Tls;
use abide_types::{NodeId, NodeIncarnation};
use tokio::sync::watch;
use tonic::Status;

use crate::address_change::AddressChange;
use crate::admission::{Admission, REMEDIES};
use crate::failures::Failures;
use crate::history::ClusterHistory;
use crate::log_filter::LogFilter;
use crate::ports::BoundPort;

/// Why the node has not joined a cluster yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinBlocker {
    /// No cluster exists, or none was found.
    Cluster,
    /// The node has data of a cluster, but no metadata, and has not found that cluster.
    OwnCluster,
    /// The node belongs to a cluster, but most of its metadata servers are missing.
    Majority,
    /// Its directory is an older copy, and the other servers are no majority.
    Outdated,
    /// The node runs no metadata server and found no other one.
    Server,
    /// TLS is required, and other nodes reject its certificate.
    Certificate,
    /// It has a new volume, and this node of the cluster has its name.
    FormerSelf(NodeId),
    /// Its directory has last run at another address. The text says how to confirm the move.
    Moved(String),
    /// Its directory may belong to another history than the cluster at the addresses that it knows.
    Quarantined(Quarantine),
}

impl std::fmt::Display for JoinBlocker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Cluster => "waiting for a cluster to be provisioned or found at the metadata addresses",
            Self::OwnCluster => {
                "waiting for the cluster that owns the data directory, which has no metadata; start the other nodes, \
                 or put the folder `metadata` back"
            }
            Self::Majority => {
                "waiting for a majority of the cluster's metadata servers; if their disks are lost for good, \
                 run `abidectl recover`"
            }
            Self::Outdated => {
                "the data directory is older than the state that another node has seen; \
                 waiting for a majority without it; if all disks are copies, run `abidectl recover`"
            }
            Self::Server => "waiting for a metadata server at the metadata addresses",
            Self::Certificate => "waiting for a valid certificate; the node reads its files again without a restart",
            Self::Moved(advice) => advice,
            Self::Quarantined(quarantine) => return quarantine.fmt(f),
            Self::FormerSelf(node) => {
                return write!(
                    f,
                    "waiting until its former self {node} can be removed without losing data; \
                     `abidectl nodes remove {node} --force` shows the obstacle; if several volumes are lost, run \
                     `abidectl recover`"
                );
            }
        })
    }
}

/// What a node that has not joined waits for, and the errors that it has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotJoined {
    blocker: JoinBlocker,
    errors: Option<String>,
}

impl std::fmt::Display for NotJoined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.errors {
            Some(errors) => write!(f, "{} ({errors})", self.blocker),
            None => self.blocker.fmt(f),
        }
    }
}

impl From<NotJoined> for Status {
    /// `unavailable` resolves itself; `failed_precondition` needs an operator.
    fn from(not_joined: NotJoined) -> Self {
        match not_joined.blocker {
            JoinBlocker::Cluster => Self::failed_precondition(not_joined.to_string()),
            JoinBlocker::OwnCluster
            | JoinBlocker::Majority
            | JoinBlocker::Outdated
            | JoinBlocker::Server
            | JoinBlocker::Certificate
            | JoinBlocker::FormerSelf(_)
            | JoinBlocker::Moved(_)
            | JoinBlocker::Quarantined(_) => Self::unavailable(not_joined.to_string()),
        }
    }
}

/// The state that all parts of the node share.
pub struct NodeState {
    /// The configuration.
    pub config: Arc<Config>,
    /// When the process started.
    pub started: Instant,
    /// `None` if the ports do not use TLS.
    pub tls: Option<Arc<Tls>>,
    /// Opens gRPC connections to other nodes. The simulation replaces it.
    pub connector: Arc<dyn Connector>,
    /// The ports that it listens on.
    pub ports: Vec<BoundPort>,
    /// Who may use them without a credential.
    pub admission: Admission,
    /// Set if the node has the role `metadata-server`.
    pub server: OnceLock<MetadataServer>,
    /// Set when the node has joined its cluster.
    pub member: OnceLock<Member>,
    /// Set before the databases open, if the node has to wait at a new address.
    pub address_change: OnceLock<AddressChange>,
    /// Set if this pod has lost its volume.
    pub former_self: OnceLock<NodeId>,
    /// The last errors of the metadata servers at which it has tried to join.
    pub join_errors: watch::Sender<Option<String>>,
    /// The commit from which the program was built.
    pub commit: &'static str,
    /// Changes what the node logs.
    pub log_filter: LogFilter,
    /// Records changes by operators.
    pub audit: AuditLog,
    /// What this node has noticed in the cluster.
    pub history: ClusterHistory,
    /// The failures that other nodes reported.
    pub failures: Failures,
    /// The last other process that tried to start as this node.
    pub duplicates: Failures,
    /// Writes the current metrics as text.
    pub metrics: OnceLock<MetricsText>,
    /// Set when it checks the tokens of clients.
    pub access: OnceLock<Arc<abide_access::AccessControl>>,
    /// Set if backups have the secrets of the cluster.
    pub backup_key: OnceLock<abide_renewal::Renewable<String>>,
    phase: AtomicU8,
}

/// The parts that a node has once it belongs to a cluster.
pub struct Member {
    /// Its identity in the cluster.
    pub joined: Joined,
    /// The client of the metadata plane.
    pub metadata: Metadata,
    /// The connections to the other nodes.
    pub fabric: Arc<Fabric>,
    /// Watches the other nodes, and places partitions if this one leads the metadata plane.
    pub controller: Controller,
    /// Set on log servers.
    pub log_server: Option<Arc<LogServer>>,
    /// Reads and writes logs on all log servers.
    pub log: Arc<LogClient>,
    /// Weak, so that status and metrics do not keep the stores open.
    pub stores: Option<Weak<PartitionStores>>,
    /// Set when the partitions of this node run.
    pub processors: OnceLock<Arc<PartitionManager>>,
    /// Set when it can run attempts.
    pub invoker: OnceLock<Arc<Invoker>>,
    /// Set on workers.
    pub kafka: OnceLock<abide_ingress_kafka::Outages>,
    /// Set when it can answer queries.
    pub sql: OnceLock<Arc<dyn Sql>>,
}

impl Member {
    /// This node and its generation.
    pub fn incarnation(&self) -> NodeIncarnation {
        NodeIncarnation { node: self.joined.node, generation: self.joined.generation }
    }

    /// The number of partitions of the cluster; 0 until this node knows it.
    pub fn partition_count(&self) -> u16 {
        let view = self.metadata.view();
        view.cluster.as_ref().map_or(0, |cluster| cluster.partitions)
    }
}

impl NodeState {
    /// The state of a node that is starting.
    pub fn new(
        config: Arc<Config>,
        tls: Option<Arc<Tls>>,
        ports: Vec<BoundPort>,
        log_filter: LogFilter,
        audit: AuditLog,
        commit: &'static str,
    ) -> Self {
        Self {
            config,
            connector: Arc::new(Http2 { tls: tls.clone() }),
            tls,
            started: abide_clock::now(),
            ports,
            admission: Admission::default(),
            server: OnceLock::new(),
            member: OnceLock::new(),
            address_change: OnceLock::new(),
            former_self: OnceLock::new(),
            join_errors: watch::Sender::new(None),
            commit,
            log_filter,
            audit,
            history: ClusterHistory::default(),
            failures: Failures::default(),
            duplicates: Failures::default(),
            metrics: OnceLock::new(),
            access: OnceLock::new(),
            backup_key: OnceLock::new(),
            phase: AtomicU8::new(Phase::Starting as u8),
        }
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        match self.phase.load(Ordering::Relaxed) {
            0 => Phase::Starting,
            1 => Phase::Alive,
            _ => Phase::Stopping,
        }
    }

    /// Moves to `phase`; never moves back.
    pub fn enter(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, Ordering::Relaxed);
    }

    /// The parts of the joined node, or why it has not joined.
    pub fn joined(&self) -> Result<&Member, NotJoined> {
        self.member.get().ok_or_else(|| NotJoined { blocker: self.join_blocker(), errors: self.errors_of_join() })
    }

    /// The errors that keep the node from joining, as far as it has seen any. Meaningless once it has joined.
    pub fn errors_of_join(&self) -> Option<String> {
        // A defect of its own certificate explains the errors of all servers.
        let errors = self.certificate_defect().or_else(|| self.join_errors.borrow().clone());
        let refused = self.admission.refused_nodes();
        let refusal = (!refused.is_empty()).then(|| format!("this node refuses {}: {REMEDIES}", refused.join(", ")));
        [errors, refusal].into_iter().flatten().reduce(|errors, refusal| format!("{errors}; {refusal}"))
    }

    /// Why other nodes reject the certificate in use, if the node cannot connect to them without TLS.
    fn certificate_defect(&self) -> Option<String> {
        let tls = self.tls.as_ref().filter(|tls| tls.is_required())?;
        tls.certificates().problem().filter(|problem| problem.is_in_use).map(|problem| problem.reason)
    }

    /// The change of the node's address, until an operator confirms it.
    pub fn pending_move(&self) -> Option<&AddressChange> {
        self.address_change.get().filter(|change| *change.is_pending.borrow())
    }

    /// Why the node has not joined. Meaningless once it has.
    pub fn join_blocker(&self) -> JoinBlocker {
        if let Some(change) = self.pending_move() {
            return JoinBlocker::Moved(change.to_string());
        }
        if let Some(node) = self.former_self.get() {
            return JoinBlocker::FormerSelf(*node);
        }
        if self.certificate_defect().is_some() {
            return JoinBlocker::Certificate;
        }
        let server = self.server.get();
        if let Some(quarantine) = server.and_then(MetadataServer::quarantine) {
            return JoinBlocker::Quarantined(quarantine);
        }
        if server.is_some_and(|server| server.conflicts().outdated_by.is_some()) {
            return JoinBlocker::Outdated;
        }
        match server.map(|server| server.status().node) {
            Some(Some(_)) => JoinBlocker::Majority,
            Some(None) if server.is_some_and(MetadataServer::has_joined_before) => JoinBlocker::OwnCluster,
            Some(None) => JoinBlocker::Cluster,
            None => JoinBlocker::Server,
        }
    }
}
