//! Tests of tokens through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod issuer;
mod signing;
