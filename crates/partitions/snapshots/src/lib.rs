//! Stores snapshots of partitions and backups of clusters in an object store.
//!
//! A [`Destination`] is a local directory, or a bucket of S3, Google Cloud Storage or Azure. It
//! contains a [`PartitionSnapshots`] per partition, with content-addressed files that snapshots
//! share, one metadata document per snapshot, and a pointer to the latest snapshots, from which
//! replicas start ([`PartitionSnapshots::publish`]). A [`BackupManifest`] refers to one snapshot of
//! every partition, all taken at the same time.
//!
//! **Invariant:** a pointer or manifest is written after everything that it refers to, and nothing
//! that it refers to is deleted. Every downloaded file is verified by its length and SHA-256.
//!
//! How a partition is exported, and when, is up to the caller.

mod backup;
mod blocking;
mod destination;
mod directory;
mod documents;
mod error;
mod files;
mod inventory;
mod partition_snapshots;
mod provenance;
mod s3;
mod settings;
mod uploader;

pub use backup::{
    Author, Backups, Census, Check, Fork, ForkCause, History, KnownBackups, ListedBackup, MADE_WITHIN, Marker,
    OwnBackups, Retention, Rivals,
};
pub use destination::Destination;
pub use documents::{
    Ancestry, BackedUpDocument, BackedUpPartition, BackupManifest, ClusterId, Pointer, RestoredFrom, SnapshotFile,
    SnapshotMetadata, SnapshotRef, new_id,
};
pub use error::RepositoryError;
pub use files::KnownFiles;
pub use inventory::Depth;
pub use partition_snapshots::{LocalFile, NewSnapshot, PartitionSnapshots, Saved};
pub use provenance::{OwnSnapshots, Provenance, RecordSnapshots};
pub use settings::{RetryPolicy, StoreSettings};
