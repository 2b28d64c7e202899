//! Tells the snapshots of a cluster's own history from those of an abandoned one. Start at [`OwnSnapshots`].
//!
//! A cluster whose directories are put back keeps its fingerprint, and reaches the same epochs and positions again.
//! These numbers therefore prove nothing. Instead, a leader records the random ID of each snapshot in the cluster's
//! metadata before it publishes the snapshot. The metadata goes back in time with the logs, and then lacks that ID.

use abide_probe::flaw::{self, Flaw};
use abide_types::{Epoch, PartitionId};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::documents::{SnapshotMetadata, SnapshotRef};
use crate::error::RepositoryError;

/// So many of the latest IDs are kept without being published. A deposed leader may be about to publish one of them.
const UNPUBLISHED_MAX: usize = 8;

/// The snapshots of one partition that this cluster has made; the metadata document `snapshots/<partition>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnSnapshots {
    /// Their IDs, the oldest first.
    pub ids: Vec<String>,
}

/// What is known about the history of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provenance {
    /// The cluster has recorded it.
    Own,
    /// Version 0.4.0 or an earlier one has made it, and has recorded nothing.
    Unproven,
    /// It belongs to another history.
    Foreign,
    /// It is from before a recovery of the metadata, which may have lost its ID. It can belong to either history.
    Forgotten,
    /// It has records that a recovery of the log has not kept.
    Discarded,
}

impl Provenance {
    /// Whether the snapshot may have calls that exist nowhere else, so that only an operator may delete it.
    pub fn is_set_aside(self) -> bool {
        matches!(self, Self::Forgotten | Self::Discarded)
    }
}

/// Stores [`OwnSnapshots`].
pub trait RecordSnapshots: Send + Sync {
    /// Applies [`OwnSnapshots::add`] to the stored list, and returns the result. Fails unless `epoch` is still the
    /// latest epoch of the partition at some moment during this call.
    fn record<'a>(
        &'a self,
        partition: PartitionId,
        epoch: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>>;
}

impl OwnSnapshots {
    /// Adds a snapshot that is about to be published, and forgets old ones that are no longer `retained`.
    pub fn add(&mut self, id: &str, retained: &[SnapshotRef]) {
        self.ids.push(id.to_owned());
        let recent = self.ids.split_off(self.ids.len().saturating_sub(UNPUBLISHED_MAX));
        self.ids.retain(|id| retained.iter().any(|snapshot| snapshot.id == *id));
        self.ids.extend(recent);
    }

    /// Judges a snapshot of a partition whose latest epoch is `epoch`.
    pub fn judge(&self, snapshot: &SnapshotMetadata, epoch: Epoch) -> Provenance {
        if self.ids.contains(&snapshot.id) || flaw::is_planted(Flaw::SnapshotOfAnyHistory) {
            Provenance::Own
        } else if snapshot.recorded || epoch.0 < snapshot.epoch {
            Provenance::Foreign
        } else {
            Provenance::Unproven
        }
    }
}
