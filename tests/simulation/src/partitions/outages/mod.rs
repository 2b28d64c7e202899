//! Outages beyond what a cluster tolerates. No disk is lost, so the cluster must serve again with all its data and
//! without a command.
//!
//! The seed chooses the `shape` of the cluster. In the `scenario`, any nodes fail and return, while `watch` reads their
//! disks. Start at [`run`].

mod scenario;
mod watch;

pub use scenario::run;
