//! Tests of the fabric through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod departed;
mod fabric;
mod link_failures;
