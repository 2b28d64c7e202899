//! Remembers across restarts that a former store has no proof. Otherwise a node that has become a voter meanwhile would
//! take the store for its own.
//!
//! The note is an empty file beside the database. Its name has the position of the store, so it no longer applies when
//! an older version has continued with that store.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use abide_partition_store::PartitionStores;
use abide_types::PartitionId;

/// The note for one store, which may not exist.
pub(crate) struct Doubt<'a> {
    stores: &'a PartitionStores,
    path: PathBuf,
}

impl<'a> Doubt<'a> {
    pub(crate) fn about(stores: &'a PartitionStores, partition: PartitionId) -> Self {
        let applied = stores.spilled(partition).unwrap_or_default();
        Self { stores, path: stores.dir().join(format!("unproven-{partition}-{applied}")) }
    }

    pub(crate) fn is_noted(&self) -> bool {
        self.path.exists()
    }

    pub(super) fn note(&self) -> io::Result<()> {
        File::create(&self.path)?;
        self.sync()
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        if !self.is_noted() {
            return Ok(());
        }
        fs::remove_file(&self.path)?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        File::open(self.stores.dir())?.sync_all()
    }
}
