//! Runs the partitions of a node: each follows its log, and one replica leads.
//!
//! [`PartitionManager`] starts a `replica` for every partition that the partition table places on this node. A replica
//! applies the committed records of its log. When the table names it as leader, it takes the log over and runs the loop
//! of `leader`: read that first to see what happens to a request. Requests come from a [`PartitionClient`].
//!
//! [`PartitionClient`]: abide_partition_client::PartitionClient
//!
//! **Invariant:** one task owns a partition's store. A leader acts on a record and answers its client only after the
//! record is committed and applied.

pub mod backup;
mod error;
mod event;
mod former;
mod leader;
mod limits;
mod log_trim;
mod node;
mod read_ahead;
mod readers;
mod replica;
mod reporting;
mod secret_key;
mod snapshots;
mod store_writes;
#[cfg(test)]
mod test_node;

pub use abide_log::SequencerLimits;
pub use abide_partition_client::{PartitionClient as Router, api};
pub use abide_scheduler::{Backlog, Blocked, Limits as SchedulerLimits};
/// The version of the state machine that this program computes.
pub use abide_state_machine::VERSION as STATE_MACHINE_VERSION;
pub use former::doubt_stores;
pub use limits::ProcessorOptions;
pub use log_trim::DurabilityMode;
pub use node::chain_store::Chains;
pub use node::context::{DiskFull, Fatal, RunAttempts};
pub use node::former_stores::FormerStore;
pub use node::manager::{Dependencies, PartitionManager};
pub use replica::MAX_SETTLED_LAG_RECORDS;
pub use reporting::describe;
pub use reporting::refusals::RefusedDeletion;
pub use reporting::status::{
    HotSpot, LogCopies, LogCopy, OpenFailures, PartitionLoad, PartitionRole, PartitionStatus, SnapshotHealth,
    Throughput, UnreadableMessage,
};
pub use snapshots::{RestoreSource, SnapshotOptions, SnapshotRepository, own_snapshots};
