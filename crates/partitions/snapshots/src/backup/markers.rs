//! Prevents the creation and the deletion of backups from running at the same time.
//!
//! A new backup reuses stored files, so no files may be deleted meanwhile. Both operations first write a marker and
//! then look for markers of the other one, so that at least one of them aborts. A marker that was left by a crash
//! expires after twice the time limit of its operation. Start at [`Marker::write`].
//!
//! A bucket can refuse to delete or to overwrite a marker. The operation then adds a second object, which says that it
//! has ended.

use std::time::Duration;

use abide_types::{Timestamp, error_chain};

use super::known::KnownBackups;
use crate::destination::Destination;
use crate::documents::{ClusterId, FORMAT, MarkerDocument, decode, encode, new_id};
use crate::error::RepositoryError;

/// The time limit for creating a backup, including all retries.
pub const MADE_WITHIN: Duration = Duration::from_secs(12 * 60 * 60);
/// The time limit for deleting backups. The next deletion also deletes what is left over.
pub(super) const DELETED_WITHIN: Duration = Duration::from_secs(60 * 60);
/// The pause between attempts to remove a marker.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(3);
const MARKS: &str = "backup-marks";
/// In the name of a marker, these precede the two parts of its [`Owner`].
const SCHEDULE: &str = "-schedule-";
const FOR: &str = "-for-";
/// Precedes the name of a marker in that of the object which ends it.
const ENDED: &str = "ended-";

/// An operation on backups. Operations of different kinds exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Making,
    Deleting,
}

impl Operation {
    const fn name(self) -> &'static str {
        match self {
            Self::Making => "making",
            Self::Deleting => "deleting",
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::Making => Self::Deleting,
            Self::Deleting => Self::Making,
        }
    }

    const fn expires_after(self) -> Duration {
        let within = match self {
            Self::Making => MADE_WITHIN,
            Self::Deleting => DELETED_WITHIN,
        };
        within.saturating_mul(2)
    }
}

/// For whom an operation runs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Owner<'a> {
    /// The ID of the new backup, or of the run of a schedule.
    pub(super) id: Option<&'a str>,
    /// The cluster whose schedule runs the operation, or `None` for an operator.
    pub(super) schedule: Option<&'a ClusterId>,
}

impl Owner<'_> {
    fn suffix(self) -> String {
        let schedule = self.schedule.map(|cluster| format!("{SCHEDULE}{}", cluster.fingerprint));
        let id = self.id.map(|id| format!("{FOR}{id}"));
        schedule.into_iter().chain(id).collect()
    }
}

/// The marker of a running operation.
#[derive(Debug)]
#[must_use = "the marker blocks other operations until it is removed"]
pub struct Marker {
    destination: Destination,
    operation: Operation,
    path: String,
    is_scheduled: bool,
    /// The markers of earlier operations that have ended, but could not be removed.
    ended: Vec<String>,
}

impl Marker {
    /// Begins an operation by writing its marker. Fails if an operation of the other kind is running.
    pub(super) async fn write(
        destination: &Destination,
        operation: Operation,
        owner: Owner<'_>,
        now: u64,
    ) -> Result<Self, RepositoryError> {
        // Each marker has a unique name, so that a delayed removal cannot delete the marker of the next operation.
        let mut marker = Self {
            destination: destination.clone(),
            operation,
            path: format!("{MARKS}/{}-{}{}.json", operation.name(), new_id(), owner.suffix()),
            is_scheduled: owner.schedule.is_some(),
            ended: Vec::new(),
        };
        let document = encode(&MarkerDocument { format: FORMAT, at: now });
        if let Err(error) = destination.put(&marker.path, document).await {
            // The write may have taken effect.
            marker.remove_later();
            return Err(error);
        }
        match refuse_if_running(destination, operation.other(), Timestamp(now)).await {
            Ok(ended) => {
                marker.ended = ended;
                Ok(marker)
            }
            Err(error) => {
                marker.remove().await;
                Err(error)
            }
        }
    }

    /// Ends the operation by removing its marker. If the store fails, the marker is declared ended, and its removal is
    /// left to a background task or to the next run of the schedule.
    pub async fn remove(self) {
        if let Err(error) = self.delete().await {
            tracing::warn!(
                marker = self.path,
                error = error_chain(&error),
                "cannot remove the marker of a backup; retrying"
            );
            // If this fails too, the store is probably unreachable, and the removal succeeds when it is back.
            let _ = self.destination.put(&end_of(&self.path), Vec::new()).await;
            return self.remove_later();
        }
        // The store accepts deletions again. If not, the next operation tries again.
        if !self.ended.is_empty() && self.destination.delete(self.ended.clone()).await.is_ok() {
            let _ = self.destination.delete(self.ended.iter().map(|path| end_of(path)).collect()).await;
        }
    }

    fn remove_later(self) {
        // The next run of a schedule removes all its markers, even if it runs on another node.
        if self.is_scheduled {
            return;
        }
        let expiry = abide_clock::now() + self.operation.expires_after();
        tokio::spawn(async move {
            while abide_clock::now() < expiry {
                abide_clock::sleep(REMOVAL_INTERVAL).await;
                if self.delete().await.is_ok() && self.destination.delete(vec![end_of(&self.path)]).await.is_ok() {
                    break;
                }
            }
        });
    }

    async fn delete(&self) -> Result<(), RepositoryError> {
        self.destination.delete(vec![self.path.clone()]).await
    }
}

/// Removes the markers of the scheduled runs that a cluster has listed. Those of a copy have the same fingerprint, but
/// other IDs.
pub(super) async fn remove_scheduled(destination: &Destination, known: &KnownBackups) -> Result<(), RepositoryError> {
    let mut paths: Vec<_> = destination.list(MARKS).await?.into_keys().collect();
    paths.retain(|path| path.contains(SCHEDULE) && id_in(path).is_some_and(|id| known.lists(id)));
    destination.delete(paths).await
}

/// Removes the markers of a cluster's schedule that name no ID. Version 0.2.0 named markers after the run instead of
/// the cluster, so those of `run` are removed too.
pub(super) async fn remove_unlisted(
    destination: &Destination,
    cluster: &ClusterId,
    run: Option<&str>,
) -> Result<(), RepositoryError> {
    let owner = Owner { id: None, schedule: Some(cluster) }.suffix();
    let mut paths: Vec<_> = destination.list(MARKS).await?.into_keys().collect();
    paths.retain(|path| id_in(path).is_none());
    paths.retain(|path| path.contains(&owner) || run.is_some_and(|run| path.contains(run)));
    destination.delete(paths).await
}

/// The IDs that the markers name.
pub(super) async fn ids(destination: &Destination) -> Result<Vec<String>, RepositoryError> {
    let markers = destination.list(MARKS).await?;
    Ok(markers.keys().filter_map(|path| id_in(path)).map(str::to_owned).collect())
}

/// The path of the object which says that the operation of a marker has ended.
fn end_of(marker: &str) -> String {
    marker.replacen('/', &format!("/{ENDED}"), 1)
}

fn id_in(path: &str) -> Option<&str> {
    path.split_once(FOR)?.1.strip_suffix(".json")
}

/// Returns the markers of both kinds that have ended.
async fn refuse_if_running(
    destination: &Destination,
    operation: Operation,
    now: Timestamp,
) -> Result<Vec<String>, RepositoryError> {
    let prefix = format!("{MARKS}/{}-", operation.name());
    let objects = destination.list(MARKS).await?;
    let has_ended = |path: &str| objects.contains_key(&end_of(path));
    for (path, object) in &objects {
        if !path.starts_with(&prefix) || has_ended(path) {
            continue;
        }
        // The operation ended after the markers were listed.
        let Some(stored) = destination.document(path).await.transpose() else {
            continue;
        };
        // A damaged marker can still belong to a running operation.
        let marker = stored.and_then(|stored| decode::<MarkerDocument>(path, &stored.bytes));
        let age = now.since(marker.map_or(object.modified_at, |marker| Timestamp(marker.at)));
        if age < operation.expires_after() {
            return Err(RepositoryError::Busy {
                what: operation.name(),
                seconds: age.as_secs(),
                url: destination.url().to_owned(),
                marker: path.clone(),
            });
        }
    }
    Ok(objects.keys().filter(|path| has_ended(path)).cloned().collect())
}
