//! Stores and fetches the snapshots of partitions.
//!
//! A leader exports its store and uploads the files beside its loop (`leader::maintenance` decides when). A replica
//! with an unusable store starts from the latest snapshot (`replica::restore`). The leader takes the snapshots,
//! although a follower has less to do, because it trims the log after them and its epoch orders them.

mod error;
mod export;
mod options;
mod repository;
mod scans;

pub(crate) use error::SnapshotError;
pub(crate) use export::SnapshotAuthor;
pub use options::{ArchiveOptions, Origin};
pub use repository::SnapshotRepository;
pub(crate) use repository::{cluster_id, read_pointer};
