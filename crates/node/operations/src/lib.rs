//! What operators change in the cluster, and what they read in detail.
//!
//! [`services`] receives the requests. Checks are functions of a `ClusterSnapshot`, so that they can be tested without a
//! cluster. [`commit`] writes changes to the metadata. [`backups`] and [`kubernetes`] operate the cluster without an operator.

pub mod backups;
mod cluster_snapshot;
pub mod commit;
mod compact;
mod config;
mod documents;
mod drain_obstacles;
mod error;
mod holdings;
pub mod kubernetes;
mod log_pages;
mod logs;
mod nodes;
mod partitions;
mod recover_metadata;
pub mod services;
mod snapshots;
