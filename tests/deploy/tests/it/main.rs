//! Tests of the documentation and of the files for deployments.

#![allow(clippy::unwrap_used, reason = "tests")]

mod docs;
mod image;
mod nginx;
mod release;
