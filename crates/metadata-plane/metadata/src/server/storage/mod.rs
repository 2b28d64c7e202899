//! Disk storage of a metadata server: Raft's log and vote, the documents, and the identity of the directory.
//!
//! Everything is in one RocksDB database with one write-ahead log and one column family. After a crash, the recovered
//! state is therefore always a prefix of the writes. For example, log entries are never missing unless the state that
//! replaces them is present.
//!
//! A write is readable at once, and survives a crash of the process. It survives a crash of the machine only after
//! [`flusher`] has synced it. One sync covers all waiting writes.

mod database;
mod flusher;
mod keys;
mod log;
mod rocks;
mod state;
mod state_machine;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod syncs;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
mod values;

pub(crate) use database::Database;
pub(crate) use keys::Key;
pub(crate) use log::LogStore;
pub(crate) use rocks::LocalDisk;

pub(crate) use state::{Effects, SharedState, State};
pub(crate) use state_machine::{StateMachine, check_image, write_whole};
