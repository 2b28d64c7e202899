//! Tests services written with every official SDK, in several settings of the cluster.
//!
//! The services in `services/CONTRACT.md` are implemented with the SDKs for TypeScript, Python, Rust, Java, Go and
//! Ruby. Each implementation runs in its own process, an [`Endpoint`]. The [`cases`] are written once and use the
//! ingress and the admin API. Start at [`run`], which runs all cases for one language in one [`Setting`].
//!
//! `cargo test --workspace` runs a subset (`tests/it/subset.rs`). `scripts/conformance` runs the whole matrix.

#![allow(clippy::too_many_lines, reason = "tests")]

pub mod cases;
mod endpoint;
mod report;
mod run;
mod setting;
mod world;

pub use endpoint::{Endpoint, Language, Variant};
pub use report::{Outcome, Report, Row};
pub use run::{Selection, run};
pub use setting::Setting;
pub use world::{Target, World};
