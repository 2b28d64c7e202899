//! The problems of a cluster and what an operator can do about them, as a function of the cluster's status.
//!
//! `abidectl status`, `GET /api/v1/cluster/stats` and `abide_cluster_problems` all use [`find::problems`], so that they
//! never disagree. Each problem is reported once and lists everything that it affects.

mod admission;
mod backups;
mod consumer_groups;
mod credentials;
mod disks;
mod documents;
mod expiry;
pub(crate) mod find;
pub(crate) mod incident_handler;
mod links;
mod locations;
mod log_copies;
mod metadata;
mod moves;
mod nodes;
mod outages;
pub(crate) mod partitions;
mod replicas;
pub(crate) mod report;
pub(crate) mod schedules;
mod snapshots;
mod spread;
mod surroundings;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
