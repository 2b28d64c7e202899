//! Tests of the official SDKs against real servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod editing;
mod mistakes;
mod subset;
