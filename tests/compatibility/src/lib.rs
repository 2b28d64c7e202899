//! Tests that the data and the interfaces of released versions keep working.
//!
//! The folder `releases` has what the programs of each [`Release`] wrote and answered. `scripts/record-release` adds a
//! release. [`data`] records and finishes work in flight, and [`interface`] records and compares the names that other
//! programs depend on.

pub mod data;
pub mod interface;
mod nodes;
mod release;
mod script;
mod services;
mod work;

pub use release::{Programs, Release};
