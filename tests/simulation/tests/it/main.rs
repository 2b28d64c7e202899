//! Runs the scenarios with fixed seeds.

#![allow(clippy::unwrap_used, reason = "tests")]

mod backups;
mod commits;
mod control_plane;
mod copies;
mod deploys;
mod log;
mod outages;
mod partitions;
mod promises;
mod recoveries;
mod runners;
mod scale;
mod seeds;
mod upgrades;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
