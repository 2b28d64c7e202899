//! Creates the backups that are due, and deletes old ones.
//!
//! The metadata leader claims a run in the schedule's document and renews the claim while it works. A run that cannot renew it
//! stops. A later leader can therefore remove the markers of a claim that has not changed for long. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{Metadata, Txn};
use abide_processor::SnapshotRepository;
use abide_processor::backup::{Order, back_up};
use abide_snapshots::{Backups, DELETED_WITHIN, new_id};
use abide_types::{Timestamp, error_chain};
use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::read_key;
use super::schedule::{Claim, Outcome, Schedule, Settings};
use crate::operations::commit;
use crate::state::NodeState;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A run renews its claim at this interval, and stops when its last renewal began [`LEASE`] ago.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
const LEASE: Duration = Duration::from_secs(10);
/// Longer than the lease, because requests may still be on their way to the store.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

struct Runner<'a> {
    state: &'a NodeState,
    metadata: &'a Metadata,
    repository: &'a SnapshotRepository,
}

/// Follows the schedule until `stop`.
pub(crate) async fn run(
    state: Arc<NodeState>,
    repository: Arc<SnapshotRepository>,
    stop: CancellationToken,
) {
    if let Some(member) = state.member.get() {
        let runner = Runner {
            state: &state,
            metadata: &member.metadata,
            repository: &repository,
        };
        stop.run_until_cancelled(runner.follow().boxed()).await;
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}

impl Runner<'_> {
    async fn follow(&self) {
        let mut seen = (None, Instant::now());
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut schedule = Schedule::of(&self.metadata.view()).unwrap_or_default();
            if seen.0 != schedule.claim {
                seen = (schedule.claim.clone(), Instant::now());
            }
            let leads = (self.state.server.get()).is_some_and(|server| server.is_leader());
            let is_free = schedule.claim.is_none() || ABANDONED_AFTER <= seen.1.elapsed();
            let is_next = leads && is_free && schedule.is_due(now());
            let Some(settings) = schedule.settings.clone().filter(|_| is_next) else {
                continue;
            };
            let (id, begun) = (new_id(), (Instant::now(), now()));
            let abandoned = schedule.claim.replace(Claim {
                id: id.clone(),
                url: settings.url.clone(),
                renewals: 0,
            });
            let claimed = commit::commit(self.metadata, Txn::new().replace(&schedule));
            if !claimed.await.is_ok_and(|is_claimed| is_claimed) {
                continue;
            }
            tokio::select! {
                biased;
                () = self.keep_claim(&id, begun.0).boxed() => tracing::warn!(id, "a scheduled backup has lost its claim"),
                outcome = self.work(&id, &settings, abandoned).boxed() => {
                    self.change_claimed(&id, |it| it.finish(begun.1, &outcome)).await;
                }
            }
        }
    }

    /// Returns when the claim is lost.
    async fn keep_claim(&self, id: &str, mut renewed_at: Instant) {
        let renew = |it: &mut Schedule| it.claim.iter_mut().for_each(|claim| claim.renewals += 1);
        loop {
            let renewal = async {
                sleep(RENEW_INTERVAL).await;
                let begun = Instant::now();
                self.change_claimed(id, renew).await.then_some(begun)
            };
            match timeout_at(renewed_at + LEASE, renewal).await {
                Ok(Some(at)) => renewed_at = at,
                Ok(None) if Instant::now() < renewed_at + LEASE => {}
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

    async fn work(&self, id: &str, settings: &Settings, abandoned: Option<Claim>) -> Outcome {
        if let Some(Claim { id, url, .. }) = abandoned
            && let Ok(destination) = self.repository.destination(&url)
            && let Err(error) = Backups::at(destination).abandon(&id).await
        {
            tracing::warn!(
                id,
                error = error_chain(&error),
                "cannot remove the markers of an interrupted backup"
            );
        }
        let mut outcome = Outcome::default();
        let done = self.back_up_and_prune(id, settings, &mut outcome.created_at);
        outcome.failure = done.await.err();
        match &outcome.failure {
            None => tracing::info!(id, "created a scheduled backup"),
            Some(error) => tracing::warn!(id, error, "a scheduled backup has failed"),
        }
        outcome
    }

    async fn back_up_and_prune(
        &self,
        id: &str,
        settings: &Settings,
        created_at: &mut Option<u64>,
    ) -> Result<(), String> {
        let processors = (self.state.member.get()).and_then(|member| member.processors.get());
        let router = processors.ok_or("the node is starting")?.router();
        let destination = self.repository.destination(&settings.url);
        let order = Order {
            id: id.to_owned(),
            destination: destination.map_err(|error| error_chain(&error))?,
            key: read_key(&self.state.config)?,
            is_scheduled: true,
        };
        let (progress, mut steps) = mpsc::channel(1);
        let made = tokio::select! {
            made = back_up(self.metadata, &router, &order, &progress).boxed() => made,
            () = async { while steps.recv().await.is_some() {} } => unreachable!("the sender exists"),
        };
        let manifest = made.map_err(|error| error_chain(&error))?;
        *created_at = Some(manifest.created_at);
        let backups = Backups::at(order.destination);
        let pruned = backups.prune(&manifest, settings.keep as usize, now().0);
        let pruned = timeout(DELETED_WITHIN, pruned)
            .await
            .map_err(|error| error_chain(&error));
        let pruned = pruned.and_then(|pruned| pruned.map_err(|error| error_chain(&error)));
        pruned.map_err(|reason| format!("cannot delete old backups: {reason}"))
    }
}
