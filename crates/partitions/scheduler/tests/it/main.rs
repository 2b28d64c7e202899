//! The rules of `docs/reference/scheduling.md`, with a leader whose log, disk and services answer at once.

#![allow(clippy::unwrap_used, reason = "tests")]

mod keeper;
mod leader;
mod properties;
mod refusals;
mod retries;
mod rules;
mod runners;
