//! The metadata plane: a strongly consistent store for the cluster configuration.
//!
//! It stores versioned JSON documents under string keys. [`MetadataServer`] runs on the nodes with
//! the role `metadata-server` and uses raft over gRPC, with its log and state in one RocksDB.
//! [`Metadata`] is the client on each node. It commits a [`Txn`] by compare-and-set, reads
//! linearizably, and maintains a [`View`] from a watch stream, so that readers do not poll.
//!
//! Start at [`Metadata::commit`] and [`Metadata::view`]. A node starts with
//! [`MetadataServer::start`] or [`Metadata::join`].
//!
//! **Invariant:** the public API contains no type of openraft.

mod client;
mod connector;
mod disk;
mod documents;
mod errors;
mod floor;
mod identify;
mod incident_handler;
mod json;
mod metadata_server;
mod options;
mod server;
mod succession;
mod transport;
mod txn;
mod upgrade;
mod view;
mod voters;

pub use client::{Joined, Metadata};
pub use connector::{Channel, ChannelError, Connector, Http2};
pub use disk::{Disk, DiskDatabase, Row, Synced};
pub use documents::{
    ClusterDocument, DOCUMENT_BYTES_MAX, Document, NodeEntry, NodeState, Nodes, PartitionEntry, PartitionRule,
    PartitionRules, PartitionTable, Replication, Supports, Survivor, Versioned, keys,
};
pub use errors::{
    CommitError, DocumentError, JoinError, MetadataError, ProvisionError, RecoveryError, RemoveError, ServerFailure,
    StartError,
};
pub use identify::InquiryOnly;
pub use incident_handler::{IncidentCall, IncidentHandler, PendingIncidentCall, ReportedIncident};
pub use metadata_server::MetadataServer;
pub use options::{MetadataOptions, NodeDescription, ProvisionSettings};
pub use server::{Conflicts, Directories, Holdings, LogPosition, Quarantine, ServerState, ServerStatus};
pub use transport::host_and_port;
pub use txn::Txn;
pub use upgrade::{Formats, Upgrade};
pub use view::View;
pub use voters::VoterSelection;
