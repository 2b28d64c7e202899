//! Recovers a cluster that has lost more disks than its replication covers.
//!
//! The [`metadata`] comes first, because all other steps change it. For the partitions, [`survey`] collects `facts`
//! from the nodes and the repository, `plan` is a pure function of those, and [`execute`] commits its result. The
//! crate `abide-recovery` has the operator's side, which calls these steps in their order.

pub(crate) mod backups;
mod copies;
pub(crate) mod entry;
pub(crate) mod execute;
mod facts;
pub(crate) mod metadata;
pub(crate) mod moves;
pub(crate) mod overview;
mod plan;
mod processes;
mod remains;
pub(crate) mod snapshots;
mod successors;
pub(crate) mod survey;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
