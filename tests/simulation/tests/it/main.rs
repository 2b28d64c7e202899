//! Runs the scenarios with fixed seeds.

#![allow(clippy::unwrap_used, reason = "tests")]

mod control_plane;
mod log;
mod partitions;
mod seeds;
