//! What operators change in the cluster, and what they read in detail.
//!
//! [`crate::services`] receives the requests. Checks are functions of a [`cluster_snapshot::ClusterSnapshot`], so
//! that they can be tested without a cluster. [`commit`] writes changes to the metadata.

pub(crate) mod cluster_snapshot;
pub(crate) mod commit;
pub(crate) mod compact;
pub(crate) mod config;
pub(crate) mod documents;
mod drain_obstacles;
pub(crate) mod error;
pub(crate) mod holdings;
pub(crate) mod log_pages;
pub(crate) mod logs;
pub(crate) mod nodes;
pub(crate) mod partitions;
pub(crate) mod recover_metadata;
pub(crate) mod snapshots;
