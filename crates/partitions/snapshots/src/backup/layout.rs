//! The paths of backups at a destination.

use abide_types::PartitionId;

use crate::destination::Destination;
use crate::documents::ClusterId;
use crate::error::RepositoryError;
use crate::partition_snapshots::PartitionSnapshots;

pub(super) const BACKUPS: &str = "backups";
pub(super) const DATA: &str = "backup-data";
const MANIFEST: &str = "manifest.json";

/// Validates the id, because it becomes part of a path.
pub(super) fn manifest_path(id: &str) -> Result<String, RepositoryError> {
    if is_id(id) { Ok(format!("{BACKUPS}/{id}/{MANIFEST}")) } else { Err(RepositoryError::Id { id: id.to_owned() }) }
}

/// The id of the backup, if this is the path of a manifest.
pub(super) fn backup_id(path: &str) -> Option<&str> {
    match path.split('/').collect::<Vec<_>>()[..] {
        [BACKUPS, id, MANIFEST] if is_id(id) => Some(id),
        _ => None,
    }
}

fn is_id(id: &str) -> bool {
    !id.is_empty() && id.chars().all(|letter| letter.is_ascii_alphanumeric())
}

pub(super) fn data_path(cluster: &ClusterId) -> String {
    format!("{DATA}/{}", cluster.fingerprint)
}

pub(super) fn snapshots(destination: &Destination, cluster: &ClusterId, partition: PartitionId) -> PartitionSnapshots {
    PartitionSnapshots::below(destination, cluster.clone(), partition, &data_path(cluster))
}
