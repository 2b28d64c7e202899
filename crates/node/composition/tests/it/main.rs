//! Tests of the node through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod alone;
mod data_directory;
mod directory;
mod exclusions;
mod floor;
mod log_server;
mod supervision;
