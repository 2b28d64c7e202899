//! Creates the backups that are due, checks them, and deletes old ones.
//!
//! The metadata leader claims a run in the schedule's document and renews the claim while it works. A run that cannot
//! renew it stops. A later run can therefore remove the markers of all earlier ones that the cluster has
//! listed. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, sleep, timeout, timeout_at};
use abide_metadata::{Metadata, Txn};
use abide_node_status::backup_schedule::{Claim, Outcome, Schedule, Settings};
use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use abide_processor::backup::{Order, back_up, recoveries};
use abide_snapshots::{
    Ancestry, Backups, ClusterId, Destination, History, KnownBackups, RepositoryError, Retention, new_id,
};
use abide_types::{Timestamp, error_chain};
use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::current_key;
use super::list::{self, Recorded};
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
        let mut noted_recoveries = 0;
        loop {
            sleep(CHECK_INTERVAL).await;
            let view = self.metadata.view();
            let leads = self.state.server.get().is_some_and(|server| server.is_leader());
            if leads && list::former_fingerprints(&view).len() > noted_recoveries {
                noted_recoveries = list::note_recoveries(self.metadata, &view).boxed().await;
            }
            if view.is_paused() {
                continue;
            }
            let mut schedule = Schedule::of(&view).unwrap_or_default();
            if seen.0 != schedule.claim {
                seen = (schedule.claim.clone(), abide_clock::now());
            }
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
        let mut census = None;
        let steps = async {
            let destination = self.repository.destination(&settings.url);
            let destination = destination.map_err(|error| error_chain(&error))?;
            let backups = Backups::at(destination.clone());
            let recovered = recoveries(&self.metadata.view());
            let Recorded { known, ancestry, census: found } =
                list::record(self.metadata, &backups, &settings.url, id).boxed().await?;
            let is_forked = !census.insert(found).forks.is_empty();
            if abandoned.is_some() || !schedule.failure.is_empty() {
                let url = abandoned.as_ref().map_or(&settings.url, |claim| &claim.url);
                let interrupted = abandoned.as_ref().map(|claim| claim.id.as_str());
                // A failure does not prevent a backup: the store may only refuse deletions.
                if let Err(error) = self.remove_markers(url, &known, interrupted, is_forked).boxed().await {
                    tracing::warn!(error = error_chain(&error), "cannot remove the markers of earlier backups");
                }
            }
            let mut latest = schedule.last_id.as_str();
            if schedule.needs_backup(now()) {
                self.create(id, destination, ancestry).await?;
                latest = id;
            }
            let within = CHECKED_WITHIN.max(Duration::from_millis(settings.every_ms));
            let read = History::read(&backups, &known, latest, self.repository.known_files());
            let read = timeout(within, read.boxed()).await;
            let read = read.map_err(|_| format!("cannot check all backups within {within:?}"))?;
            let history = history.insert(read.map_err(failed("check the backups"))?);
            // A deletion whose marker stayed would block all backups for two hours.
            backups.abandon(&known).await.map_err(failed("remove markers, so no old backups are deleted"))?;
            // After a recovery during the run, all backups that it has found are from before that recovery.
            if recovered == recoveries(&self.metadata.view()) {
                self.prune(id, &backups, &known, history, &settings.url).await?;
            }
            // Fails the run if one of its markers has stayed, so that it does not block operators for an hour.
            backups.abandon(&known).await.map_err(failed("remove markers"))?;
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
        Outcome { history, census, failure }
    }

    /// Removes the markers of earlier runs, also of those before a recovery of the metadata.
    async fn remove_markers(
        &self,
        url: &str,
        known: &KnownBackups,
        interrupted: Option<&str>,
        is_forked: bool,
    ) -> Result<(), RepositoryError> {
        let backups = Backups::at(self.repository.destination(url)?);
        backups.abandon(known).await?;
        // The markers of older versions do not show which side of a fork they belong to.
        if is_forked {
            return Ok(());
        }
        let view = self.metadata.view();
        let cluster = known.cluster();
        for fingerprint in list::former_fingerprints(&view).iter().chain([&cluster.fingerprint]) {
            let owner = ClusterId { name: cluster.name.clone(), fingerprint: fingerprint.clone() };
            backups.abandon_unlisted(&owner, interrupted).await?;
        }
        Ok(())
    }

    async fn create(&self, id: &str, destination: Destination, ancestry: Ancestry) -> Result<(), String> {
        let processors = self.state.member.get().and_then(|member| member.processors.get());
        let router = processors.ok_or("the node is starting")?.router();
        let key = current_key(self.state);
        let order = Order { id: id.to_owned(), destination, key, is_scheduled: true, ancestry };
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

    async fn prune(
        &self,
        id: &str,
        backups: &Backups,
        known: &KnownBackups,
        history: &mut History,
        url: &str,
    ) -> Result<(), String> {
        // An operator may have changed the schedule during the run, in order to keep the old backups.
        let settings = Schedule::of(&self.metadata.view()).and_then(|schedule| schedule.settings);
        let Some(Settings { keep, every_ms, .. }) = settings.filter(|settings| settings.url == url) else {
            return Ok(());
        };
        let retention = Retention { keep: keep as usize, every_ms };
        let pruned = history.prune(backups, known, id, retention, now().0).boxed().await;
        pruned.map_err(failed("delete old backups"))
    }
}

fn failed(step: &'static str) -> impl Fn(RepositoryError) -> String {
    move |error| format!("cannot {step}: {}", error_chain(&error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
