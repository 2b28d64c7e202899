//! Stores and fetches the snapshots of partitions.
//!
//! A leader exports its store and uploads the files in the background (`leader::maintenance` decides when). A replica
//! with an unusable store starts from the latest snapshot (`replica::restore`).
//!
//! Leaders take the snapshots, although followers have less to do. The leader trims the log based on them, and its
//! epoch puts successive snapshots in order.

mod error;
mod export;
mod options;
mod records;
mod repository;
mod scans;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
pub(crate) mod tests;

pub(crate) use error::SnapshotError;
pub(crate) use export::SnapshotAuthor;
pub use options::{RestoreSource, SnapshotOptions};
pub(crate) use records::SnapshotRecords;
pub use records::own_snapshots;
pub(crate) use repository::{Retained, cluster_id, read_retained};
pub use repository::{SnapshotRepository, addresses};
