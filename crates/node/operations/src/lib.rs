//! What operators change in the cluster, and what they read in detail.
//!
//! [`services`] receives the requests. Checks are functions of a `ClusterSnapshot`, so that they can be tested without
//! a cluster. A command applies its change to a copy of the snapshot, `effects` judges what the cluster then survives,
//! and [`commit`] writes the change to the metadata in one transaction. [`backups`] and [`kubernetes`] operate the
//! cluster without an operator.

pub mod backups;
mod cluster_snapshot;
pub mod commit;
mod compact;
mod config;
mod documents;
mod drain_obstacles;
mod effects;
mod error;
mod holdings;
pub mod kubernetes;
mod log_pages;
mod logs;
mod nodes;
mod partitions;
mod recovery;
mod salvage;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod samples;
pub mod services;
mod snapshots;
mod upgrade;
mod wording;
