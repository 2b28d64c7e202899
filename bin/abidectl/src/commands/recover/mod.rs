//! `abidectl recover`: recovers a cluster after the loss of more disks than its replication covers.
//!
//! [`cluster`] does all that is needed. `--yes` has no effect on it: the user must type what to give up. [`purge`]
//! deletes what a recovery has set aside.

pub(super) mod cluster;
mod confirmation;
mod metadata;
mod objects;
mod partitions;
mod plan;
pub(super) mod purge;
mod sentences;
mod verdict;
