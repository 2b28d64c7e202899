//! Checks the stored files of a partition before they are reused or counted on.
//!
//! A listing shows files that are missing, have another size, or were written again since this node has read them. It
//! does not show decay inside the store. A node that reads such a file writes a *note* beside it, which makes all other
//! nodes read it again. Start at [`Inventory::check`].

use std::collections::BTreeMap;

use crate::destination::{Destination, Object};
use crate::documents::{SnapshotFile, compare_checksum, new_id};
use crate::error::RepositoryError;
use crate::files::{self, KnownFiles};

/// Which files a check reads. It always compares the sizes of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// None.
    Sizes,
    /// Those in which a node has found damage.
    Noted,
    /// Also those that this node has not read within a day, or that have changed since.
    Changed,
    /// All.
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
        let is_intact = found.as_ref().is_ok_and(|it| *it == file.sha256);
        known.set_intact(version, is_intact);
        // A store with checksums of its own answers with an error instead of decayed content.
        if !is_intact && !matches!(found, Err(RepositoryError::Missing { .. })) {
            note_damage(&self.destination, &path).await;
        }
        let found = found?;
        self.checksums.insert(path.clone(), found.clone());
        compare_checksum(&path, &file.sha256, &found)
    }
}

/// Makes all nodes read a file again before they reuse it.
pub(crate) async fn note_damage(destination: &Destination, path: &str) {
    // The id changes the version of an earlier note.
    if let Err(error) = destination.put(&note_path(path), new_id().into_bytes()).await {
        // A restore may have no permission to write.
        tracing::debug!(path, %error, "cannot note the damage of a file");
    }
}

pub(crate) fn note_path(file: &str) -> String {
    format!("{file}.suspect")
}
