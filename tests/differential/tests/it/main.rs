//! Tests with random programs and random input.

#![allow(clippy::unwrap_used, reason = "tests")]

mod billing;
mod copying;
mod drill;
mod garbage;
mod kept;
mod moving;
mod operations;
mod pair;
mod scopes;
