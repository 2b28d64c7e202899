//! Tests of snapshots and backups through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod lost_replies;
mod partition_snapshots;
mod stores;
