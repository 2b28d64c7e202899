//! Keeps stores whose history is not proven, or that are ahead of a recovered log, in a folder beside the database. No
//! version loads or deletes them there by itself. Start at [`PartitionStore::set_aside`].

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use abide_types::Timestamp;

use crate::current::CURRENT_FILE;
use crate::error::is_unreadable;
use crate::export::ExportError;
use crate::partition::PartitionStore;
use crate::salvage::link_durably;
use crate::stores::PartitionStores;

/// The name of the folder in a node's data directory.
pub const ASIDE_FOLDER: &str = "partitions.kept";

impl PartitionStore {
    /// Exports the store, so that the caller can drop it from the database. The export links the store's files, and so
    /// needs little room. If damage prevents an export, the files are linked as they are. Blocks, and returns the path
    /// of the export in the node's data directory.
    ///
    /// # Errors
    /// The files cannot be linked or synced.
    pub fn set_aside(&mut self) -> Result<String, ExportError> {
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let name = format!("{}-{}", self.partition(), now.0);
        let dir = self.shared.stores.aside_dir().join(&name);
        if let Err(error) = self.keep_in(&dir) {
            // The store is still in the database, and an incomplete export links the files of all partitions.
            let _ = fs::remove_dir_all(&dir);
            return Err(error);
        }
        for path in dir.ancestors().take(3) {
            let synced = abide_durable::sync_directory(path);
            synced.map_err(|source| ExportError::Io { doing: "sync", path: path.to_owned(), source })?;
        }
        Ok(format!("{ASIDE_FOLDER}/{name}"))
    }

    fn keep_in(&mut self, dir: &Path) -> Result<(), ExportError> {
        if self.is_position_lost() {
            return self.link_files(dir);
        }
        let (done, result) = mpsc::channel();
        self.begin_export(dir.to_owned(), move |exported| drop(done.send(exported))).map_err(ExportError::Store)?;
        match result.recv().expect("an export reports its end") {
            // The export has flushed all rows before it has failed.
            Err(ExportError::Database { source, .. }) if is_unreadable(&source) => self.link_files(dir),
            exported => exported.map(drop),
        }
    }

    /// Links the files of the store without reading them, and copies the manifest that describes them.
    fn link_files(&self, dir: &Path) -> Result<(), ExportError> {
        let stores = &self.shared.stores;
        let failed = |source| ExportError::Database { doing: "list the files for", dir: dir.to_owned(), source };
        // A compaction must not delete a file between its listing and its link.
        stores.db().disable_file_deletions().map_err(failed)?;
        let linked = self.shared.files().map_err(failed).and_then(|files| {
            let linked = link_with_manifest(stores.dir(), &files, dir);
            linked.map_err(|source| ExportError::Io { doing: "link the files to", path: dir.to_owned(), source })
        });
        stores.db().enable_file_deletions().map_err(failed)?;
        linked
    }
}

impl PartitionStores {
    /// The size of the stores that were set aside, and that no operator has deleted yet.
    pub fn bytes_set_aside(&self) -> u64 {
        let files = entries(&self.aside_dir()).flat_map(|export| entries(&export.path()));
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    /// Deletes the stores that were set aside. Blocks.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub fn delete_set_aside(&self) -> io::Result<()> {
        entries(&self.aside_dir()).try_for_each(|export| fs::remove_dir_all(export.path()))
    }

    fn aside_dir(&self) -> PathBuf {
        self.dir().with_file_name(ASIDE_FOLDER)
    }
}

/// Replaces the directory `to` by links to `files`, and a copy of the manifest of the database in `from`. A linked
/// manifest would later record that the files were deleted.
fn link_with_manifest(from: &Path, files: &[PathBuf], to: &Path) -> io::Result<()> {
    // This creates the parent, and removes what a failed export has left.
    fs::create_dir_all(to)?;
    fs::remove_dir_all(to)?;
    link_durably(files, to)?;
    let is_manifest = |entry: &DirEntry| {
        entry.file_name().to_str().is_some_and(|name| name == CURRENT_FILE || name.starts_with("MANIFEST-"))
    };
    for entry in entries(from).filter(is_manifest) {
        let copy = to.join(entry.file_name());
        fs::copy(entry.path(), &copy)?;
        File::open(copy)?.sync_all()?;
    }
    Ok(())
}

/// The entries of a folder; none if it does not exist.
fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}
