//! The files of one snapshot, on the way between a partition's store and the repository.

use std::path::{Path, PathBuf};

use abide_partition_store::{Export, ExportError};
use abide_snapshots::{LocalFile, NewSnapshot};
use abide_types::{Epoch, Timestamp};
use tokio::sync::oneshot;

use super::error::SnapshotError;

/// A temporary folder with the files of a snapshot. Dropping the value deletes the folder.
pub(crate) struct Staged(pub(super) PathBuf);

impl Staged {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

pub(super) fn remove(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(directory = %dir.display(), %error, "cannot remove the files of a snapshot");
        }
        _ => {}
    }
}

/// An export whose state is fixed and whose files are being written.
pub(crate) struct Exporting {
    pub(super) receiver: oneshot::Receiver<Result<Export, ExportError>>,
    pub(super) staged: Staged,
}

impl Exporting {
    /// Waits until the files are written. They are deleted when the returned [`Staged`] is dropped.
    pub(crate) async fn done(self) -> Result<(Export, Staged), SnapshotError> {
        let export = self.receiver.await.map_err(|_| SnapshotError::Gone)??;
        Ok((export, self.staged))
    }
}

/// The leader that takes a snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SnapshotAuthor {
    pub(crate) epoch: Epoch,
    pub(crate) node: u32,
    pub(crate) partitions: u16,
}

impl SnapshotAuthor {
    pub(super) fn snapshot(self, export: &Export, created_at: Timestamp) -> NewSnapshot {
        let file = |name: &String| LocalFile { name: name.clone(), path: export.dir.join(name) };
        NewSnapshot {
            lsn: export.applied,
            epoch: self.epoch,
            node: self.node,
            partitions: self.partitions,
            created_at: created_at.0,
            files: export.files.iter().map(file).collect(),
        }
    }
}
