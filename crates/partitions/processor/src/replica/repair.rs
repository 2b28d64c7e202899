//! Decides when a damaged store is rebuilt.
//!
//! Most of a damaged store is intact, and it can be the last copy. The replica therefore keeps working for as long as
//! it can, and interrupts its work only when an intact copy is within reach. Start at [`Repair::wait_for_source`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_pacing::Backoff;
use abide_partition_store::{Health, PartitionStore};
use abide_types::PartitionId;

use super::evidence::{Effects, Requirement};
use super::rebuild::has_source;
use crate::error::PartitionError;
use crate::node::context::Context;

/// The first and the longest pause between two searches for an intact copy.
const SEARCH_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
/// The first and the longest pause after a rebuild that has failed although it had a source. The pauses are long,
/// because each attempt interrupts the replica.
const REBUILD_AFTER: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));
/// The first and the longest pause before a leader that has read a damaged row may lead again. Its next requests may
/// not need that row.
const RESUME_AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The number of repairs after which new damage stops the partition. A disk that damages a store so often should not be
/// used.
const REPAIRS_MAX: u32 = 3;

/// The repair of one replica's store.
pub(super) struct Repair {
    context: Arc<Context>,
    partition: PartitionId,
    health: Health,
    /// The damage that the status of the replica currently shows.
    shown: Option<String>,
    search_at: Instant,
    searches: Backoff,
    rebuilds: Backoff,
    resumptions: Backoff,
    /// The number of new copies of the store, whether they were intact or damaged.
    count: u32,
}

impl Repair {
    pub(super) fn new(context: Arc<Context>, store: &PartitionStore) -> Self {
        Self {
            context,
            partition: store.partition(),
            health: store.health().clone(),
            shown: None,
            search_at: abide_clock::now(),
            searches: Backoff::new(SEARCH_AFTER.0, SEARCH_AFTER.1),
            rebuilds: Backoff::new(REBUILD_AFTER.0, REBUILD_AFTER.1),
            resumptions: Backoff::new(RESUME_AFTER.0, RESUME_AFTER.1),
            count: 0,
        }
    }

    /// Waits until the store is damaged and a source for its replacement is available. Returns the description of the
    /// damage, which the status of the replica shows meanwhile. `effects` returns which records the store contains.
    /// Cancel-safe.
    pub(super) async fn wait_for_source(&mut self, effects: impl Fn() -> Effects) -> String {
        loop {
            self.show();
            let damage = self.health.damaged().await;
            self.show();
            abide_clock::sleep_until(self.search_at).await;
            let requirement = Requirement { partition: self.partition, first: Default::default(), effects: effects() };
            if self.health.damage().is_some() && has_source(&self.context, &requirement).await {
                return damage;
            }
            self.search_at = abide_clock::now() + self.searches.next_pause();
        }
    }

    /// Fails if the store has been repaired too often to try again.
    pub(super) fn begin(&mut self) -> Result<(), PartitionError> {
        self.show();
        if self.count < REPAIRS_MAX { Ok(()) } else { Err(PartitionError::DamagedAgain(REPAIRS_MAX)) }
    }

    /// Notes that the damaged rows were replaced.
    pub(super) fn succeeded(&mut self) {
        self.count += 1;
        for backoff in [&mut self.searches, &mut self.rebuilds, &mut self.resumptions] {
            backoff.reset();
        }
        self.show();
    }

    /// Notes that a rebuild has failed, which delays the next search for a source.
    pub(super) fn failed(&mut self) {
        self.search_at = abide_clock::now() + self.rebuilds.next_pause();
    }

    /// Notes that the disk has damaged a new copy, whatever the reason for that copy was. Fails if that happens too
    /// often.
    pub(super) fn count_damaged_copy(&mut self) -> Result<(), PartitionError> {
        self.begin()?;
        self.count += 1;
        self.failed();
        Ok(())
    }

    /// The pause before a leader that has read a damaged row tries to serve again.
    pub(super) fn next_resumption(&mut self) -> Duration {
        self.resumptions.next_pause()
    }

    /// Copies the known damage into the status of the replica, and logs it if it is new.
    pub(super) fn show(&mut self) {
        let damage = self.health.damage();
        let partition = self.partition;
        if damage == self.shown {
            return;
        }
        if let Some(reason) = &damage {
            tracing::error!(%partition, reason, "the partition store is damaged; keeping its files until an intact \
                copy replaces them");
        }
        self.shown.clone_from(&damage);
        self.context.statuses.report(partition, |status| status.damage = damage);
    }
}
