//! Deterministic simulation of a cluster.
//!
//! The real code of many nodes runs on one thread. The clock, the network and the disks are
//! simulated, and every choice depends on one seed, so that each failure can be replayed.
//!
//! - [`world::run`] runs a scenario on a simulated clock and reports panics and violated rules.
//! - [`process::Process`] is one run of a node's program, which can be frozen and killed.
//! - [`network::Network`] and [`disk::Disk`] have the properties of the real ones, and faults.
//! - [`log`] simulates the replicated log, [`control`] the metadata plane with its controllers, and
//!   [`partitions`] whole nodes that serve clients.
//! - [`runner`] runs many seeds, and [`coverage`] counts the rare paths and each [`situation`] that they reach.

pub mod control;
pub mod coverage;
mod database;
pub mod disk;
pub mod log;
pub mod network;
mod panics;
pub mod partitions;
pub mod process;
pub mod random;
pub mod runner;
pub mod situation;
pub mod trace;
pub mod world;
