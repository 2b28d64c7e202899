//! Tests that the data and the interfaces of released versions keep working.
//!
//! The folder `releases` has what the programs of each [`Release`] wrote, and `names` has the names that other programs
//! depend on. `scripts/record-release` adds a release. [`data`] records and finishes work in flight, and [`interface`]
//! records and compares the names.

pub mod data;
mod draws;
pub mod interface;
mod nodes;
mod release;
mod replicas;
mod script;
mod services;
mod shape;
mod work;

pub use draws::Draws;
pub use release::{Programs, Release};
pub use replicas::compare_replicas;
pub use shape::Shape;
