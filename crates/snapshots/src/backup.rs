//! Backups of whole clusters.
//!
//! ```text
//! <root>/backups/<id>/manifest.json
//! <root>/backup-data/<cluster>/<partition>/...
//! <root>/backup-marks/making-<id>.json
//! <root>/backup-marks/deleting-<id>.json
//! ```
//!
//! The manifest is written last; without it the backup does not exist. `backup-data` has the
//! snapshots of partitions and the files that backups share.
//!
//! A new backup does not upload files that already exist, so no files may be deleted meanwhile.
//! Both operations therefore first write a marker and then check for markers of the other
//! operation, so that at least one of two concurrent operations sees the other and aborts. A marker
//! that was left by a crash expires after twice the time limit of its operation.

use std::sync::Arc;
use std::time::Duration;

use abide_types::PartitionId;

use crate::destination::Destination;
use crate::documents::{BackupManifest, ClusterId, FORMAT, Marker, SnapshotRef, decode, encode};
use crate::error::RepositoryError;
use crate::files::KnownFiles;
use crate::partition_snapshots::{NewSnapshot, PartitionSnapshots};

const BACKUPS: &str = "backups";
const DATA: &str = "backup-data";
const MANIFEST: &str = "manifest.json";
const MARKS: &str = "backup-marks";

/// The time limit for creating a backup, including all retries.
pub const MADE_WITHIN: Duration = Duration::from_secs(12 * 60 * 60);
/// The time limit for deleting a backup. The next deletion also deletes what is left over.
pub const DELETED_WITHIN: Duration = Duration::from_secs(60 * 60);

/// An operation that excludes the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Making,
    Deleting,
}

impl Operation {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Making => "making-",
            Self::Deleting => "deleting-",
        }
    }

    const fn expires_after(self) -> Duration {
        let within = match self {
            Self::Making => MADE_WITHIN,
            Self::Deleting => DELETED_WITHIN,
        };
        within.saturating_mul(2)
    }
}

/// The backups at a destination.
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
        let root = format!("{DATA}/{}", cluster.fingerprint);
        PartitionSnapshots::below(&self.destination, cluster.clone(), partition, &root)
    }

    /// Marks the start of a backup, which is required before storing anything for it. Call
    /// [`Self::end`] afterwards. `now` is in milliseconds since 1970.
    ///
    /// # Errors
    /// A backup is being deleted, or the store failed.
    pub async fn begin(&self, id: &str, now: u64) -> Result<(), RepositoryError> {
        self.write_marker(Operation::Making, id, now, Operation::Deleting)
            .await
    }

    /// Removes the marker of [`Self::begin`].
    ///
    /// # Errors
    /// The store failed. The marker then stays until it expires.
    pub async fn end(&self, id: &str) -> Result<(), RepositoryError> {
        self.remove_marker(Operation::Making, id).await
    }

    async fn write_marker(
        &self,
        operation: Operation,
        id: &str,
        now: u64,
        other: Operation,
    ) -> Result<(), RepositoryError> {
        let own = marker_path(operation, checked(id)?);
        let marker = Marker {
            format: FORMAT,
            at: now,
        };
        self.destination.put(&own, encode(&marker)).await?;
        let busy = self.running_since(other, now).await;
        let outcome = match busy {
            Ok(None) => return Ok(()),
            Ok(Some(since)) => RepositoryError::Busy {
                what: match other {
                    Operation::Making => "making",
                    Operation::Deleting => "deleting",
                },
                seconds: now.saturating_sub(since) / 1000,
                url: self.destination.url().to_owned(),
            },
            Err(error) => error,
        };
        self.remove_marker(operation, id).await?;
        Err(outcome)
    }

    async fn remove_marker(&self, operation: Operation, id: &str) -> Result<(), RepositoryError> {
        let own = marker_path(operation, checked(id)?);
        self.destination.delete(vec![own]).await
    }

    /// The start of the oldest running operation of this kind, if there is one.
    async fn running_since(
        &self,
        operation: Operation,
        now: u64,
    ) -> Result<Option<u64>, RepositoryError> {
        let expires_after =
            u64::try_from(operation.expires_after().as_millis()).unwrap_or(u64::MAX);
        let mut oldest = None;
        for found in self.destination.list(MARKS).await? {
            let name = found.rsplit('/').next().unwrap_or_default();
            if !name.starts_with(operation.prefix()) {
                continue;
            }
            // The operation ended after the markers were listed.
            let Some(stored) = self.destination.document(&found).await? else {
                continue;
            };
            let marker: Marker = decode(&found, &stored.bytes)?;
            if now < marker.at.saturating_add(expires_after) {
                oldest = Some(oldest.unwrap_or(marker.at).min(marker.at));
            }
        }
        Ok(oldest)
    }

    /// Deletes a backup and all objects that no other backup of the cluster needs. Returns the
    /// number of deleted objects.
    ///
    /// # Errors
    /// A backup is being created or a document is invalid, and nothing was deleted. Or the store
    /// failed, and the next deletion deletes what is left over.
    pub async fn delete(&self, id: &str, now: u64) -> Result<usize, RepositoryError> {
        self.write_marker(Operation::Deleting, id, now, Operation::Making)
            .await?;
        let deleted = async {
            let going = self.get(Some(id)).await?;
            self.delete_marked(&going, self.list().await?, &[id]).await
        };
        let deleted = deleted.await;
        self.remove_marker(Operation::Deleting, id).await?;
        deleted
    }

    /// Deletes the oldest scheduled backups of a cluster until `keep` are left. `latest` always stays, even if a wrong clock
    /// makes it look old.
    ///
    /// # Errors
    /// As for [`Self::delete`].
    pub async fn prune(
        &self,
        latest: &BackupManifest,
        keep: usize,
        now: u64,
    ) -> Result<(), RepositoryError> {
        let id = &latest.id;
        self.write_marker(Operation::Deleting, id, now, Operation::Making)
            .await?;
        let deleted = async {
            let all = self.list().await?;
            let older = (all.iter().rev())
                .filter(|it| it.scheduled && it.cluster == latest.cluster && it.id != *id);
            let going: Vec<String> = older
                .skip(keep.saturating_sub(1))
                .map(|it| it.id.clone())
                .collect();
            match going.is_empty() {
                true => Ok(0),
                false => self.delete_marked(latest, all, &going).await,
            }
        };
        let deleted = deleted.await;
        self.remove_marker(Operation::Deleting, id).await?;
        deleted.map(drop)
    }

    /// Removes the markers of a backup and its pruning, which are known to have stopped.
    ///
    /// # Errors
    /// The store failed.
    pub async fn abandon(&self, id: &str) -> Result<(), RepositoryError> {
        self.remove_marker(Operation::Making, id).await?;
        self.remove_marker(Operation::Deleting, id).await
    }

    /// Deletes the backups `ids` among `all`. They are of the same cluster as `sibling`.
    async fn delete_marked(
        &self,
        sibling: &BackupManifest,
        all: Vec<BackupManifest>,
        ids: &[impl AsRef<str>],
    ) -> Result<usize, RepositoryError> {
        let ids: Vec<&str> = ids.iter().map(AsRef::as_ref).collect();
        let mut staying = all;
        staying.retain(|other| !ids.contains(&&*other.id) && other.cluster == sibling.cluster);
        let manifests = ids.iter().map(|id| checked(id).map(manifest_path));
        let manifests = manifests.collect::<Result<_, _>>()?;
        self.destination.delete(manifests).await?;
        let mut count = ids.len();
        for partition in 0..sibling.partitions {
            let kept: Vec<&SnapshotRef> = (staying.iter())
                .flat_map(|manifest| &manifest.snapshots)
                .filter(|found| found.partition == partition)
                .map(|found| &found.snapshot)
                .collect();
            let shelf = self.shelf(&sibling.cluster, PartitionId(partition));
            count += shelf.keep_only(&kept).await?;
        }
        Ok(count)
    }

    /// Stores one partition of a backup. Also returns the number of uploaded bytes.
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
        let present = shelf.present().await?;
        shelf.store(new, known, &present, "").await
    }

    /// Writes the manifest, which completes the backup.
    ///
    /// # Errors
    /// The store failed, or the backup already exists.
    pub async fn finish(&self, manifest: &BackupManifest) -> Result<(), RepositoryError> {
        let path = manifest_path(checked(&manifest.id)?);
        match self
            .destination
            .replace(&path, encode(manifest), None)
            .await?
        {
            true => Ok(()),
            false => Err(RepositoryError::Malformed {
                path: path.to_string(),
                reason: "the backup already exists".to_owned(),
            }),
        }
    }

    /// Lists all backups, oldest first.
    ///
    /// # Errors
    /// The store failed, or a manifest is invalid.
    pub async fn list(&self) -> Result<Vec<BackupManifest>, RepositoryError> {
        let mut manifests = Vec::new();
        for found in self.destination.list(BACKUPS).await? {
            if found.ends_with(MANIFEST)
                && let Some(stored) = self.destination.document(&found).await?
            {
                manifests.push(decode::<BackupManifest>(&found, &stored.bytes)?);
            }
        }
        manifests.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        Ok(manifests)
    }

    /// Returns a backup, or the latest one if `id` is `None`.
    ///
    /// # Errors
    /// The backup does not exist, or its manifest is invalid.
    pub async fn get(&self, id: Option<&str>) -> Result<BackupManifest, RepositoryError> {
        let missing = |path: &str| self.destination.missing(path);
        let manifest = match id {
            None => self.list().await?.pop().ok_or_else(|| missing("backup"))?,
            Some(id) => {
                let path = manifest_path(checked(id)?);
                let stored = self.destination.document(&path).await?;
                let stored = stored.ok_or_else(|| missing(&path))?;
                decode(&path, &stored.bytes)?
            }
        };
        let complete =
            (0..manifest.partitions).eq(manifest.snapshots.iter().map(|found| found.partition));
        if manifest.partitions == 0 || !complete {
            return Err(RepositoryError::Malformed {
                path: manifest.id,
                reason: "it must have one snapshot per partition".to_owned(),
            });
        }
        Ok(manifest)
    }
}

fn manifest_path(id: &str) -> String {
    format!("{BACKUPS}/{id}/{MANIFEST}")
}

fn marker_path(operation: Operation, id: &str) -> String {
    format!("{MARKS}/{}{id}.json", operation.prefix())
}

/// Validates the id of a backup, because it becomes part of a path.
fn checked(id: &str) -> Result<&str, RepositoryError> {
    let fits = !id.is_empty() && id.chars().all(|letter| letter.is_ascii_alphanumeric());
    match fits {
        true => Ok(id),
        false => Err(RepositoryError::Id { id: id.to_owned() }),
    }
}
