//! One run of the backup schedule: creates a backup if one is due, checks all backups, and deletes old ones.
//!
//! A run that has lost its [claim](super::lease) has stopped. A later run can therefore remove the markers of all earlier
//! ones that the cluster has listed. Start at [`Run::carry_out`].

use std::time::Duration;

use abide_clock::timeout;
use abide_node_status::backup_schedule::{Claim, Outcome, Schedule, Settings};
use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use abide_processor::backup::{Order, back_up, recoveries};
use abide_snapshots::{Ancestry, Backups, ClusterId, Destination, History, KnownBackups, RepositoryError, Retention};
use abide_types::{Timestamp, error_chain};
use futures::FutureExt as _;
use tokio::sync::mpsc;

use super::current_key;
use super::lease::Lease;
use super::list::{self, Recorded};

/// A check may take one interval, or this time if that is longer. The next one skips the files that it has read.
const CHECKED_WITHIN: Duration = Duration::from_secs(10 * 60);

/// The metadata stores a failure, and the error of a bucket can list a thousand objects.
const FAILURE_CHARACTERS_MAX: usize = 1000;

/// A run that has claimed the schedule.
pub(super) struct Run<'a> {
    pub state: &'a NodeState,
    pub repository: &'a SnapshotRepository,
    pub lease: Lease<'a>,
    /// The schedule and its settings when the run began.
    pub schedule: &'a Schedule,
    pub settings: &'a Settings,
    /// The claim of an earlier run that did not finish.
    pub abandoned: Option<Claim>,
}

/// The time of day, by which backups are due.
pub(super) fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}

impl Run<'_> {
    /// Returns what the run has found, also if it has failed.
    pub async fn carry_out(&self) -> Outcome {
        let mut outcome = Outcome { history: None, census: None, failure: None };
        let failure = self.take_steps(&mut outcome).await.err();
        outcome.failure = failure.map(|error| error.chars().take(FAILURE_CHARACTERS_MAX).collect());
        if let Some(error) = &outcome.failure {
            tracing::warn!(id = self.lease.id, error, "a scheduled backup has failed");
        }
        outcome
    }

    async fn take_steps(&self, outcome: &mut Outcome) -> Result<(), String> {
        let Lease { metadata, id } = self.lease;
        let url = &self.settings.url;
        let destination = self.repository.destination(url).map_err(|error| error_chain(&error))?;
        let backups = Backups::at(destination.clone());
        let recovered = recoveries(&metadata.view());
        let Recorded { known, ancestry, census } = list::record(metadata, &backups, url, id).boxed().await?;
        let is_forked = !census.forks.is_empty();
        outcome.census = Some(census);
        if self.abandoned.is_some() || !self.schedule.failure.is_empty() {
            // A failure does not prevent a backup: the store may only refuse deletions.
            if let Err(error) = self.remove_earlier_markers(&known, is_forked).boxed().await {
                tracing::warn!(error = error_chain(&error), "cannot remove the markers of earlier backups");
            }
        }
        let mut latest = self.schedule.last_id.as_str();
        if self.schedule.needs_backup(now()) {
            self.create(destination, ancestry).await?;
            latest = id;
        }
        let history = outcome.history.insert(self.check(&backups, &known, latest).await?);
        // Each attempt to delete in a bucket that refuses it would leave another marker.
        backups.abandon(&known).await.map_err(failed("remove markers, so no old backups are deleted"))?;
        // After a recovery during the run, all backups that it has found are from before that recovery.
        if recovered == recoveries(&metadata.view()) {
            self.prune(&backups, &known, history).await?;
        }
        // Fails the run if one of its markers has stayed, so that the next run removes it.
        backups.abandon(&known).await.map_err(failed("remove markers"))?;
        // Damage to an older backup is a problem of its own, and a retry would not repair it.
        match history.problems.iter().find(|(other, error)| *other == id || !error.is_damage()) {
            Some((id, error)) => Err(format!("cannot verify backup {id}: {}", error_chain(error))),
            None => Ok(()),
        }
    }

    /// Removes the markers of earlier runs, also of those before a recovery of the metadata.
    async fn remove_earlier_markers(&self, known: &KnownBackups, is_forked: bool) -> Result<(), RepositoryError> {
        let url = self.abandoned.as_ref().map_or(&self.settings.url, |claim| &claim.url);
        let interrupted = self.abandoned.as_ref().map(|claim| claim.id.as_str());
        let backups = Backups::at(self.repository.destination(url)?);
        backups.abandon(known).await?;
        // A marker that version 0.7.0 or earlier has stored does not show which side of a fork it belongs to.
        if is_forked {
            return Ok(());
        }
        let view = self.lease.metadata.view();
        let cluster = known.cluster();
        for fingerprint in list::former_fingerprints(&view).iter().chain([&cluster.fingerprint]) {
            let owner = ClusterId { name: cluster.name.clone(), fingerprint: fingerprint.clone() };
            backups.abandon_unlisted(&owner, interrupted).await?;
        }
        Ok(())
    }

    async fn create(&self, destination: Destination, ancestry: Ancestry) -> Result<(), String> {
        let Lease { metadata, id } = self.lease;
        let processors = self.state.member.get().and_then(|member| member.processors.get());
        let router = processors.ok_or("the node is starting")?.router();
        let key = current_key(self.state);
        let order = Order { id: id.to_owned(), destination, key, is_scheduled: true, ancestry };
        let (progress, mut steps) = mpsc::channel(1);
        let made = tokio::select! {
            made = back_up(metadata, &router, &order, &progress).boxed() => made,
            () = async { while steps.recv().await.is_some() {} } => unreachable!("the sender exists"),
        };
        let created_at = made.map_err(|error| error_chain(&error))?.created_at;
        tracing::info!(id, "created a scheduled backup");
        // At once, so that the next leader does not repeat the backup if this one fails.
        self.lease.change(|schedule| schedule.backed_up(created_at)).await;
        Ok(())
    }

    async fn check(&self, backups: &Backups, known: &KnownBackups, latest: &str) -> Result<History, String> {
        let within = CHECKED_WITHIN.max(Duration::from_millis(self.settings.every_ms));
        let read = History::read(backups, known, latest, self.repository.known_files());
        let read = timeout(within, read.boxed()).await;
        let read = read.map_err(|_| format!("cannot check all backups within {within:?}"))?;
        read.map_err(failed("check the backups"))
    }

    async fn prune(&self, backups: &Backups, known: &KnownBackups, history: &mut History) -> Result<(), String> {
        // An operator may have changed the schedule during the run, in order to keep the old backups.
        let settings = Schedule::of(&self.lease.metadata.view()).and_then(|schedule| schedule.settings);
        let Some(Settings { keep, every_ms, .. }) = settings.filter(|settings| settings.url == self.settings.url)
        else {
            return Ok(());
        };
        let retention = Retention { keep: keep as usize, every_ms };
        let pruned = history.prune(backups, known, self.lease.id, retention, now().0).boxed().await;
        pruned.map_err(failed("delete old backups"))
    }
}

fn failed(step: &'static str) -> impl Fn(RepositoryError) -> String {
    move |error| format!("cannot {step}: {}", error_chain(&error))
}
