//! Tests of the official SDKs against real servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod mistakes;
mod subset;
