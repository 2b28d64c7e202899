//! Keeps stores whose history is not proven, or that are ahead of a recovered log, in a folder beside the database. No
//! version loads or deletes them there by itself. Start at [`PartitionStore::set_aside`].

use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use abide_types::Timestamp;

use crate::export::ExportError;
use crate::partition::PartitionStore;
use crate::stores::PartitionStores;

/// The name of the folder in a node's data directory.
pub const ASIDE_FOLDER: &str = "partitions.kept";

impl PartitionStore {
    /// Exports the store, so that the caller can drop it from the database. The export links the store's files, and so
    /// needs little room. Blocks, and returns the path of the export in the node's data directory.
    ///
    /// # Errors
    /// The files cannot be linked or synced.
    pub fn set_aside(&mut self) -> Result<String, ExportError> {
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let name = format!("{}-{}", self.partition(), now.0);
        let dir = self.shared.stores.aside_dir().join(&name);
        let (done, result) = mpsc::channel();
        self.begin_export(dir.clone(), move |exported| drop(done.send(exported))).map_err(ExportError::Store)?;
        if let Err(error) = result.recv().expect("an export reports its end") {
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
    pub fn delete_set_aside(&self) -> std::io::Result<()> {
        entries(&self.aside_dir()).try_for_each(|export| fs::remove_dir_all(export.path()))
    }

    fn aside_dir(&self) -> PathBuf {
        self.dir().with_file_name(ASIDE_FOLDER)
    }
}

/// The entries of a folder; none if it does not exist.
fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}
