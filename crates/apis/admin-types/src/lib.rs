//! The responses of the admin API that the server writes and `abide` reads, one module per resource.
//!
//! Names and order of the fields are part of the interface, and their comments are the descriptions in the OpenAPI document.
//! `abide` also talks to servers of other versions: give a new field a default, and declare an enumeration with `names!`.

#![allow(missing_docs, reason = "the comments are published as they are")]

pub mod deployments;
pub mod error;
pub mod figures;
pub mod incidents;
pub mod invocations;
mod names;
pub mod replays;
pub mod schedules;
pub mod services;
pub mod state;
mod time;
pub mod traffic;
pub mod waiting;

pub use time::Time;
