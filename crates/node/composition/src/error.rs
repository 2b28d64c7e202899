//! Why a node did not start, or stopped.
//!
//! [`NodeError`] is a failure; [`ExitReason`] is a stop that an operator asked for. Parts that fail while the node runs
//! report it through a [`FatalSender`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use abide_log_server::StoreError as LogServerError;
use abide_metadata::{JoinError, Quarantine, ServerFailure, StartError};
use abide_node_member::{Exclusion, OlderMember};
use abide_node_status::ports::BindError;
use abide_partition_store::OpenError as PartitionStoreError;
use abide_types::NodeId;
use tokio::sync::mpsc;

use crate::listen::listeners::{ListenError, SocketError};
use crate::storage::data_dir::DataDirError;

/// Why a node failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory belongs to another node or is not usable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The certificates are not usable.
    #[error("invalid certificate in the section `[tls]`")]
    Tls(#[from] abide_tls::CertificateError),
    /// An identity provider is not usable.
    #[error("invalid `access.issuers`")]
    Issuer(#[from] abide_access::jwt::IssuerError),
    /// The grants for a claim are not usable.
    #[error("invalid `access.issuers`")]
    Grant(#[from] abide_access::InvalidGrant),
    /// A port cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// A Unix socket cannot be created.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The metadata server did not start.
    #[error("cannot start the metadata server")]
    MetadataServer(#[from] StartError),
    /// The log server cannot open its files.
    #[error("cannot start the log server")]
    LogServer(#[from] LogServerError),
    /// The partition stores cannot be opened.
    #[error("cannot open the partition stores")]
    PartitionStore(#[from] PartitionStoreError),
    /// The metrics recorder cannot be installed.
    #[error("cannot set up metrics")]
    Metrics(#[from] metrics_exporter_prometheus::BuildError),
    /// The tracing endpoint is not usable.
    #[error("invalid `tracing-endpoint`")]
    Tracing(#[from] abide_telemetry::EndpointError),
    /// The key that signs requests to services is not usable.
    #[error("invalid `worker.invoker.request-identity-private-key-pem-file`")]
    Identity(#[from] abide_invoker::IdentityError),
    /// The snapshot repository is not usable.
    #[error("invalid `worker.snapshots.destination`")]
    Snapshots(#[from] abide_snapshots::RepositoryError),
    /// The proxy for requests to services is not usable.
    #[error("invalid `worker.invoker.http-proxy` or `worker.invoker.no-proxy`")]
    Proxy(#[from] abide_invoker::ProxyError),
    /// The other members could not reach this node.
    #[error(
        "cannot start on {bound}, because the member '{member}' is on another machine ({address}); set \
         `advertised-address` to the address of this node for the others, and remove a loopback `bind-ip`"
    )]
    OnLoopback {
        /// The address of the node port.
        bound: SocketAddr,
        /// The name of a member.
        member: String,
        /// Its address.
        address: String,
    },
    /// The cluster rejected this node.
    #[error("cannot join the cluster")]
    Join(#[from] JoinError),
    /// No cluster was found in time.
    #[error(
        "no cluster found at {addresses} within {waited:?}{errors}; run `abidectl provision` to create one, check \
         `metadata-client.addresses` on this node and on the members, or raise `initialization-timeout`"
    )]
    NoCluster {
        /// How long the node waited.
        waited: Duration,
        /// The addresses that it asked.
        addresses: String,
        /// Their errors in parentheses, or nothing.
        errors: String,
    },
    /// The node has not joined in time, and a new cluster would not solve that.
    #[error(
        "cannot join the cluster within {waited:?}: {reason}; start the other nodes, \
         check `metadata-client.addresses`, or raise `initialization-timeout`"
    )]
    NotJoined {
        /// How long the node waited.
        waited: Duration,
        /// What it was waiting for.
        reason: String,
    },
    /// The node has not joined in time, because its directory may belong to another history.
    #[error("cannot join the cluster within {waited:?}: {quarantine}")]
    Quarantined {
        /// How long the node waited.
        waited: Duration,
        /// Why it waited.
        quarantine: Quarantine,
    },
    /// A task that opens a database panicked.
    #[error("a component failed to start: {0}")]
    Component(String),
    /// Writes may be lost, so the node must not answer any more.
    #[error("storage failed in {}: {reason}", directory.display())]
    Storage {
        /// The directory of the database.
        directory: PathBuf,
        /// The error of the database.
        reason: String,
    },
    /// A task that the node depends on failed. Other nodes take over.
    #[error(transparent)]
    Task(#[from] abide_supervisor::Failure),
    /// The thread that detects stuck tasks cannot start.
    #[error("cannot start the watchdog")]
    Watchdog(#[source] std::io::Error),
    /// The files of the audit log cannot be opened.
    #[error("cannot open the audit log")]
    Audit(#[source] std::io::Error),
    /// An operator removed this node.
    #[error("{node} was removed from the cluster; start with an empty data directory to join as a new node")]
    Removed {
        /// This node.
        node: NodeId,
    },
    /// Another process runs as this node.
    #[error(
        "the node '{name}' already runs at {address}, so this process would be its duplicate; for a further node, \
         set another `node-name`"
    )]
    Duplicate {
        /// The name in the data directory.
        name: String,
        /// The node port of the other process.
        address: String,
    },
    /// Another process has registered as this node, so the other nodes reject this one.
    #[error(
        "another start of {node} was registered after this one, at {address}; \
         stop that process if it uses a copy of the data directory, then start the node again"
    )]
    LaterStart {
        /// The node port of the later start.
        address: String,
        /// This node.
        node: NodeId,
    },
    /// The cluster uses a feature that this version does not support.
    #[error("this version is too old for the cluster, which requires {required}; upgrade this node")]
    TooOld {
        /// The missing feature.
        required: String,
    },
    /// A member runs a release from which the cluster cannot roll.
    #[error(transparent)]
    OlderMember(#[from] OlderMember),
    /// The data on disk was prepared for the next start. The service manager restarts the process.
    #[error("restart required: {0}")]
    RestartRequired(String),
    /// The data directory is an older copy. The program starts again, which replaces its log and metadata with empty ones.
    #[error("{0}; starting again with an empty log and empty metadata")]
    Outdated(ServerFailure),
    /// The outdated stores cannot be moved.
    #[error("cannot move the outdated stores in the data directory aside")]
    MoveAside(#[source] std::io::Error),
    /// The other nodes have forgotten data that this one has.
    #[error(transparent)]
    Diverged(ServerFailure),
    /// The operating system rejected the signal handlers.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
}

impl From<ListenError> for NodeError {
    fn from(error: ListenError) -> Self {
        match error {
            ListenError::Port(error) => Self::Bind(error),
            ListenError::Socket(error) => Self::Socket(error),
        }
    }
}

/// Stops the node with an error. The first error wins.
#[derive(Debug, Clone)]
pub(crate) struct FatalSender(mpsc::Sender<NodeError>);

impl FatalSender {
    pub(crate) fn new() -> (Self, mpsc::Receiver<NodeError>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    pub(crate) fn send(&self, error: NodeError) {
        // The channel is full when an earlier error is already stopping the node.
        let _ = self.0.try_send(error);
    }

    pub(crate) fn storage_failed(&self, directory: &Path, reason: String) {
        self.send(NodeError::Storage { directory: directory.to_owned(), reason });
    }
}

impl From<Exclusion> for NodeError {
    fn from(exclusion: Exclusion) -> Self {
        match exclusion {
            Exclusion::Removed(node) => Self::Removed { node },
            Exclusion::LaterStart { node, address } => Self::LaterStart { node, address },
            Exclusion::TooOld(required) => Self::TooOld { required },
            Exclusion::Recovered(reason) => Self::RestartRequired(reason),
        }
    }
}

/// Why a node stopped without a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// A signal arrived; the node handed over its partitions and stopped.
    Signal(&'static str),
    /// A second signal arrived during the stop; the node stopped at once.
    SecondSignal,
}

impl std::fmt::Display for ExitReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Signal(name) => write!(f, "stopped by {name}"),
            Self::SecondSignal => f.write_str("stopped at once by a second signal"),
        }
    }
}
