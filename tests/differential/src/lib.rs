//! Runs random programs on Abide, on another server and on a model, and compares the outcomes.
//!
//! [`generate`] creates a [`program`] from a seed, [`interpreter`] is the SDK endpoint that executes it, [`world`] runs
//! it on a server and collects the outcome, and [`model`] computes the expected outcome. `scripts/differential`
//! compares two servers, reduces failing programs with [`minimise`] and stores them. `scripts/kill-drill` runs programs
//! while nodes, links, clocks and disks fail. `tests/it/moving.rs` moves a service from one server to the other.

#![allow(clippy::too_many_lines, reason = "tests")]

pub mod drill;
pub mod generate;
pub mod interpreter;
pub mod journal;
pub mod ledger;
pub mod minimise;
pub mod model;
pub mod peer;
pub mod program;
pub mod world;
