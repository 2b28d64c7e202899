//! Decides when a run of the backup schedule begins.
//!
//! The metadata leader takes the [claim](super::lease) when a run is due, and keeps it while the [`Run`] works. Start at
//! [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_metadata::{Metadata, Txn};
use abide_node_status::backup_schedule::{Schedule, Settings};
use abide_node_status::state::NodeState;
use abide_processor::SnapshotRepository;
use abide_snapshots::new_id;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::lease::{Lease, ObservedClaim};
use super::list;
use super::run::{Run, now};
use crate::commit;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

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

impl Runner<'_> {
    async fn follow(&self) {
        let mut observed = ObservedClaim::new(abide_clock::now());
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
            let schedule = Schedule::of(&view).unwrap_or_default();
            observed.update(schedule.claim.as_ref(), abide_clock::now());
            let is_next = leads && observed.is_free(abide_clock::now()) && schedule.is_due(now());
            if is_next && let Some(settings) = schedule.settings.clone() {
                self.claim_and_run(schedule, &settings).await;
            }
        }
    }

    /// Returns when the run has ended, or when another change of the schedule has prevented its claim.
    async fn claim_and_run(&self, mut schedule: Schedule, settings: &Settings) {
        let id = new_id();
        let claimed_at = abide_clock::now();
        let begun = now();
        let abandoned = schedule.begin(&id, &settings.url);
        let claimed = commit::commit(self.metadata, Txn::new().replace(&schedule));
        if !claimed.await.is_ok_and(|is_claimed| is_claimed) {
            return;
        }
        let lease = Lease { metadata: self.metadata, id: &id };
        let run =
            Run { state: self.state, repository: self.repository, lease, schedule: &schedule, settings, abandoned };
        tokio::select! {
            biased;
            () = lease.keep(claimed_at).boxed() => {
                tracing::warn!(id, "a scheduled backup has lost its claim");
                // If this fails, the next run notes it.
                lease.change(Schedule::note_interruption).await;
            }
            outcome = run.carry_out().boxed() => {
                lease.change(|schedule| schedule.finish(begun, &outcome)).await;
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
