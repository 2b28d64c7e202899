//! Tests of the service protocol through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod documentation;
mod replay;
mod worked_exchanges;
