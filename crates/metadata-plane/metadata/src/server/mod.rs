//! The metadata server.
//!
//! [`core`] has the state that everything else shares, and [`start`] opens the store and starts
//! raft. [`service`] implements gRPC, [`leader`] performs the operations of the leader, [`members`]
//! updates the membership, [`storage`] contains the disk format, [`network`] calls the peers, and
//! [`recovery`] continues after the loss of most voters. Start at [`Core::open`].

mod addresses;
mod announce;
mod clearance;
mod codec;
mod contact;
mod core;
mod foreign;
mod founding;
mod heartbeats;
mod joining;
mod leader;
mod marks;
mod members;
mod network;
mod origins;
mod progress;
mod provision;
mod quarantine;
pub(crate) mod recovery;
mod replay;
mod runtime;
pub(crate) mod service;
mod stalls;
mod start;
mod status;
mod storage;
mod superseded;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
mod trimming;
mod types;

pub use self::clearance::Quarantine;
pub(crate) use self::core::Core;
pub(crate) use self::leader::transaction;
pub use self::recovery::{Directories, Holdings, LogPosition};
pub(crate) use self::status::status_from;
pub use self::status::{Conflicts, ServerState, ServerStatus};
pub(crate) use self::storage::LocalDisk;
