//! Tests of the partition store through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod background;
mod blobs;
mod compactions;
mod crash;
mod damage;
mod export;
mod filters;
mod full_disk;
mod lifetime;
mod load;
mod model;
mod store;
mod syncs;
