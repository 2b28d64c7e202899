//! Tests of the log through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod chain;
mod chain_copies;
mod cluster;
mod messages;
mod metadata;
mod model;
mod reader;
mod replica;
mod servers;
mod takeovers;
mod writer;
