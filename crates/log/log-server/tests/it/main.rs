//! Tests of the log server through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod sealed;
mod server;
mod space;
mod three;
