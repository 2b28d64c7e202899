//! Compares a destination with the list of a cluster before each backup. Start at [`Census::take`].

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::backups::Backups;
use super::known::{ForkCause, KnownBackups};
use crate::destination::READS_MAX;
use crate::error::RepositoryError;

/// What a destination has of a cluster and of its forks.
#[derive(Debug, Default)]
pub struct Census {
    /// The listed IDs that have a backup or a marker.
    pub(super) own: BTreeSet<String>,
    /// The backups of other histories, oldest first.
    pub forks: Vec<Fork>,
    /// The IDs that are not listed, and whose manifest is unreadable.
    pub(super) unreadable: Vec<String>,
}

/// A backup of a history that has split from that of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The ID of the backup.
    pub id: String,
    /// Why its history has split.
    #[serde(rename = "relation")]
    pub cause: ForkCause,
    /// The address of one of its nodes, if it is known.
    pub address: Option<String>,
}

impl Census {
    /// Judges the backups `ids`, which come from [`Backups::ids`]. Reads only the manifests that are not listed.
    ///
    /// `known` must be read after `ids`. It could otherwise lack a backup that the cluster has just created.
    ///
    /// # Errors
    /// The store cannot list the markers.
    pub async fn take(backups: &Backups, ids: &[String], known: &KnownBackups) -> Result<Self, RepositoryError> {
        let marked = backups.marked_ids().await?;
        let own = ids.iter().chain(&marked).filter(|id| known.lists(id));
        let mut census = Self { own: own.cloned().collect(), ..Self::default() };
        let unlisted = ids.iter().filter(|id| !known.lists(id));
        let reads: Vec<_> = unlisted.map(|id| backups.read_without_documents(id)).collect();
        let found: Vec<_> = stream::iter(reads).buffered(READS_MAX).collect().await;
        for backup in found.into_iter().flatten() {
            let Ok(manifest) = backup.manifest else {
                if !known.adopts(&backup.id) {
                    census.unreadable.push(backup.id);
                }
                continue;
            };
            let Some(cause) = known.fork(&manifest) else {
                continue;
            };
            let address = manifest.ancestry.and_then(|mut ancestry| ancestry.addresses.pop_first());
            census.forks.push(Fork { id: backup.id, cause, address });
        }
        Ok(census)
    }
}
