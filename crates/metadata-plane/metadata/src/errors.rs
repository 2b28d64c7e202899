//! Errors of the metadata plane, one type per operation.

use std::path::PathBuf;

use abide_types::NodeId;

/// A permanent failure of a metadata server. The node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerFailure {
    /// The data directory has gone back in time, for example because it was restored from a copy. The node must start
    /// again with empty stores, and name this directory as its [former one](crate::MetadataOptions::former_directory).
    #[error("the data directory is older than the state that {witness} has seen of it")]
    Outdated {
        /// The random number of the directory.
        directory: u64,
        /// A node that has seen a later state of the directory.
        witness: NodeId,
    },
    /// The cluster has continued from an older state, and has forgotten changes that this directory contains. The two
    /// histories cannot be combined.
    #[error(
        "{node} has continued from an older state of the cluster, and this node has acknowledged data that may exist nowhere \
         else; nothing was deleted, see \"A disk went back in time\" in docs/operate/recovery.md"
    )]
    Diverged {
        /// A node that has forgotten the changes.
        node: NodeId,
    },
    /// A disk write failed, or raft detected an inconsistency.
    #[error("{0}")]
    Raft(String),
    /// The cluster was recovered without this server. Contains instructions for the operator.
    #[error("{0}")]
    Superseded(String),
    /// An operator removed the node.
    #[error("{node} was removed from the cluster")]
    Removed {
        /// The removed node.
        node: NodeId,
    },
}

/// A stored document that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("invalid document '{key}' at version {version}")]
pub struct DocumentError {
    /// The key of the document.
    pub key: String,
    /// The version of the document.
    pub version: u64,
    /// The cause.
    pub source: serde_json::Error,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// No leader responded before the deadline.
    #[error("the metadata plane is unavailable: {detail}")]
    Unavailable {
        /// The error of the last attempt.
        detail: String,
    },
    /// The server rejected the request: it belongs to another cluster, or the request is malformed.
    #[error("rejected by {address}: {detail}")]
    Refused {
        /// The address of the server.
        address: String,
        /// The reason.
        detail: String,
    },
    /// The cluster has not been provisioned.
    #[error("the cluster has not been provisioned")]
    NotProvisioned,
}

/// Why a commit failed.
#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// Not committed: a key has another version.
    #[error("'{key}' is at version {actual}, not {expected}")]
    Conflict {
        /// The key.
        key: String,
        /// The version that the transaction expected.
        expected: u64,
        /// The current version.
        actual: u64,
    },
    /// Not committed: no leader accepted the transaction before the deadline.
    #[error("transaction not committed: the metadata plane is unavailable: {detail}")]
    Unavailable {
        /// The error of the last attempt.
        detail: String,
    },
    /// Outcome unknown: a leader may have accepted the transaction, but it did not respond before
    /// the deadline.
    #[error("the transaction may or may not have been committed: {detail}")]
    Unknown {
        /// The error of the last attempt.
        detail: String,
    },
    /// Not committed: the server belongs to another cluster, or the transaction is malformed or too
    /// large.
    #[error("refused: {detail}")]
    Refused {
        /// The reason.
        detail: String,
    },
}

/// Why a metadata server failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The database cannot be opened or written.
    #[error("cannot open the metadata store in {}", directory.display())]
    Open {
        /// The directory.
        directory: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The database contains invalid data.
    #[error("the metadata store in {} is corrupt: {detail}", directory.display())]
    Corrupt {
        /// The directory.
        directory: PathBuf,
        /// The invalid data.
        detail: String,
    },
    /// The directory belongs to a node with another name.
    #[error(
        "the metadata store in {} belongs to node '{stored}', but this node is '{configured}'",
        directory.display()
    )]
    OtherNode {
        /// The directory.
        directory: PathBuf,
        /// The name in the store.
        stored: String,
        /// The name in the configuration.
        configured: String,
    },
    /// The options contradict each other.
    #[error("invalid metadata options: {0}")]
    Options(String),
    /// Raft failed to start with the stored state.
    #[error("cannot start raft with the metadata store in {}: {detail}", directory.display())]
    Raft {
        /// The directory.
        directory: PathBuf,
        /// The cause.
        detail: String,
    },
}

/// Why a node cannot join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster has another name.
    #[error("{detail}")]
    OtherCluster {
        /// A message with the configured and the actual name of the cluster.
        detail: String,
    },
    /// A node with this name is registered with another data directory.
    #[error(
        "the name '{name}' belongs to {node}, which has another data directory; if that directory is lost, \
         remove {node} first, as `abidectl status` advises; if {node} runs, give this node another `node-name`"
    )]
    NameTaken {
        /// The name.
        name: String,
        /// The node with this name.
        node: NodeId,
    },
    /// The node was removed. Its ID is never reused.
    #[error("{node} was removed from the cluster; start with an empty data directory to join as a new node")]
    Removed {
        /// The node.
        node: NodeId,
    },
    /// The servers at the configured addresses belong to another cluster than this data directory.
    #[error("rejected by {address}: {detail}")]
    Refused {
        /// The address of the server.
        address: String,
        /// The reason.
        detail: String,
    },
    /// Only another cluster than that of the node's data has answered.
    #[error(
        "the data directory belongs to another cluster than the one at {address}; check `metadata-client.addresses`, or \
         move the directory away to join with an empty one, and keep it if it is the last copy"
    )]
    OtherData {
        /// The address of a server of that cluster.
        address: String,
    },
    /// The description of the node is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The local server failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The local server was shut down.
    #[error("the metadata server was stopped")]
    Stopped,
}

/// Why a cluster was not provisioned.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionError {
    /// A cluster already exists.
    #[error("the cluster is already provisioned; its fingerprint is {fingerprint:016x}")]
    AlreadyProvisioned {
        /// The fingerprint of the existing cluster.
        fingerprint: u64,
    },
    /// The settings are invalid.
    #[error("{0}")]
    Invalid(String),
    /// No cluster was created, because a configured address has not answered. Its node may have the data of an existing
    /// cluster.
    #[error("not all nodes in `metadata-client.addresses` have answered: {0}")]
    Waiting(String),
    /// No cluster was created, because the node at a configured address does not trust this one. It may have a cluster.
    #[error("a node in `metadata-client.addresses` refuses this one: {0}")]
    Refused(String),
    /// Outcome unknown: the server did not respond, or the new cluster did not start in time.
    /// Retrying is safe and never creates a second cluster.
    #[error("the cluster may not have been provisioned: {detail}")]
    Unavailable {
        /// The error of the last attempt.
        detail: String,
    },
    /// The local server failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// Why a node was not removed.
#[derive(Debug, thiserror::Error)]
pub enum RemoveError {
    /// The node does not exist, or the cluster still needs it.
    #[error("{0}")]
    Refused(String),
    /// Outcome unknown. Retrying is safe.
    #[error("the node may not have been removed: {detail}")]
    Unavailable {
        /// The error of the last attempt.
        detail: String,
    },
}

/// Why a recovery from one server was rejected.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The server does not belong to a cluster.
    #[error("cannot recover the metadata: this server does not belong to a cluster")]
    NoMember,
    /// The Raft log has changed since the operator inspected it, which shows that a majority is still working.
    #[error("the last log entry is {actual}, not {expected}: the cluster has a leader; check its state again")]
    Moved {
        /// The entry that the operator saw.
        expected: u64,
        /// The current last entry.
        actual: u64,
    },
    /// The directory cannot be read or written.
    #[error("cannot access the metadata store: {0}")]
    Storage(String),
}
