//! Errors of opening a store, and the classification of RocksDB errors.

use std::io;
use std::path::PathBuf;

use abide_state_machine::StoreError;
use abide_types::PartitionId;

/// Why a store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The system has no thread left.
    #[error("cannot start a thread for the partition stores; raise the limit on processes")]
    Thread(#[source] io::Error),
    /// The directory cannot be created or deleted.
    #[error("cannot access the directory {dir} of the partition stores")]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The files that all partitions share are damaged. Move the directory away and open the stores again: they are
    /// then rebuilt from the log or from other replicas.
    #[error("the partition stores in {dir} are damaged")]
    Corrupt {
        /// The directory.
        dir: PathBuf,
        /// The error of RocksDB, which names the file.
        source: rocksdb::Error,
    },
    /// The files are damaged in a way that RocksDB does not detect when it opens them. For example, an earlier process
    /// has marked them with [`crate::PartitionStores::condemn`].
    #[error("the partition stores in {dir} are damaged: {reason}")]
    Condemned {
        /// The directory.
        dir: PathBuf,
        /// What is wrong with them.
        reason: String,
    },
    /// RocksDB cannot open the directory for another reason.
    #[error("cannot open the partition stores in {dir}")]
    Failed {
        /// The directory.
        dir: PathBuf,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
    /// The rows have a format that this version does not support.
    #[error("partition {partition} in {dir} has the unsupported format {format}, this version supports {known}")]
    Format {
        /// The directory.
        dir: PathBuf,
        /// The partition.
        partition: PartitionId,
        /// The format of the rows.
        format: u8,
        /// The supported format.
        known: u8,
    },
    /// The partition is already open. There can be only one writer.
    #[error("partition {partition} is already open")]
    InUse {
        /// The partition.
        partition: PartitionId,
    },
}

impl OpenError {
    /// Whether the files are damaged. A retry cannot succeed then, but starting with an empty store
    /// does.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Condemned { .. })
    }
}

/// Whether an error of an open store means that its files are damaged. A retry cannot succeed then, but a rebuild from
/// another copy can.
///
/// Rows that contradict each other do not count: they have passed their checksums, so all replicas have them.
pub fn is_corruption(error: &StoreError) -> bool {
    source(error).is_some_and(is_damage)
}

/// The source of an error if the files of a new copy of the rows are damaged.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DamagedCopy(pub(crate) String);

/// Whether a load or an installation has failed because the disk has damaged the new rows. Call
/// [`crate::PartitionStore::abort_load`] next. The store can then take another copy.
pub fn is_damaged_copy(error: &StoreError) -> bool {
    error.source.as_ref().is_some_and(|source| source.is::<DamagedCopy>())
}

/// Whether the partition can continue only after the node has closed and reopened all its stores.
///
/// If the disk is full while RocksDB creates a column family, the family can exist although RocksDB
/// reports a failure. It has no handle then, and only opening the database creates one.
pub fn needs_reopening(error: &StoreError) -> bool {
    source(error).is_some_and(|error| {
        error.kind() == rocksdb::ErrorKind::InvalidArgument && error.as_ref().contains("Column family already exists")
    })
}

fn source(error: &StoreError) -> Option<&rocksdb::Error> {
    error.source.as_ref()?.downcast_ref()
}

/// Whether the disk is full.
pub(crate) fn is_no_space(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError && error.as_ref().contains("No space left on device")
}

/// Whether the process or the machine has no file descriptors left.
pub(crate) fn is_out_of_files(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::IOError && error.as_ref().contains("Too many open files")
}

/// Whether a read has failed because of damage or an unreadable sector.
pub(crate) fn is_unreadable(error: &rocksdb::Error) -> bool {
    is_damage(error) || error.as_ref().contains("Input/output error")
}

/// Whether files are damaged or missing.
pub(crate) fn is_damage(error: &rocksdb::Error) -> bool {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => true,
        // RocksDB has no separate error kind for missing files.
        rocksdb::ErrorKind::IOError => error.as_ref().contains("No such file or directory"),
        _ => false,
    }
}
