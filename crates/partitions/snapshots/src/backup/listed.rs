//! An entry of the list of backups at a destination.

use crate::documents::BackupManifest;
use crate::error::RepositoryError;

/// A backup whose manifest exists.
#[derive(Debug)]
pub struct ListedBackup {
    /// The ID of the backup.
    pub id: String,
    /// When the backup was created. If the manifest is unreadable, this is the time in the ID.
    pub created_at: u64,
    /// The manifest, or why it cannot be read.
    pub manifest: Result<BackupManifest, RepositoryError>,
}
