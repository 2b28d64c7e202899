//! Tests of snapshots and backups through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod faults;
mod faulty_store;
mod partition_snapshots;
mod stores;

fn unlimited() -> abide_pacing::Bandwidth {
    abide_pacing::Bandwidth::new(u64::MAX)
}
