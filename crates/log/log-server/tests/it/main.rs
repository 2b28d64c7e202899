//! Tests of the log server through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod repair;
mod sealed;
mod server;
mod space;
mod three;
