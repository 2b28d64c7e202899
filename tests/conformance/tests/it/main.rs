//! Tests of the official SDKs against real servers.

#![allow(clippy::unwrap_used, reason = "tests")]

mod deploys;
mod editing;
mod listings;
mod mistakes;
mod subset;
