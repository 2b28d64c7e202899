//! The types that parameterize openraft.

use std::fmt;

use abide_rpc::proto::metadata as pb;
use abide_types::NodeId;
use prost::Message as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// The type configuration of openraft.
mod declaration {
    openraft::declare_raft_types!(
        /// The type configuration. Nodes have no address, because addresses may change at a
        /// restart. They are looked up by ID (see `addresses`).
        pub(crate) RaftTypes:
            D = super::Command,
            R = super::Outcome,
            NodeId = u64,
            Node = openraft::EmptyNode,
            AsyncRuntime = crate::server::runtime::Runtime,
    );
}
pub(crate) use declaration::RaftTypes;

pub(crate) type LogId = openraft::alias::LogIdOf<RaftTypes>;
pub(crate) type Vote = openraft::alias::VoteOf<RaftTypes>;
pub(crate) type Entry = openraft::alias::EntryOf<RaftTypes>;
pub(crate) type Membership = openraft::Membership<u64, openraft::EmptyNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<RaftTypes>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<RaftTypes>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<RaftTypes, bytes::Bytes>;

/// Converts raft's ID to a node ID.
pub(crate) fn to_node(id: u64) -> NodeId {
    NodeId(u32::try_from(id).unwrap_or(u32::MAX))
}

/// The content of a log entry: a transaction for the state machine.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Command(pub(crate) pb::Transaction);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "transaction of {} puts and {} deletes", self.0.puts.len(), self.0.deletes.len())
    }
}

// In a log entry on disk, the transaction is a protobuf message inside bincode, because later versions
// may add fields to it.
impl Serialize for Command {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0.encode_to_vec())
    }
}

impl<'de> Deserialize<'de> for Command {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        pb::Transaction::decode(<&[u8]>::deserialize(from)?).map(Self).map_err(D::Error::custom)
    }
}

/// The result of applying an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The entry was not a transaction.
    Nothing,
    /// The written keys have this version.
    Committed(u64),
    /// A precondition was not met.
    Conflict { key: String, expected: u64, actual: u64 },
}
