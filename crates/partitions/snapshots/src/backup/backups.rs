//! Creates, lists and deletes the backups at a destination.

use std::sync::Arc;

use abide_supervisor::may_block;
use abide_types::PartitionId;
use futures::{StreamExt as _, stream};
use serde_json::Value;

use super::check::Check;
use super::known::KnownBackups;
use super::layout::{self, BACKUPS, backup_id, manifest_path};
use super::listed::ListedBackup;
use super::markers::{self, DELETED_WITHIN, Marker, Operation, Owner};
use super::sweep::Sweep;
use crate::destination::{Destination, READS_MAX};
use crate::documents::{BackupManifest, ClusterId, SnapshotRef, decode, encode, time_of};
use crate::error::RepositoryError;
use crate::files::KnownFiles;
use crate::inventory::Depth;
use crate::partition_snapshots::{NewSnapshot, PartitionSnapshots};

/// The backups at a destination. Times are in milliseconds since 1970.
#[derive(Debug, Clone)]
pub struct Backups {
    destination: Destination,
}

impl Backups {
    /// Returns the backups at `destination`.
    pub fn at(destination: Destination) -> Self {
        Self { destination }
    }

    /// The snapshots of one partition of `cluster`.
    pub fn shelf(&self, cluster: &ClusterId, partition: PartitionId) -> PartitionSnapshots {
        layout::snapshots(&self.destination, cluster, partition)
    }

    /// Writes the marker that announces the backup `id`. Call it before storing anything for the backup. `schedule` is
    /// the cluster whose schedule creates the backup, or `None` if an operator does.
    ///
    /// # Errors
    /// A backup is being deleted, or the store failed.
    pub async fn begin(&self, id: &str, schedule: Option<&ClusterId>, now: u64) -> Result<Marker, RepositoryError> {
        Marker::write(&self.destination, Operation::Making, Owner { id: Some(id), schedule }, now).await
    }

    /// Removes the markers that the listed runs of a schedule have left. None of these runs may still be in progress.
    ///
    /// # Errors
    /// The store failed.
    pub async fn abandon(&self, known: &KnownBackups) -> Result<(), RepositoryError> {
        markers::remove_scheduled(&self.destination, known).await
    }

    /// Like [`Self::abandon`], for the markers of version 0.7.0 and earlier. They name only the cluster, so they can
    /// belong to a copy of it. `interrupted` is the ID of the last run, if that run did not end.
    ///
    /// # Errors
    /// The store failed.
    pub async fn abandon_unlisted(
        &self,
        cluster: &ClusterId,
        interrupted: Option<&str>,
    ) -> Result<(), RepositoryError> {
        markers::remove_unlisted(&self.destination, cluster, interrupted).await
    }

    /// The IDs of the backups and runs that have a marker.
    pub(super) async fn marked_ids(&self) -> Result<Vec<String>, RepositoryError> {
        markers::ids(&self.destination).await
    }

    /// Stores one partition of a backup. Returns its snapshot and the number of uploaded bytes.
    ///
    /// # Errors
    /// The store failed.
    pub async fn store(
        &self,
        cluster: &ClusterId,
        partition: PartitionId,
        new: NewSnapshot,
        known: &Arc<KnownFiles>,
    ) -> Result<(SnapshotRef, u64), RepositoryError> {
        let shelf = self.shelf(cluster, partition);
        shelf.store(new, None, known, |sha256| sha256.to_owned()).await
    }

    /// Writes the manifest, which completes the backup.
    ///
    /// # Errors
    /// The store failed or lacks a file of the backup, or the backup already exists.
    pub async fn finish(&self, manifest: &BackupManifest) -> Result<(), RepositoryError> {
        let path = manifest_path(&manifest.id)?;
        // Check that all files are here. With a `file://` URL, each leader may have written to a local directory of the
        // same name.
        let known = KnownFiles::default();
        self.check(&known).backup(manifest, Depth::Sizes).await?;
        let encoded = may_block(|| encode(manifest));
        if self.destination.replace(&path, encoded, None).await? {
            Ok(())
        } else {
            Err(RepositoryError::Malformed { path, reason: "the backup already exists".to_owned() })
        }
    }

    /// The IDs of all backups, sorted.
    ///
    /// # Errors
    /// The store cannot list its objects.
    pub async fn ids(&self) -> Result<Vec<String>, RepositoryError> {
        let objects = self.destination.list(BACKUPS).await?;
        Ok(objects.keys().filter_map(|path| backup_id(path)).map(str::to_owned).collect())
    }

    /// Lists all backups, oldest first. Their manifests have no `documents`, because each schema can have megabytes.
    ///
    /// # Errors
    /// The store cannot list its objects.
    pub async fn list(&self) -> Result<Vec<ListedBackup>, RepositoryError> {
        let ids = self.ids().await?;
        let reads: Vec<_> = ids.iter().map(|id| self.read_without_documents(id)).collect();
        let found: Vec<_> = stream::iter(reads).buffered(READS_MAX).collect().await;
        // Leave out the backups that were deleted after the listing.
        let mut found: Vec<_> = found.into_iter().flatten().collect();
        found.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        Ok(found)
    }

    /// The number of backups that the schedule of a cluster may delete.
    ///
    /// # Errors
    /// The store cannot list its objects.
    pub async fn count_scheduled(&self, known: &KnownBackups) -> Result<usize, RepositoryError> {
        let all = self.list().await?;
        let manifests = all.iter().flat_map(|backup| &backup.manifest);
        let scheduled = manifests.filter(|manifest| known.belongs_to_schedule(manifest));
        let ids: Vec<_> = scheduled.map(|manifest| manifest.id.clone()).collect();
        Ok(ids.len() - known.shared(&ids, &all).len())
    }

    /// Returns a backup, or the latest one if `id` is `None`, even if it is damaged.
    ///
    /// # Errors
    /// The backup does not exist, or the store cannot list its objects.
    pub async fn get(&self, id: Option<&str>) -> Result<ListedBackup, RepositoryError> {
        let id = match id {
            None => self.list().await?.pop().ok_or_else(|| self.destination.missing("backup"))?.id,
            Some(id) => id.to_owned(),
        };
        let path = manifest_path(&id)?;
        self.read(&id).await.ok_or_else(|| self.destination.missing(&path))
    }

    pub(super) async fn read_without_documents(&self, id: &str) -> Option<ListedBackup> {
        let mut backup = self.read(id).await?;
        if let Ok(manifest) = &mut backup.manifest {
            manifest.documents.clear();
        }
        Some(backup)
    }

    async fn read(&self, id: &str) -> Option<ListedBackup> {
        let manifest = self.manifest(id).await.transpose()?;
        let created_at = match &manifest {
            Ok(manifest) => manifest.created_at,
            Err(_) => time_of(id),
        };
        Some(ListedBackup { id: id.to_owned(), created_at, manifest })
    }

    async fn manifest(&self, id: &str) -> Result<Option<BackupManifest>, RepositoryError> {
        let path = manifest_path(id)?;
        let Some(stored) = self.destination.document(&path).await? else {
            return Ok(None);
        };
        let mut manifest: BackupManifest = may_block(|| decode(&path, &stored.bytes))?;
        if manifest.former_fingerprints.is_empty() {
            manifest.former_fingerprints = former_fingerprints(&manifest).unwrap_or_default();
        }
        let partitions = manifest.snapshots.iter().map(|found| found.partition);
        let problem = if manifest.id != id {
            "it belongs to another backup"
        } else if manifest.partitions == 0 || !partitions.eq(0..manifest.partitions) {
            "it must have one snapshot per partition"
        } else {
            return Ok(Some(manifest));
        };
        Err(RepositoryError::Damaged { path, problem: problem.to_owned() })
    }

    /// Returns a [`Check`] for backups that already exist. It caches listings, so it can miss the files of later
    /// backups.
    pub fn check<'a>(&'a self, known: &'a KnownFiles) -> Check<'a> {
        Check::new(&self.destination, known)
    }

    /// Deletes a backup, also a damaged one, and all objects that no other backup needs. Returns the number of deleted
    /// objects.
    ///
    /// # Errors
    /// The backup does not exist or another one is being created; nothing was deleted then. If the store failed, the
    /// next deletion removes what is left over.
    pub async fn delete(&self, id: &str, now: u64) -> Result<usize, RepositoryError> {
        let path = manifest_path(id)?;
        match self.delete_selected(Owner::default(), now, |_| vec![id.to_owned()]).await? {
            0 => Err(self.destination.missing(&path)),
            count => Ok(count),
        }
    }

    /// Passes all backups to `select`, and deletes those whose IDs it returns. Returns the number of deleted objects.
    pub(super) async fn delete_selected(
        &self,
        owner: Owner<'_>,
        now: u64,
        select: impl FnOnce(&[ListedBackup]) -> Vec<String>,
    ) -> Result<usize, RepositoryError> {
        let marker = Marker::write(&self.destination, Operation::Deleting, owner, now).await?;
        let deletion = async {
            let all = self.list().await?;
            let ids = select(&all);
            let mut sweep = Sweep::new(&self.destination);
            let mut manifests = Vec::new();
            for backup in &all {
                if ids.contains(&backup.id) {
                    manifests.push(manifest_path(&backup.id)?);
                    sweep.release(backup.manifest.as_ref().ok());
                } else {
                    sweep.keep(backup.manifest.as_ref().ok());
                }
            }
            let count = manifests.len();
            // Delete the manifests first, so that no listed backup lacks a file.
            self.destination.delete(manifests).await?;
            Ok(count + sweep.run().await?)
        };
        let deleted = abide_clock::timeout(DELETED_WITHIN, deletion).await;
        marker.remove().await;
        deleted.unwrap_or(Err(RepositoryError::TimedOut(DELETED_WITHIN)))
    }
}

/// Reads the former fingerprints from the settings of the cluster, where all versions have them.
fn former_fingerprints(manifest: &BackupManifest) -> Option<Vec<String>> {
    let settings = manifest.documents.iter().find(|document| document.key == "cluster")?;
    let mut settings: Value = serde_json::from_str(&settings.value).ok()?;
    serde_json::from_value(settings.get_mut("former_fingerprints")?.take()).ok()
}
