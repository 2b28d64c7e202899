//! Checks the stored files of a partition before a snapshot reuses them or a backup is considered intact.
//!
//! A listing shows files that are missing, have another size, or were written again since this node has read them. It
//! does not show content that has decayed inside the store. A node that finds such damage writes a *note* beside the
//! file, an object with the suffix `.suspect`. The note makes all other nodes read the file again. Start at
//! [`Inventory::check`].

use std::collections::BTreeMap;

use crate::destination::{Destination, Object};
use crate::documents::{SnapshotFile, compare_checksum, new_id};
use crate::error::RepositoryError;
use crate::files::{self, KnownFiles};

/// Which files a check downloads to verify their checksums. At every depth, it compares the sizes of all files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// No files.
    Sizes,
    /// The files that have a note of damage, unless this node has since found them intact.
    Noted,
    /// The files of [`Self::Noted`], and files that this node has not read within a day or that have changed since.
    Changed,
    /// All files.
    All,
}

/// The files in a folder when it was listed.
pub(crate) struct Inventory {
    destination: Destination,
    folder: String,
    objects: BTreeMap<String, Object>,
    /// The checksums of the files that were read, by path.
    checksums: BTreeMap<String, String>,
}

impl Inventory {
    pub(crate) async fn list(destination: &Destination, folder: String) -> Result<Self, RepositoryError> {
        Ok(Self {
            destination: destination.clone(),
            objects: destination.list(&folder).await?,
            folder,
            checksums: BTreeMap::new(),
        })
    }

    pub(crate) async fn check_all(
        &mut self,
        files: &[SnapshotFile],
        depth: Depth,
        known: &KnownFiles,
    ) -> Result<(), RepositoryError> {
        for file in files {
            self.check(file, depth, known).await?;
        }
        Ok(())
    }

    /// Fails if the file is missing, damaged or unreadable.
    pub(crate) async fn check(
        &mut self,
        file: &SnapshotFile,
        depth: Depth,
        known: &KnownFiles,
    ) -> Result<(), RepositoryError> {
        let path = format!("{}/{}", self.folder, file.key);
        let object = self.objects.get(&path).ok_or_else(|| self.destination.missing(&path))?;
        files::compare_size(&path, file.bytes, object.bytes)?;
        if let Some(found) = self.checksums.get(&path) {
            return compare_checksum(&path, &file.sha256, found);
        }
        let note = self.objects.get(&note_path(&path));
        let version = known.version_of(&(self.destination.url(), &path, object, note));
        let is_trusted = match depth {
            Depth::Sizes => true,
            Depth::Noted => note.is_none() || known.is_intact(version),
            Depth::Changed => known.is_intact(version),
            Depth::All => false,
        };
        if is_trusted {
            return Ok(());
        }
        let found = files::stored_checksum(&self.destination, &path).await;
        let is_intact = found.as_ref().is_ok_and(|checksum| *checksum == file.sha256);
        known.set_intact(version, is_intact);
        // A failed read also counts as damage: a store with its own checksums returns an error instead of decayed
        // content.
        if !is_intact && !matches!(found, Err(RepositoryError::Missing { .. })) {
            note_damage(&self.destination, &path).await;
        }
        let found = found?;
        self.checksums.insert(path.clone(), found.clone());
        compare_checksum(&path, &file.sha256, &found)
    }
}

/// Writes a note beside a damaged file, which makes all nodes read the file again before they reuse it.
pub(crate) async fn note_damage(destination: &Destination, path: &str) {
    // The content is a new ID, so that listings show a change even if the note already exists.
    if let Err(error) = destination.put(&note_path(path), new_id().into_bytes()).await {
        // A restore may have no permission to write.
        tracing::debug!(path, %error, "cannot note the damage of a file");
    }
}

pub(crate) fn note_path(file: &str) -> String {
    format!("{file}.suspect")
}
