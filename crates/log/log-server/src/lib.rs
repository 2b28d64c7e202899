//! Stores log replicas and fences former leaders.
//!
//! All logs of a node share one write-ahead log and one writer thread, which combines all waiting requests into one
//! write and one disk sync. [`abide_log::ReplicaLog`] decides about each request, and this crate makes the decision
//! durable before it replies. Recent records stay in memory for followers and slow replicas. Start at
//! [`LogServer::open`]. [`LogService`] connects the server to the network. [`Platform`] contains the disk and the
//! threads, which the simulation replaces. [`Scrubber`] finds damaged records and restores them from other replicas.
//!
//! A failed write or sync ends the process, because the content of the disk is then unknown.

mod changes;
mod damage;
mod durable_file;
mod files;
mod index;
mod keys;
mod lock_order;
mod metrics;
mod platform;
mod reader;
mod reclaim;
mod record_sizes;
mod repair;
mod request_check;
mod retained;
mod scrubber;
mod sealed;
mod server;
mod service;
mod space;
mod span;
mod store;
mod system;
#[cfg(test)]
mod tests;
mod unsealed;
mod view;
mod wal;
mod writer;

pub use platform::{Database, DatabaseError, Disk, DiskFile, Entry, Join, Platform, Threads, Visitor};
pub use repair::ChainOf;
pub use request_check::GrantedEpoch;
pub use scrubber::Scrubber;
pub use server::{LogServer, LogServerOptions, LogServerStatus};
pub use service::LogService;
pub use store::StoreError;
pub use wal::WalError;
