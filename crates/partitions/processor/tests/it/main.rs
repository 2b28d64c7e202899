//! Tests of the processor through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod chains;
mod contradiction;
mod full_disk;
mod gauges;
mod panic;
#[path = "../../../partition-store/tests/it/full_disk.rs"]
mod store_on_full_disk;
mod support;
mod untrusted_stores;
