//! Types shared by all crates: IDs, keys, log positions, epochs, times and features.
//!
//! These are plain values. Except for the parsers, nothing here can fail, wait or log. Start at
//! [`InvocationId`] for the IDs that clients see, and at [`Lsn`] for log positions.

pub mod call_limits;
mod code_version;
mod codec;
pub mod concurrency;
mod concurrency_scope;
pub mod content_type;
pub mod credentials;
mod error_chain;
mod feature;
mod generated_key;
mod ids;
mod partitioning;
mod pedigree;
mod position;
mod replication;
mod role;
mod sent;
mod target;
mod time;
mod trace;
mod waiting;

pub use code_version::{CodeVersion, CodeVersionError};
pub use codec::IdError;
pub use concurrency_scope::{ConcurrencyScope, LimitKeyError, NameError, check_name, parse_limit_key};
pub use error_chain::{error_chain, root_cause};
pub use feature::Feature;
pub use generated_key::{generated_key, parse_generated_key, with_mark, with_partition};
pub use ids::{AwakeableId, DeploymentId, InvocationId, LegacyAwakeableId, QueueId, RunTag, SubscriptionId};
pub use partitioning::{PartitionId, PartitionKey, ServiceKeys, partition_of, partition_range};
pub use pedigree::{Pedigree, Relation};
pub use position::{Epoch, Generation, Lsn, NodeId, NodeIncarnation};
pub use replication::{ReplicationParseError, ReplicationSpec};
pub use role::{Role, RoleError};
pub use sent::Sent;
pub use target::{HandlerKind, InvocationTarget, STREAMS_SERVICE, ServiceKind};
pub use time::Timestamp;
pub use trace::TraceContext;
pub use waiting::{Blocked, Refusal};

/// The version of the HTTP and SQL interfaces, not of this server. Tools select the form of their requests by it.
pub const INTERFACE_VERSION: &str = "1.8.1";
