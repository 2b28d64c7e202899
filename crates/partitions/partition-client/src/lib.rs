//! Client for the leaders of partitions, on this node and on others.
//!
//! [`PartitionClient`] looks up the leader in [`Leaders`], and retries a request until a leader answers it. Start
//! there. The processor implements [`LocalPartitions`] for the partitions of its node.
//!
//! - [`api`], [`scan`], [`summary`], [`troubles`] and [`concurrency`] define the types that callers use.
//! - [`protocol`] defines what a leader receives and returns.
//! - [`rows`], [`entries`] and `invocations` read rows with scans, which do not occupy the leader's task.
//! - [`ranking`] finds the first invocations of an order.
//! - [`schedules`] changes and reads schedules.
//! - [`instances`] changes and reads the instances of services, and [`instance_directory`] follows their changes.
//! - [`streams`] changes, reads and follows streams.
//! - [`source`] keeps the order of messages from other systems.
//!
//! This crate must not depend on the partition store, the invoker or the metadata plane.

pub mod api;
mod client;
mod codec;
pub mod entries;
pub mod imports;
pub mod instance_directory;
pub mod instances;
mod invocations;
mod leaders;
mod metrics;
mod names;
mod object_id;
pub mod protocol;
pub mod ranked;
pub mod ranking;
mod responder;
pub mod rows;
pub mod scan;
pub mod schedules;
pub mod source;
pub mod streams;
mod summarize;
pub mod summary;
pub mod troubles;

pub use abide_state_machine::cause_of;
pub use abide_state_machine::entry_version;
pub use abide_types::{Blocked, Refusal, concurrency};
pub use client::{LocalPartitions, PartitionClient};
pub use codec::{caller_of, deployment_of, describe, millis};
pub use invocations::{Stored, describe_attempted};
pub use leaders::{Leader, Leaders};
pub use object_id::ObjectId;
pub use responder::Responder;

// As a dependency, the fake would bring a second copy of this crate, whose types the unit tests cannot use.
#[cfg(test)]
extern crate self as abide_partition_client;
#[cfg(test)]
#[path = "../../fake-partitions/src/lib.rs"]
pub mod fake;
