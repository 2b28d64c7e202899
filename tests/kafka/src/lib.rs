//! Tests the Kafka ingress with Apache Kafka.
//!
//! A [`Broker`] runs in its own process, which tests can kill and restart. An [`Endpoint`] has the services that
//! receive the records, and a [`Producer`] writes them. An [`IdentityProvider`] issues tokens. The tests are in
//! `tests/`.

#![allow(clippy::unwrap_used, reason = "only tests use this crate")]

mod broker;
mod endpoint;
mod identity;
mod producer;
mod protocol;
mod raw;

pub use broker::{Broker, PASSWORD, USER};
pub use endpoint::{Endpoint, Received};
pub use identity::IdentityProvider;
pub use producer::{Producer, Record};
pub use protocol::with_short_sessions;
pub use raw::write_raw;
