//! Creates the backups that are due, checks them, and deletes old ones.
//!
//! The metadata leader claims a run in the schedule's document and renews the claim while it works. A run that cannot
//! renew it stops. A later run can therefore remove the markers of all earlier ones. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, sleep, timeout, timeout_at};
use abide_metadata::{Metadata, Txn};
use abide_node_status::backup_schedule::{Claim, Outcome, Schedule, Settings};
use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use abide_processor::backup::{Order, back_up, recoveries};
use abide_snapshots::{Backups, ClusterId, Destination, History, RepositoryError, Retention, new_id};
use abide_types::{Timestamp, error_chain};
use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::read_key;
use crate::commit;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A run renews its claim at this interval, and stops when its last renewal began [`LEASE`] ago.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const LEASE: Duration = Duration::from_secs(10);
/// Longer than the lease, because requests may still be on their way to the store.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// A check may take one interval, or this time if that is longer. The next one skips the files that it has read.
const CHECKED_WITHIN: Duration = Duration::from_secs(10 * 60);

struct Runner<'a> {
    state: &'a NodeState,
    metadata: &'a Metadata,
    repository: &'a SnapshotRepository,
}

/// Follows the schedule until `stop`. A paused cluster neither creates nor deletes backups by itself.
pub async fn run(state: Arc<NodeState>, repository: Arc<SnapshotRepository>, stop: CancellationToken) {
    if let Some(member) = state.member.get() {
        let runner = Runner { state: &state, metadata: &member.metadata, repository: &repository };
        stop.run_until_cancelled(runner.follow().boxed()).await;
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}

impl Runner<'_> {
    async fn follow(&self) {
        let mut seen = (None, abide_clock::now());
        loop {
            sleep(CHECK_INTERVAL).await;
            let view = self.metadata.view();
            if view.is_paused() {
                continue;
            }
            let mut schedule = Schedule::of(&view).unwrap_or_default();
            if seen.0 != schedule.claim {
                seen = (schedule.claim.clone(), abide_clock::now());
            }
            let leads = self.state.server.get().is_some_and(|server| server.is_leader());
            let is_free = schedule.claim.is_none() || seen.1 + ABANDONED_AFTER <= abide_clock::now();
            let is_next = leads && is_free && schedule.is_due(now());
            let Some(settings) = schedule.settings.clone().filter(|_| is_next) else {
                continue;
            };
            let id = new_id();
            let begun = (abide_clock::now(), now());
            let abandoned = schedule.begin(&id, &settings.url);
            let claimed = commit::commit(self.metadata, Txn::new().replace(&schedule));
            if !claimed.await.is_ok_and(|is_claimed| is_claimed) {
                continue;
            }
            tokio::select! {
                biased;
                () = self.keep_claim(&id, begun.0).boxed() => tracing::warn!(id, "a scheduled backup has lost its claim"),
                outcome = self.work(&id, &schedule, &settings, abandoned).boxed() => {
                    self.change_claimed(&id, |schedule| schedule.finish(begun.1, &outcome)).await;
                }
            }
        }
    }

    /// Returns when the claim is lost.
    async fn keep_claim(&self, id: &str, mut renewed_at: Instant) {
        let renew = |schedule: &mut Schedule| schedule.claim.iter_mut().for_each(|claim| claim.renewals += 1);
        loop {
            let renewal = async {
                sleep(RENEW_INTERVAL).await;
                let begun = abide_clock::now();
                self.change_claimed(id, renew).await.then_some(begun)
            };
            match timeout_at(renewed_at + LEASE, renewal).await {
                Ok(Some(at)) => renewed_at = at,
                Ok(None) if abide_clock::now() < renewed_at + LEASE => {}
                _ => return,
            }
        }
    }

    /// Changes the document, and returns whether the run `id` still had the claim.
    async fn change_claimed(&self, id: &str, change: impl Fn(&mut Schedule)) -> bool {
        let mut has_claim = false;
        let changed = commit::change(self.metadata, |schedule: &mut Schedule| {
            has_claim = schedule.claim.as_ref().is_some_and(|claim| claim.id == id);
            change(schedule);
            Ok(has_claim)
        });
        changed.await.is_ok() && has_claim
    }

    async fn work(&self, id: &str, schedule: &Schedule, settings: &Settings, abandoned: Option<Claim>) -> Outcome {
        let mut history = None;
        let mut has_kept_unknown = false;
        let steps = async {
            let cluster = self.metadata.view().cluster.clone().ok_or("the node is starting")?;
            let cluster = ClusterId::new(&cluster.name, cluster.fingerprint);
            if let Some(claim) = &abandoned {
                self.remove_markers(&claim.url, &cluster, Some(&claim.id)).await;
            } else if !schedule.failure.is_empty() {
                self.remove_markers(&settings.url, &cluster, None).await;
            }
            let destination = self.repository.destination(&settings.url);
            let destination = destination.map_err(|error| error_chain(&error))?;
            let backups = Backups::at(destination.clone());
            let interrupted = abandoned.as_ref().map(|claim| claim.id.as_str());
            let unknown = backups.keep_unknown(&cluster, schedule.known_until(), interrupted).boxed().await;
            for id in unknown.map_err(failed("look for unknown backups"))? {
                tracing::warn!(
                    id,
                    "a backup is later than the last one that the cluster knows; the schedule will not delete it"
                );
            }
            has_kept_unknown = true;
            let mut latest = schedule.last_id.as_str();
            if schedule.needs_backup(now()) {
                self.create(id, destination).await?;
                latest = id;
            }
            let within = CHECKED_WITHIN.max(Duration::from_millis(settings.every_ms));
            let recovered = recoveries(&self.metadata.view());
            let read = History::read(&backups, &cluster, recovered, latest, self.repository.known_files());
            let read = timeout(within, read.boxed()).await;
            let read = read.map_err(|_| format!("cannot check all backups within {within:?}"))?;
            let history = history.insert(read.map_err(failed("check the backups"))?);
            // After a recovery during the check, all backups that it has found are from before that recovery.
            if recovered == recoveries(&self.metadata.view()) {
                self.prune(&backups, history, &settings.url).await?;
            }
            // Fails the run if one of its markers has stayed, so that it does not block operators for an hour.
            backups.abandon(&cluster, None).await.map_err(failed("remove markers"))?;
            // Damage to an older backup is a problem of its own, and a retry would not repair it.
            match history.problems.iter().find(|(other, error)| *other == id || !error.is_damage()) {
                Some((id, error)) => Err(format!("cannot verify backup {id}: {}", error_chain(error))),
                None => Ok(()),
            }
        };
        let failure = steps.await.err();
        if let Some(error) = &failure {
            tracing::warn!(id, error, "a scheduled backup has failed");
        }
        Outcome { history, has_kept_unknown, failure }
    }

    /// Also removes the markers of runs before a recovery of the metadata, which have a former fingerprint. A failure
    /// does not prevent a backup: the store may only refuse deletions.
    async fn remove_markers(&self, url: &str, cluster: &ClusterId, interrupted: Option<&str>) {
        let Ok(backups) = self.repository.destination(url).map(Backups::at) else {
            return;
        };
        let former = self.metadata.view().cluster.as_ref().map(|document| document.former_fingerprints.clone());
        for fingerprint in former.into_iter().flatten().chain([cluster.fingerprint.clone()]) {
            let owner = ClusterId { name: cluster.name.clone(), fingerprint };
            if let Err(error) = backups.abandon(&owner, interrupted).await {
                tracing::warn!(error = error_chain(&error), "cannot remove the markers of earlier backups");
            }
        }
    }

    async fn create(&self, id: &str, destination: Destination) -> Result<(), String> {
        let processors = self.state.member.get().and_then(|member| member.processors.get());
        let router = processors.ok_or("the node is starting")?.router();
        let order = Order { id: id.to_owned(), destination, key: read_key(&self.state.config)?, is_scheduled: true };
        let (progress, mut steps) = mpsc::channel(1);
        let made = tokio::select! {
            made = back_up(self.metadata, &router, &order, &progress).boxed() => made,
            () = async { while steps.recv().await.is_some() {} } => unreachable!("the sender exists"),
        };
        let created_at = made.map_err(|error| error_chain(&error))?.created_at;
        tracing::info!(id, "created a scheduled backup");
        // At once, so that the next leader does not repeat the backup if this one fails.
        self.change_claimed(id, |schedule| schedule.backed_up(created_at)).await;
        Ok(())
    }

    async fn prune(&self, backups: &Backups, history: &mut History, url: &str) -> Result<(), String> {
        // An operator may have changed the schedule during the run, in order to keep the old backups.
        let settings = Schedule::of(&self.metadata.view()).and_then(|schedule| schedule.settings);
        let Some(Settings { keep, every_ms, .. }) = settings.filter(|settings| settings.url == url) else {
            return Ok(());
        };
        let retention = Retention { keep: keep as usize, every_ms };
        let pruned = history.prune(backups, retention, now().0).boxed().await;
        pruned.map_err(failed("delete old backups"))
    }
}

fn failed(step: &'static str) -> impl Fn(RepositoryError) -> String {
    move |error| format!("cannot {step}: {}", error_chain(&error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
