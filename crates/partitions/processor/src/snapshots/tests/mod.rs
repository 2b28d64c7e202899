//! What a node records about its snapshots, and what it checks before it stores or trusts one.

mod cluster;
mod records;
mod repository;
mod scans;

pub(crate) use self::cluster::{Cluster, recovered_chain};
