//! Starts clusters of real processes for tests.
//!
//! Start at [`Cluster`]: `abide-server` processes on free ports, with their data in a temporary folder. Tests kill,
//! pause and restart the nodes, and send requests with [`Api`]. [`Services`] are endpoints in other processes, written
//! with the official SDKs. [`scripted`] is an endpoint that sends exactly the bytes of a test. [`Clients`] put a
//! checked load on a cluster, and [`observe`] waits for its states.
//!
//! Build the workspace before you run these tests: `cargo test` does not build the binaries of other packages.
//! `ABIDE_TEST_SERVER` and `ABIDE_TEST_CTL` select other builds. A failed test prints the logs of its nodes.

mod api;
mod application;
mod binaries;
mod certificates;
mod cleanup;
mod clients;
mod clock;
mod cluster;
pub mod disk;
pub mod drill;
pub mod hostile;
pub mod large_values;
mod network;
pub mod observe;
pub mod official_cli;
mod old_copy;
mod ports;
mod process;
mod recovery;
pub mod requests;
pub mod scripted;
mod services;
mod timers;
mod tool;
pub mod under_load;
pub mod usage;
pub mod versions;

pub use api::{Answer, Api, success};
pub use application::Application;
pub use binaries::{beside_the_test, installed_program, require_installed, server};
pub use certificates::Certificates;
pub use clients::{Clients, Load, Profile};
pub use clock::Clock;
pub use cluster::{Cluster, Leader, Options};
pub use network::Network;
pub use old_copy::OldCopy;
pub use ports::{free_port, free_ports};
pub use process::Process;
pub use services::{Language, Services, node, node_in, serve};
pub use timers::Timers;
pub use tool::{CommandLine, ToolOutput};
