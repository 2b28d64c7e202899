//! Tests with a real Kafka broker.

#![allow(clippy::unwrap_used, reason = "tests")]

#[cfg(target_os = "linux")]
mod capacity;
mod code_versions;
mod disaster;
mod encodings;
mod exactly_once;
mod losses;
mod outages;
mod records;
mod renewals;
mod restores;
mod setup;
mod starts;
