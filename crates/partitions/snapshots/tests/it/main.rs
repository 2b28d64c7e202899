//! Tests of snapshots and backups through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod faults;
mod faulty_store;
mod partition_snapshots;
mod stores;
