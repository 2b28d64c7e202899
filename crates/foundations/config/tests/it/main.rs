//! Tests of the configuration through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod load;
mod memory;
mod reference;
mod sizing;
