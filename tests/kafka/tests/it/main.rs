//! Tests with a real Kafka broker.

#![allow(clippy::unwrap_used, reason = "tests")]

mod encodings;
mod exactly_once;
mod outages;
mod records;
mod restores;
mod setup;
mod starts;
