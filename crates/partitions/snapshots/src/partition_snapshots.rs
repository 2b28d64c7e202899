//! The snapshots of one partition.
//!
//! ```text
//! <root>/<partition>/latest.json
//! <root>/<partition>/lsn_<20 digits>-snap_<id>/metadata.json
//! <root>/<partition>/files/<epoch>-<sha256>
//! <root>/<partition>/kept/lsn_<20 digits>-snap_<id>/
//! ```
//!
//! `latest.json` is the pointer to the retained snapshots. `metadata.json` lists the files of a
//! snapshot, which are shared with others.
//!
//! Concurrent leaders are safe: a snapshot reuses only files of the snapshots in the pointer, and
//! is published only if the pointer is unchanged. After publishing, a leader deletes files that no
//! retained snapshot uses and that were written under its own or earlier epochs. So the files that
//! a later leader has started to write are kept, and an earlier leader finds a changed pointer and
//! cannot publish.
//!
//! After it has read the pointer, a leader records its snapshot in the metadata, which rejects a deposed leader. If the
//! pointer has a higher epoch all the same, it is from another history, and the leader takes it over. That
//! is right for directories that were put back. A copy at other addresses leaves the pointer to its original.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_pacing::Bandwidth;
use abide_probe::flaw::{self, Flaw};
use abide_types::{Epoch, Lsn, PartitionId};

use crate::blocking;
use crate::destination::{Destination, Version};
use crate::documents::{
    ClusterId, FORMAT, Pointer, SnapshotFile, SnapshotMetadata, SnapshotRef, compare_checksum, decode, encode, new_id,
    sha256,
};
use crate::error::RepositoryError;
use crate::files::{self, KnownFiles};
use crate::inventory::{Depth, Inventory, note_damage, note_path};
use crate::provenance::{OwnSnapshots, Provenance, RecordSnapshots};

const POINTER: &str = "latest.json";
pub(crate) const METADATA: &str = "metadata.json";
pub(crate) const FILES: &str = "files";
const KEPT: &str = "kept";
/// The number of former addresses that a snapshot names.
const WRITERS_MAX: usize = 100;

/// The snapshots of one partition at a destination.
#[derive(Debug, Clone)]
pub struct PartitionSnapshots {
    destination: Destination,
    cluster: ClusterId,
    former_fingerprints: Vec<String>,
    recoveries: Vec<(Epoch, Lsn)>,
    addresses: Vec<String>,
    partition: PartitionId,
    root: String,
}

/// A local file for a snapshot.
#[derive(Debug, Clone)]
pub struct LocalFile {
    /// The name of the file in the snapshot.
    pub name: String,
    /// The path of the file on this node.
    pub path: PathBuf,
}

/// An exported snapshot that is to be stored.
#[derive(Debug, Clone)]
pub struct NewSnapshot {
    /// The last record that is included.
    pub lsn: Lsn,
    /// The epoch of the leader that created it.
    pub epoch: Epoch,
    /// The node that created it.
    pub node: u32,
    /// The number of partitions in the cluster.
    pub partitions: u16,
    /// When it was created, in milliseconds since 1970.
    pub created_at: u64,
    /// The files.
    pub files: Vec<LocalFile>,
}

/// The result of storing a snapshot.
#[derive(Debug, Clone)]
pub struct Saved {
    /// The reference for pointers and manifests.
    pub snapshot: SnapshotRef,
    /// The number of uploaded bytes.
    pub sent_bytes: u64,
    /// The LSN of the oldest retained snapshot.
    pub snapshot_lsn: Lsn,
    /// See [`PartitionSnapshots::bytes_set_aside`].
    pub bytes_set_aside: u64,
}

/// What only a published snapshot has.
pub(crate) struct Publication {
    /// The ID that the cluster has recorded.
    id: String,
    /// See [`SnapshotMetadata::writers`].
    writers: Vec<String>,
}

/// The pointer, with its version for a conditional write.
struct Read {
    pointer: Result<Option<Pointer>, RepositoryError>,
    version: Option<Version>,
}

impl PartitionSnapshots {
    /// The snapshots from which replicas of `cluster` start.
    pub fn new(destination: &Destination, cluster: ClusterId, partition: PartitionId) -> Self {
        Self::below(destination, cluster, partition, "")
    }

    /// Also accepts the documents that the cluster has written before a recovery gave it a new fingerprint.
    #[must_use]
    pub fn with_former_fingerprints(self, former_fingerprints: Vec<String>) -> Self {
        Self { former_fingerprints, ..self }
    }

    /// Names the recoveries of the partition's log, each with its epoch and the first record that it has not kept.
    #[must_use]
    pub fn with_recoveries(self, recoveries: Vec<(Epoch, Lsn)>) -> Self {
        Self { recoveries, ..self }
    }

    /// Names the addresses of the cluster's metadata servers, by which a copy of the cluster differs from its original.
    #[must_use]
    pub fn with_addresses(self, addresses: Vec<String>) -> Self {
        Self { addresses, ..self }
    }

    /// Like [`OwnSnapshots::judge`], and considers the recoveries of the metadata and of the log.
    pub fn judge(&self, own: &OwnSnapshots, snapshot: &SnapshotMetadata, epoch: Epoch) -> Provenance {
        if self.recoveries.iter().any(|(epoch, lost)| snapshot.epoch < epoch.0 && snapshot.lsn >= lost.0) {
            return Provenance::Discarded;
        }
        match own.judge(snapshot, epoch) {
            Provenance::Foreign if snapshot.cluster != self.cluster => Provenance::Forgotten,
            provenance => provenance,
        }
    }

    /// The size of the snapshots that were set aside after recoveries.
    ///
    /// # Errors
    /// The store failed.
    pub async fn bytes_set_aside(&self) -> Result<u64, RepositoryError> {
        if self.recoveries.is_empty() && self.former_fingerprints.is_empty() {
            return Ok(0);
        }
        let objects = self.destination.list(&self.path(&[KEPT])).await?;
        Ok(objects.values().map(|object| object.bytes).sum())
    }

    /// Deletes the snapshots that were set aside.
    ///
    /// # Errors
    /// The store failed.
    pub async fn delete_set_aside(&self) -> Result<(), RepositoryError> {
        let objects = self.destination.list(&self.path(&[KEPT])).await?;
        self.destination.delete(objects.into_keys().collect()).await
    }

    /// Copies what is left of a snapshot to a folder of its own, where no version loads or deletes it.
    async fn set_aside(&self, snapshot: &SnapshotRef, metadata: &SnapshotMetadata) -> Result<(), RepositoryError> {
        let folder = self.path(&[KEPT, &snapshot.folder]);
        let stored = self.destination.list(&self.path(&[FILES])).await?;
        for file in &metadata.files {
            let from = self.path(&[FILES, &file.key]);
            if stored.contains_key(&from) {
                self.destination.copy(&from, &format!("{folder}/{}", file.name)).await?;
            }
        }
        self.destination.put(&format!("{folder}/{METADATA}"), encode(metadata)).await?;
        tracing::warn!(partition = %self.partition, folder, "set a snapshot from before a recovery aside");
        Ok(())
    }

    pub(crate) fn below(destination: &Destination, cluster: ClusterId, partition: PartitionId, root: &str) -> Self {
        Self {
            destination: destination.clone(),
            cluster,
            former_fingerprints: Vec::new(),
            recoveries: Vec::new(),
            addresses: Vec::new(),
            partition,
            root: match root {
                "" => partition.to_string(),
                root => format!("{root}/{partition}"),
            },
        }
    }

    fn path(&self, parts: &[&str]) -> String {
        let mut all = vec![self.root.as_str()];
        all.extend(parts);
        all.join("/")
    }

    /// Returns the pointer, or `None` before the first snapshot.
    ///
    /// # Errors
    /// The store failed, the pointer is damaged, or the destination belongs to another cluster.
    pub async fn pointer(&self) -> Result<Option<Pointer>, RepositoryError> {
        self.read().await?.pointer
    }

    async fn read(&self) -> Result<Read, RepositoryError> {
        let path = self.path(&[POINTER]);
        let Some(stored) = self.destination.document(&path).await? else {
            return Ok(Read { pointer: Ok(None), version: None });
        };
        let pointer = decode::<Pointer>(&path, &stored.bytes);
        if let Ok(pointer) = &pointer {
            self.check_owner(&path, &pointer.cluster, pointer.partition)?;
        }
        Ok(Read { pointer: pointer.map(Some), version: Some(stored.version) })
    }

    fn check_owner(&self, path: &str, cluster: &ClusterId, partition: u16) -> Result<(), RepositoryError> {
        let is_former = self.former_fingerprints.contains(&cluster.fingerprint)
            && !flaw::is_planted(Flaw::FormerFingerprintIsForeign);
        if *cluster != self.cluster && !is_former {
            return Err(RepositoryError::OtherCluster {
                path: path.to_string(),
                found: cluster.to_string(),
                own: self.cluster.to_string(),
            });
        }
        if partition != self.partition.0 {
            return Err(RepositoryError::Malformed {
                path: path.to_string(),
                reason: format!("it belongs to partition {partition}, expected {}", self.partition),
            });
        }
        Ok(())
    }

    /// Stores a snapshot and publishes it as the latest. Retains `num_retained` snapshots. With
    /// `cleanup`, deletes files that none of them uses.
    ///
    /// # Errors
    /// The snapshot was not published. A failed cleanup is only logged.
    pub async fn publish(
        &self,
        new: NewSnapshot,
        known: &Arc<KnownFiles>,
        records: &dyn RecordSnapshots,
        num_retained: usize,
        cleanup: bool,
    ) -> Result<Saved, RepositoryError> {
        let path = self.path(&[POINTER]);
        let Read { pointer, version } = self.read().await?;
        let pointer = match pointer {
            Err(error @ RepositoryError::Damaged { .. }) => {
                tracing::warn!(partition = %self.partition, %error, "replacing a damaged list of snapshots");
                None
            }
            pointer => pointer?,
        };
        let id = new_id();
        let epoch = new.epoch;
        let retained = pointer.map_or_else(Vec::new, |pointer| pointer.retained);
        let own = records.record(self.partition, epoch, &id, &retained).await?;
        let retained = self.readable(retained).await?;
        let writers = self.next_writers(retained.last().map(|(_, latest)| latest), &own)?;
        let (mut kept, present) = self.valid_snapshots(retained, |snapshot| self.judge(&own, snapshot, epoch)).await?;
        let bytes_set_aside = self.bytes_set_aside().await?;
        let key_of = |sha256: &str| match present.get(sha256) {
            Some(key) => key.clone(),
            None => format!("{:020}-{sha256}", epoch.0),
        };
        let (snapshot, sent_bytes) = self.store(new, Some(Publication { id, writers }), known, key_of).await?;
        kept.push(snapshot.clone());
        let surplus = kept.len().saturating_sub(num_retained.max(1));
        kept.drain(..surplus);
        let pointer = Pointer {
            format: FORMAT,
            cluster: self.cluster.clone(),
            partition: self.partition.0,
            epoch: epoch.0,
            retained: kept,
        };
        if !self.destination.replace(&path, encode(&pointer), version).await? {
            return Err(RepositoryError::Superseded { path });
        }
        if cleanup && let Err(error) = self.clean_up(&pointer).await {
            tracing::warn!(partition = %self.partition, %error, "cannot delete all old snapshots; retrying after the next snapshot");
        }
        Ok(Saved {
            snapshot_lsn: Lsn(pointer.oldest().map_or(snapshot.lsn, |oldest| oldest.lsn)),
            snapshot,
            sent_bytes,
            bytes_set_aside,
        })
    }

    /// Returns those of the `retained` snapshots whose metadata is valid, with that metadata.
    async fn readable(
        &self,
        retained: Vec<SnapshotRef>,
    ) -> Result<Vec<(SnapshotRef, SnapshotMetadata)>, RepositoryError> {
        let mut readable = Vec::new();
        for snapshot in retained {
            match self.metadata(&snapshot).await {
                Ok(metadata) => readable.push((snapshot, metadata)),
                Err(error) if error.is_damage() => {
                    tracing::warn!(partition = %self.partition, %error, "ignoring an invalid snapshot");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(readable)
    }

    /// The writers of the snapshot after `latest`. Fails if that would replace a snapshot of the cluster's original.
    ///
    /// A cluster that has published here before is never refused. One at new addresses is refused if it does not know
    /// `latest`, or if its new fingerprint would lock the former cluster out.
    fn next_writers(
        &self,
        latest: Option<&SnapshotMetadata>,
        own: &OwnSnapshots,
    ) -> Result<Vec<String>, RepositoryError> {
        let mut writers = latest.map(|latest| latest.writers.clone()).unwrap_or_default();
        let is_unknown = latest.is_some_and(|latest| !own.ids.contains(&latest.id) || latest.cluster != self.cluster);
        let is_new = !self.addresses.is_empty() && !writers.iter().any(|address| self.addresses.contains(address));
        if let Some(address) = writers.last().filter(|_| is_unknown && is_new) {
            return Err(RepositoryError::OfOriginal { address: address.clone() });
        }
        writers.retain(|address| !self.addresses.contains(address));
        writers.drain(..writers.len().saturating_sub(WRITERS_MAX));
        writers.extend(self.addresses.iter().cloned());
        Ok(writers)
    }

    /// Returns those of the `retained` snapshots that are not foreign, and a map from the checksums of their files to
    /// the keys. Sets those aside that a recovery has left behind.
    async fn valid_snapshots(
        &self,
        retained: Vec<(SnapshotRef, SnapshotMetadata)>,
        judge: impl Fn(&SnapshotMetadata) -> Provenance,
    ) -> Result<(Vec<SnapshotRef>, BTreeMap<String, String>), RepositoryError> {
        let mut files = BTreeMap::new();
        let mut valid = Vec::new();
        for (snapshot, metadata) in retained {
            match judge(&metadata) {
                provenance if provenance.is_set_aside() => self.set_aside(&snapshot, &metadata).await?,
                Provenance::Foreign => {
                    tracing::warn!(partition = %self.partition, snapshot = snapshot.folder, "dropping a snapshot of another history");
                }
                _ => {
                    let stored = metadata.files.into_iter();
                    files.extend(stored.map(|file| (file.sha256, file.key)));
                    valid.push(snapshot);
                }
            }
        }
        Ok((valid, files))
    }

    /// Uploads the files of a snapshot that are missing or damaged at the destination, and then its metadata document.
    /// `key_of` returns the key for a file with a given checksum. Returns the snapshot and the number of uploaded
    /// bytes. The snapshot of a backup has no `publication`, because its manifest names it.
    pub(crate) async fn store(
        &self,
        new: NewSnapshot,
        publication: Option<Publication>,
        known: &Arc<KnownFiles>,
        key_of: impl Fn(&str) -> String,
    ) -> Result<(SnapshotRef, u64), RepositoryError> {
        let mut files = Vec::new();
        let mut bytes = 0;
        let mut sent = 0;
        let mut inventory = self.inventory().await?;
        for file in &new.files {
            let cache = Arc::clone(known);
            let path = file.path.clone();
            let hashed = blocking::run(move || cache.of(&path)).await;
            let (sha256, length) = hashed.map_err(|source| RepositoryError::of_file("read", &file.path, source))?;
            bytes += length;
            let stored = SnapshotFile { name: file.name.clone(), bytes: length, key: key_of(&sha256), sha256 };
            if let Err(error) = inventory.check(&stored, Depth::Changed, known).await {
                if !matches!(error, RepositoryError::Missing { .. }) {
                    tracing::warn!(partition = %self.partition, %error, "uploading a stored file again");
                }
                // The upload uses the same key, so it also repairs older snapshots that contain this file.
                let to = self.path(&[FILES, &stored.key]);
                self.destination.upload(&file.path, &to).await?;
                sent += length;
            }
            files.push(stored);
        }
        let recorded = publication.is_some();
        let Publication { id, writers } =
            publication.unwrap_or_else(|| Publication { id: new_id(), writers: Vec::new() });
        let folder = format!("lsn_{:020}-snap_{id}", new.lsn.0);
        let metadata = SnapshotMetadata {
            format: FORMAT,
            cluster: self.cluster.clone(),
            partition: self.partition.0,
            partitions: new.partitions,
            id: id.clone(),
            lsn: new.lsn.0,
            epoch: new.epoch.0,
            node: new.node,
            created_at: new.created_at,
            files,
            recorded,
            writers,
        };
        let document = encode(&metadata);
        let metadata_sha256 = sha256(&document);
        self.destination.put(&self.path(&[&folder, METADATA]), document).await?;
        let snapshot = SnapshotRef { id, lsn: new.lsn.0, folder, created_at: new.created_at, bytes, metadata_sha256 };
        Ok((snapshot, sent))
    }

    /// Returns the metadata of a snapshot.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub async fn metadata(&self, snapshot: &SnapshotRef) -> Result<SnapshotMetadata, RepositoryError> {
        let path = self.path(&[&snapshot.folder, METADATA]);
        let Some(stored) = self.destination.document(&path).await? else {
            return Err(self.destination.missing(&path));
        };
        compare_checksum(&path, &snapshot.metadata_sha256, &sha256(&stored.bytes))?;
        let metadata: SnapshotMetadata = decode(&path, &stored.bytes)?;
        self.check_owner(&path, &metadata.cluster, metadata.partition)?;
        let plain = |file: &SnapshotFile| {
            let is_plain = |name: &str| !name.is_empty() && !name.contains(['/', '\\']) && name != "..";
            is_plain(&file.name) && is_plain(&file.key)
        };
        if metadata.lsn != snapshot.lsn || !metadata.files.iter().all(plain) {
            return Err(RepositoryError::Malformed {
                path: path.to_string(),
                reason: "it belongs to another snapshot or refers to files outside of it".to_owned(),
            });
        }
        Ok(metadata)
    }

    /// Downloads all files of a snapshot to the existing, empty directory `to`. Pauses after each file to stay within
    /// `bandwidth`.
    ///
    /// # Errors
    /// A file is missing or damaged. The downloaded files must not be used then.
    pub async fn fetch(
        &self,
        snapshot: &SnapshotRef,
        to: &Path,
        bandwidth: &Bandwidth,
    ) -> Result<SnapshotMetadata, RepositoryError> {
        let metadata = self.metadata(snapshot).await?;
        for file in &metadata.files {
            let from = self.path(&[FILES, &file.key]);
            let to = to.join(&file.name);
            let downloaded = files::download(&self.destination, &from, &to, file.bytes, &file.sha256).await;
            if let Err(RepositoryError::Damaged { .. }) = downloaded {
                note_damage(&self.destination, &from).await;
            }
            downloaded?;
            bandwidth.pay(file.bytes).await;
        }
        Ok(metadata)
    }

    /// Verifies all files of a snapshot and returns their total size.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub async fn verify(&self, snapshot: &SnapshotRef) -> Result<u64, RepositoryError> {
        self.check(snapshot, Depth::All).await
    }

    /// Like [`Self::verify`], but downloads only the files that `depth` selects.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub async fn check(&self, snapshot: &SnapshotRef, depth: Depth) -> Result<u64, RepositoryError> {
        let metadata = self.metadata(snapshot).await?;
        let mut inventory = self.inventory().await?;
        let known = KnownFiles::default();
        inventory.check_all(&metadata.files, depth, &known).await?;
        Ok(metadata.files.iter().map(|file| file.bytes).sum())
    }

    pub(crate) async fn inventory(&self) -> Result<Inventory, RepositoryError> {
        Inventory::list(&self.destination, self.path(&[FILES])).await
    }

    async fn clean_up(&self, pointer: &Pointer) -> Result<(), RepositoryError> {
        let mut keys = BTreeSet::new();
        for snapshot in &pointer.retained {
            let metadata = self.metadata(snapshot).await?;
            // A note of damage stays as long as its file, which could otherwise be reused without a check.
            keys.extend(metadata.files.into_iter().flat_map(|file| [note_path(&file.key), file.key]));
        }
        let folders: BTreeSet<&str> = pointer.retained.iter().map(|kept| kept.folder.as_str()).collect();
        let newest = pointer.latest().map_or(0, |latest| latest.lsn);
        let mut surplus = Vec::new();
        let own = format!("{}/", self.root);
        for found in self.destination.list(&self.path(&[])).await?.into_keys() {
            let names: Vec<&str> = found.strip_prefix(&own).unwrap_or_default().split('/').collect();
            let delete = match names[..] {
                [FILES, key] => {
                    let epoch = key.split('-').next().and_then(|epoch| epoch.parse().ok());
                    epoch.is_some_and(|epoch: u64| epoch <= pointer.epoch) && !keys.contains(key)
                }
                // Keep snapshots that a later leader has stored and not published yet. Their LSN is
                // higher.
                [folder, METADATA] => lsn_of(folder).is_some_and(|lsn| lsn <= newest) && !folders.contains(folder),
                _ => false,
            };
            if delete {
                surplus.push(found.clone());
            }
        }
        if surplus.is_empty() {
            return Ok(());
        }
        tracing::debug!(partition = %self.partition, objects = surplus.len(), "deleting old snapshots");
        self.destination.delete(surplus).await
    }
}

fn lsn_of(folder: &str) -> Option<u64> {
    let (lsn, _) = folder.strip_prefix("lsn_")?.split_once("-snap_")?;
    lsn.parse().ok()
}
