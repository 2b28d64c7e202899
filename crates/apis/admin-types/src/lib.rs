//! The responses of the admin API that the server writes and `abide` reads, one module per resource.
//!
//! Names and order of the fields are part of the interface, and their comments are the descriptions in the OpenAPI
//! document.
//!
//! `abide` also talks to servers of the last release. A field that they lack has a default. An enumeration is declared
//! with `names!`, which accepts later variants.

#![allow(missing_docs, reason = "the comments are published as they are")]

pub mod batches;
pub mod deployments;
pub mod error;
pub mod figures;
pub mod imports;
pub mod incidents;
pub mod invocations;
mod names;
pub mod plans;
pub mod pruning;
pub mod replays;
pub mod runners;
pub mod schedules;
pub mod services;
pub mod state;
pub mod streams;
mod time;
pub mod traffic;
pub mod waiting;

pub use time::Time;
