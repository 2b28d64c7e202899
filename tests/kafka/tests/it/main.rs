//! Tests with a real Kafka broker.

#![allow(clippy::unwrap_used, reason = "tests")]

mod exactly_once;
mod records;
