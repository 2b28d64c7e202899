//! Finds the latest backup from which the cluster could be restored instead of recovered. Start at [`survey`].
//!
//! The metadata only says where to look. It can have missed any number of backups and deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_log::LogChain;
use abide_metadata::{View, keys};
use abide_node_status::backup_schedule::Schedule;
use abide_processor::{RestoreSource, SnapshotRepository};
use abide_rpc::proto::recovery::{BackupsSurvey, FoundBackup};
use abide_snapshots::{
    BackedUpPartition, BackupManifest, Backups, Depth, ForkCause, ListedBackup, RepositoryError, Rivals,
};
use abide_types::{PartitionId, error_chain};
use futures::future::join_all;

use crate::backups::list;

/// The time that each destination has for its listing and the check of its latest backup.
const READ_WITHIN: Duration = Duration::from_secs(30);

/// Lists the destinations that `view` knows, and the `named` ones.
pub(crate) async fn survey(repository: &SnapshotRepository, view: &View, named: &[String]) -> BackupsSurvey {
    let schedule = Schedule::of(view).unwrap_or_default();
    let origin = RestoreSource::of(view, PartitionId(0));
    let urls = named.iter().chain(schedule.destinations()).chain(origin.iter().map(|origin| &origin.url));
    let urls: BTreeSet<String> = urls.map(|url| url.trim_end_matches('/').to_owned()).collect();
    let listing = Listing { repository, view, origin: origin.as_ref() };
    let mut survey = BackupsSurvey { urls: urls.iter().cloned().collect(), ..BackupsSurvey::default() };
    let mut found = Vec::new();
    for (latest, problems) in join_all(urls.iter().map(|url| listing.at(url))).await {
        found.extend(latest);
        survey.problems.extend(problems);
    }
    survey.latest = found.into_iter().max_by_key(|backup| backup.created_at);
    survey
}

struct Listing<'a> {
    repository: &'a SnapshotRepository,
    view: &'a View,
    /// The backup from which the cluster was restored.
    origin: Option<&'a RestoreSource>,
}

/// The backups at a destination that a plan must not recommend, by ID.
#[derive(Default)]
struct Histories {
    /// Those of another history.
    copies: BTreeSet<String>,
    /// Those that can belong to either history, each with a backup of the other one.
    ambiguous: BTreeMap<String, String>,
}

impl Listing<'_> {
    /// The latest intact backup at a destination, and why there may be a later one.
    async fn at(&self, url: &str) -> (Option<FoundBackup>, Vec<String>) {
        let mut problems = Vec::new();
        let reason = match abide_clock::timeout(READ_WITHIN, self.latest(url, &mut problems)).await {
            Ok(Ok(latest)) => return (latest, problems),
            Ok(Err(error)) => error_chain(&error),
            Err(_) => format!("no answer within {READ_WITHIN:?}"),
        };
        problems.push(format!("cannot read the backups at {url}: {reason}"));
        (None, problems)
    }

    /// Adds one of the damaged backups that it skips to `problems`. They share files, so the others add little.
    async fn latest(&self, url: &str, problems: &mut Vec<String>) -> Result<Option<FoundBackup>, RepositoryError> {
        let backups = Backups::at(self.repository.destination(url)?);
        let listed = backups.list().await?;
        let check = backups.check(self.repository.known_files());
        let Histories { copies, ambiguous } = self.compare_histories(url, &listed);
        for backup in listed.into_iter().rev() {
            if copies.contains(&backup.id) {
                if problems.is_empty() {
                    problems
                        .push(format!("the backup {} at {url} belongs to another history of this cluster", backup.id));
                }
                continue;
            }
            if let Some(rival) = ambiguous.get(&backup.id) {
                problems.push(format!(
                    "cannot choose between the backups {} and {rival} at {url}, because the history has forked; \
                     restore the one that has served your clients, or delete those of the other history",
                    backup.id
                ));
                break;
            }
            let checked = match backup.manifest {
                Ok(manifest) if !self.is_own(&manifest) => continue,
                Ok(manifest) => check.backup(&manifest, Depth::Noted).await.map(|()| manifest),
                Err(error) => Err(error),
            };
            let manifest = match checked {
                Ok(manifest) => manifest,
                Err(error) if !error.is_damage() => return Err(error),
                Err(error) => {
                    if problems.is_empty() {
                        problems.push(format!("the backup {} is damaged: {}", backup.id, error_chain(&error)));
                    }
                    continue;
                }
            };
            let mut ends = Vec::new();
            for partition in &manifest.snapshots {
                ends.push(self.end(&backups, &manifest, partition).await?);
            }
            return Ok(Some(FoundBackup { id: backup.id, created_at: backup.created_at, url: url.to_owned(), ends }));
        }
        Ok(None)
    }

    /// Sorts out the backups of copies. A backup that the metadata does not list can still be one that it has missed.
    fn compare_histories(&self, url: &str, listed: &[ListedBackup]) -> Histories {
        let Some(known) = list::known(self.view, url) else {
            return Histories::default();
        };
        let rivals = Rivals::among(listed);
        let related = listed.iter().flat_map(|backup| &backup.manifest).filter(|manifest| self.is_own(manifest));
        let related: Vec<_> = related.collect();
        let last_listed = related.iter().rfind(|manifest| known.lists(&manifest.id));
        let is_of_copy = |manifest: &&BackupManifest| {
            let has_split = last_listed.is_some_and(|last| rivals.diverge(last, manifest));
            let is_elsewhere =
                matches!(known.fork(manifest), Some(ForkCause::Copy | ForkCause::Original | ForkCause::Replaced));
            is_elsewhere || (has_split && !known.is_own(manifest))
        };
        let (copies, candidates): (Vec<_>, Vec<_>) = related.iter().copied().partition(is_of_copy);
        let mut ambiguous = BTreeMap::new();
        for manifest in candidates.iter().filter(|manifest| !known.is_own(manifest)) {
            let rival = candidates.iter().rfind(|other| rivals.diverge(manifest, other));
            ambiguous.extend(rival.map(|rival| (manifest.id.clone(), rival.id.clone())));
        }
        Histories { copies: copies.into_iter().map(|manifest| manifest.id.clone()).collect(), ambiguous }
    }

    /// Whether a backup is of this cluster, also from before a recovery, or is the one from which it was restored.
    fn is_own(&self, manifest: &BackupManifest) -> bool {
        let fingerprint = &manifest.cluster.fingerprint;
        let is_of_cluster = self.view.cluster.as_ref().is_some_and(|cluster| {
            *fingerprint == format!("{:016x}", cluster.fingerprint) || cluster.former_fingerprints.contains(fingerprint)
        });
        is_of_cluster || self.origin.is_some_and(|origin| origin.backup == manifest.id)
    }

    /// The first record of a partition's current log that a backup lacks. If an earlier recovery has cut the log after
    /// the backup was taken, the backup has other records from that position on.
    async fn end(
        &self,
        backups: &Backups,
        manifest: &BackupManifest,
        stored: &BackedUpPartition,
    ) -> Result<u64, RepositoryError> {
        let partition = PartitionId(stored.partition);
        let end = stored.snapshot.lsn.saturating_add(1);
        let chain = self.view.raw(&keys::log(partition)).and_then(|chain| LogChain::from_json(&chain.value).ok());
        let chain = chain.unwrap_or_default();
        if chain.recoveries().is_empty() {
            return Ok(end);
        }
        let is_origin = self.origin.is_some_and(|origin| origin.backup == manifest.id);
        let epoch = backups.shelf(&manifest.cluster, partition).metadata(&stored.snapshot).await?.epoch;
        // The epochs of the origin are those of another cluster, and it precedes all recoveries of this one.
        let later = chain.recoveries().iter().filter(|mark| is_origin || mark.epoch.0 > epoch);
        Ok(later.map(|mark| mark.at.0).fold(end, u64::min))
    }
}
