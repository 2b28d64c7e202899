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

/// Makes each store a former one without proof, because its directory has gone back in time. Call this before the replicas
/// start. A leader then proves or rejects the store, and a recovery offers it if the partition has no better copy.
///
/// # Errors
/// A note cannot be written.
pub fn doubt_stores(stores: &PartitionStores, partitions: u16) -> io::Result<()> {
    let mut stored = (0..partitions).map(PartitionId).filter(|partition| stores.contains(*partition));
    stored.try_for_each(|partition| Doubt::about(stores, partition).note())
}

/// The note for one store, which may not exist.
pub(crate) struct Doubt {
    path: PathBuf,
}

impl Doubt {
    pub(crate) fn about(stores: &PartitionStores, partition: PartitionId) -> Self {
        let applied = stores.spilled(partition).unwrap_or_default();
        Self { path: stores.dir().join(format!("unproven-{partition}-{applied}")) }
    }

    /// Also `true` if the disk cannot tell.
    pub(crate) fn is_noted(&self) -> bool {
        self.path.try_exists().unwrap_or(true)
    }

    pub(super) fn note(&self) -> io::Result<()> {
        File::create(&self.path)?;
        abide_durable::sync_name(&self.path)
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        if !self.is_noted() {
            return Ok(());
        }
        fs::remove_file(&self.path)?;
        abide_durable::sync_name(&self.path)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod syncs {
    use abide_disk_trace::trace;

    use super::*;

    #[test]
    fn the_note_and_its_deletion_are_synced() {
        let calls = trace(|root| {
            let doubt = Doubt { path: root.join("unproven") };
            doubt.note().unwrap();
            doubt.clear().unwrap();
        });
        assert_eq!(calls.all(), ["sync .", "unlink unproven", "sync ."]);
    }
}
