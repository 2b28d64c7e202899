//! Checks whether backups can be restored.

use std::collections::BTreeMap;

use abide_types::PartitionId;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

use super::layout;
use crate::destination::{Destination, READS_MAX};
use crate::documents::{BackedUpPartition, BackupManifest, ClusterId};
use crate::error::RepositoryError;
use crate::files::KnownFiles;
use crate::inventory::{Depth, Inventory};

/// Checks backups one after another. It lists each folder once, and reads shared files once.
pub struct Check<'a> {
    destination: &'a Destination,
    known: &'a KnownFiles,
    /// The listings of stored files, by cluster fingerprint and partition.
    inventories: Mutex<BTreeMap<(String, u16), Inventory>>,
}

impl<'a> Check<'a> {
    pub(super) fn new(destination: &'a Destination, known: &'a KnownFiles) -> Self {
        Self { destination, known, inventories: Mutex::default() }
    }

    /// Checks a whole backup.
    ///
    /// # Errors
    /// The first object that is missing, damaged or unreadable.
    pub async fn backup(&self, manifest: &BackupManifest, depth: Depth) -> Result<(), RepositoryError> {
        self.partitions(manifest, depth).try_collect::<Vec<_>>().await.map(drop)
    }

    /// Checks the partitions of a backup, and yields each when it is done.
    pub fn partitions<'b>(
        &'b self,
        manifest: &'b BackupManifest,
        depth: Depth,
    ) -> BoxStream<'b, Result<PartitionId, RepositoryError>> {
        let check = |found| self.partition(&manifest.cluster, found, depth);
        let checks: Vec<_> = manifest.snapshots.iter().map(check).collect();
        stream::iter(checks).buffered(READS_MAX).boxed()
    }

    async fn partition(
        &self,
        cluster: &ClusterId,
        found: &BackedUpPartition,
        depth: Depth,
    ) -> Result<PartitionId, RepositoryError> {
        let partition = PartitionId(found.partition);
        let snapshots = layout::snapshots(self.destination, cluster, partition);
        let files = snapshots.metadata(&found.snapshot).await?.files;
        let key = (cluster.fingerprint.clone(), found.partition);
        let listed = self.inventories.lock().remove(&key);
        let mut inventory = match listed {
            Some(inventory) => inventory,
            None => snapshots.inventory().await?,
        };
        let checked = inventory.check_all(&files, depth, self.known).await;
        self.inventories.lock().insert(key, inventory);
        checked.map(|()| partition)
    }
}
