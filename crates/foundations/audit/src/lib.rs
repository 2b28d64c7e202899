//! Records changes by operators and refused requests in files on the node.
//!
//! Each line contains the hash of the previous one, so that later changes of a file are visible. One
//! thread owns the files, so that requests never wait for the disk. Start at [`AuditLog::record`].

mod chain;
mod entry;
mod log;

pub use entry::{Entry, Event, Kind};
pub use log::AuditLog;
