//! Deletes the objects that no backup needs.
//!
//! An unreadable document may become readable again, so the objects that it could refer to stay. Start at
//! [`Sweep::run`].

use std::collections::{BTreeMap, BTreeSet};

use abide_probe::flaw::{self, Flaw};
use abide_types::error_chain;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

use super::layout::{DATA, data_path};
use crate::destination::{Destination, READS_MAX};
use crate::documents::{BackupManifest, SnapshotMetadata, compare_checksum, decode, sha256};
use crate::error::RepositoryError;
use crate::inventory::note_path;
use crate::partition_snapshots::{FILES, METADATA};

/// One pass over the data of backups. No backup may be created meanwhile.
pub(super) struct Sweep<'a> {
    destination: &'a Destination,
    /// The folders with data of deleted backups.
    roots: BTreeSet<String>,
    /// The paths of the metadata documents of deleted backups.
    released: BTreeSet<String>,
    /// The paths of the metadata documents of remaining backups, with their checksums if these are known.
    kept: BTreeMap<String, Option<&'a str>>,
    /// Whether a remaining manifest is unreadable.
    keeps_unknown: bool,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(destination: &'a Destination) -> Self {
        Self {
            destination,
            roots: BTreeSet::new(),
            released: BTreeSet::new(),
            kept: BTreeMap::new(),
            keeps_unknown: false,
        }
    }

    /// Adds a remaining backup, with its manifest if that is readable.
    pub(super) fn keep(&mut self, manifest: Option<&'a BackupManifest>) {
        self.keeps_unknown |= manifest.is_none();
        let documents = manifest.into_iter().flat_map(documents);
        self.kept.extend(documents.map(|(path, checksum)| (path, Some(checksum))));
    }

    /// Adds a deleted backup, with its manifest if that was readable.
    pub(super) fn release(&mut self, manifest: Option<&BackupManifest>) {
        let root = manifest.map_or_else(|| DATA.to_owned(), |manifest| data_path(&manifest.cluster));
        self.roots.insert(root);
        let documents = manifest.into_iter().flat_map(documents);
        self.released.extend(documents.map(|(path, _)| path));
    }

    /// Deletes the objects in the folders of the deleted backups that no remaining backup needs. Returns their number.
    pub(super) async fn run(mut self) -> Result<usize, RepositoryError> {
        let mut surplus = BTreeSet::new();
        for root in &self.roots {
            surplus.extend(self.destination.list(root).await?.into_keys());
        }
        self.kept.retain(|path, _| self.roots.iter().any(|root| path.starts_with(root)));
        for path in &surplus {
            if self.keeps_unknown && path.ends_with(METADATA) && !self.released.contains(path) {
                self.kept.entry(path.clone()).or_default();
            }
        }
        let mut reads = self.read_kept();
        while let Some((path, metadata)) = reads.next().await {
            surplus.remove(&path);
            let partition = path.rsplitn(3, '/').last().unwrap_or_default();
            let files = format!("{partition}/{FILES}/");
            match metadata {
                Ok(metadata) => {
                    for file in metadata.files {
                        let file = format!("{files}{}", file.key);
                        surplus.remove(&note_path(&file));
                        surplus.remove(&file);
                    }
                }
                Err(_) if flaw::is_planted(Flaw::SweepIgnoresFailedRead) => {}
                Err(error) => {
                    tracing::warn!(
                        files,
                        error = error_chain(&error),
                        "keeping all files that an unreadable backup may need"
                    );
                    surplus.retain(|path| !path.starts_with(&files));
                }
            }
        }
        let count = surplus.len();
        self.destination.delete(surplus.into_iter().collect()).await?;
        Ok(count)
    }

    fn read_kept(&self) -> BoxStream<'_, (String, Result<SnapshotMetadata, RepositoryError>)> {
        let mut reads = Vec::new();
        for (path, checksum) in &self.kept {
            reads.push(async move { (path.clone(), self.read(path, *checksum).await) });
        }
        stream::iter(reads).buffered(READS_MAX).boxed()
    }

    async fn read(&self, path: &str, checksum: Option<&str>) -> Result<SnapshotMetadata, RepositoryError> {
        let stored = self.destination.document(path).await?;
        let stored = stored.ok_or_else(|| self.destination.missing(path))?;
        if let Some(checksum) = checksum {
            compare_checksum(path, checksum, &sha256(&stored.bytes))?;
        }
        decode(path, &stored.bytes)
    }
}

/// The paths and checksums of the metadata documents of a backup.
fn documents(manifest: &BackupManifest) -> impl Iterator<Item = (String, &str)> {
    let root = data_path(&manifest.cluster);
    manifest.snapshots.iter().map(move |found| {
        let partition = found.partition;
        let snapshot = &found.snapshot;
        let path = format!("{root}/{partition}/{}/{METADATA}", snapshot.folder);
        (path, snapshot.metadata_sha256.as_str())
    })
}
