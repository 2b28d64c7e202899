//! The claim that lets one run of the backup schedule work at a time.
//!
//! A run renews its claim in the schedule's document while it works, and stops when it cannot. Another node regards a
//! claim as abandoned when it has not changed for much longer than that. Start at [`Lease::keep`].

use std::time::Duration;

use abide_clock::{Instant, sleep, timeout_at};
use abide_metadata::Metadata;
use abide_node_status::backup_schedule::{Claim, Schedule};

use crate::commit;

/// A run renews its claim at this interval, and stops when its last renewal began [`LEASE`] ago.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
pub(super) const LEASE: Duration = Duration::from_secs(10);
/// Longer than the lease, because requests may still be on their way to the store.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// The claim of a run on this node.
#[derive(Clone, Copy)]
pub(super) struct Lease<'a> {
    pub metadata: &'a Metadata,
    /// The ID of the run, and of its backup.
    pub id: &'a str,
}

impl Lease<'_> {
    /// Renews the claim, whose commit began at `renewed_at`. Returns when the claim is lost.
    pub async fn keep(self, mut renewed_at: Instant) {
        let renew = |schedule: &mut Schedule| schedule.claim.iter_mut().for_each(|claim| claim.renewals += 1);
        loop {
            let renewal = async {
                sleep(RENEW_INTERVAL).await;
                let begun = abide_clock::now();
                self.change(renew).await.then_some(begun)
            };
            match timeout_at(renewed_at + LEASE, renewal).await {
                Ok(Some(at)) => renewed_at = at,
                Ok(None) if abide_clock::now() < renewed_at + LEASE => {}
                _ => return,
            }
        }
    }

    /// Changes the document, and returns whether the run still had the claim.
    pub async fn change(self, change: impl Fn(&mut Schedule)) -> bool {
        let mut has_claim = false;
        let changed = commit::change(self.metadata, |schedule: &mut Schedule| {
            has_claim = schedule.claim.as_ref().is_some_and(|claim| claim.id == self.id);
            change(schedule);
            Ok(has_claim)
        });
        changed.await.is_ok() && has_claim
    }
}

/// The claim in the document, as a node watches it.
pub(super) struct ObservedClaim {
    claim: Option<Claim>,
    /// When this node first saw the claim with its present count of renewals.
    since: Instant,
}

impl ObservedClaim {
    pub fn new(now: Instant) -> Self {
        Self { claim: None, since: now }
    }

    pub fn update(&mut self, claim: Option<&Claim>, now: Instant) {
        if self.claim.as_ref() != claim {
            self.claim = claim.cloned();
            self.since = now;
        }
    }

    /// Whether a new run may begin, because no run has the claim or its run has stopped.
    pub fn is_free(&self, now: Instant) -> bool {
        self.claim.is_none() || self.since + ABANDONED_AFTER <= now
    }
}
