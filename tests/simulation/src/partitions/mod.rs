//! Whole nodes that serve clients: the control plane of [`crate::control`], log servers, partitions with their state
//! machine and RocksDB, and the invoker, which calls handlers over HTTP/2.
//!
//! The seed chooses the [`settings`] and the [`faults`], also [`lasting`] ones. `node` composes a node, `services` are
//! the handlers, `workload` are the clients, and [`operators`] run commands. Handlers and clients note what they see in
//! the `ledger` and in `visits`. `replicas` examines the stores, and `durability` the disks and the `repository`. Start
//! at [`scenario::run`]. [`scale`] runs the same nodes in a large cluster, and [`promises`] tests what status and
//! commands say. [`commits`] measures calls on slow links and disks, and [`runners`] has services that dial in.
//! [`outages`] exceed what a cluster tolerates, and [`upgrades`] are held, undone and finalized. [`deploys`] replace the
//! code of a service in place, and [`copies`] of a cluster run beside it.

pub mod commits;
pub mod copies;
pub mod deploys;
mod durability;
pub mod faults;
pub mod lasting;
mod ledger;
mod node;
pub mod operators;
pub mod outages;
mod parts;
mod program;
pub mod promises;
pub mod punctuality;
pub mod recoveries;
mod replicas;
mod repository;
pub mod runners;
pub mod scale;
pub mod scenario;
mod services;
pub mod settings;
mod shape;
pub mod upgrades;
mod visits;
mod workload;

pub use parts::Parts;
pub use workload::failovers::{cancel_during_failover, read_at_deposed_leader, read_behind_cache};
