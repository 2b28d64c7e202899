//! Tests with a real Kafka broker.

#![allow(clippy::unwrap_used, reason = "tests")]

#[cfg(target_os = "linux")]
mod capacity;
mod code_versions;
mod encodings;
mod exactly_once;
mod outages;
mod records;
mod restores;
mod setup;
mod starts;
