//! Proposes `Cleanup` commands for expired data that ordinary records have not deleted, and measures how far deletion
//! lags behind.
//!
//! Each record deletes more than it writes, so these commands matter mainly when a partition has become idle. Start at
//! [`Retention::step`].

use std::time::Duration;

use abide_clock::Instant;
use abide_probe::{self as probe, Probe};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{Cleanup, command::Kind};
use abide_state_machine::{StateMachine, StoreError};
use abide_types::Feature;

use super::legacy;
use super::sweep::Sweep;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::limits::ProcessorOptions;
use crate::read_ahead::PagesAhead;

/// How often a leader checks for expired data. In a partition with few calls, each check that finds some costs a
/// record.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The deletion of expired invocations.
pub(crate) struct Retention<'a> {
    pub(crate) next_step: Instant,
    /// For how long the oldest expired invocation has waited for its deletion.
    pub(crate) lag: Duration,
    /// Whether the next `Cleanup` waits for its rows to be read ahead. The next step is then due as soon as they are.
    pub(crate) awaits_read: bool,
    /// The pause after the last `Cleanup`. It is shorter after one that deletes less, so that the rate is the same.
    pause: Duration,
    /// The search for expired invocations, used only while a node of the cluster is too old for the index by expiry
    /// time.
    unindexed: Sweep<'a>,
}

impl<'a> Retention<'a> {
    pub(crate) fn new(options: &'a ProcessorOptions, now: Instant) -> Self {
        Self {
            next_step: now + options.cleanup_step_interval,
            lag: Duration::ZERO,
            awaits_read: false,
            pause: options.cleanup_step_interval,
            unindexed: Sweep::new(Table::Invocation, options, now),
        }
    }

    /// Updates the lag, and proposes a `Cleanup` if there is work and the previous `Cleanup` is applied.
    pub(crate) fn step(
        &mut self,
        partition: &mut Partition<'_>,
        machine: &mut StateMachine,
        pages: &mut PagesAhead,
        now: Instant,
    ) -> Result<(), StoreError> {
        let options = &partition.context.options;
        let time = partition.context.expiry();
        self.next_step = now + self.pause;
        self.awaits_read = false;
        let upkeep = machine.upkeep(partition.store)?;
        self.lag = upkeep.expires_at.map_or(Duration::ZERO, |at| time.since(at));
        partition.context.metrics.expiry_lag(partition.id, self.lag);
        let deletes = |command: &Kind| matches!(command, Kind::Cleanup(cleanup) if cleanup.rows_max > 0);
        if partition.proposals.commands().any(deletes) {
            return Ok(());
        }
        let cleanup = if !Feature::History.is_in(partition.version) {
            let cleanup = legacy::search(&mut self.unindexed, partition.store, time, now)?;
            self.next_step = self.unindexed.next_step();
            cleanup
        } else if upkeep.has_other_work
            || [upkeep.expires_at, upkeep.streams_due].into_iter().flatten().any(|at| at <= time)
        {
            pages.refill(partition.store, machine, partition.context.now());
            let deletable = pages.deletable_rows(machine, time);
            self.awaits_read = deletable.is_none();
            let seen = partition.store.applied().0;
            deletable.map(|rows| Cleanup { rows_max: self.allow(rows, options, now), seen, ..Cleanup::default() })
        } else {
            self.next_step = now + options.cleanup_interval.min(CHECK_INTERVAL);
            None
        };
        if let Some(cleanup) = cleanup {
            probe::reached(Probe::CleanupProposed);
            partition.proposals.propose(Kind::Cleanup(cleanup), Callback::None);
        }
        Ok(())
    }

    /// Returns how many of `deletable` rows one `Cleanup` may delete, and sets the pause after it.
    fn allow(&mut self, deletable: usize, options: &ProcessorOptions, now: Instant) -> u32 {
        // Most invocations have two rows.
        let rows_max = (2 * options.cleanup_rows_max as u32).min(options.cleanup_deleted_rows_max);
        let rows = u32::try_from(deletable).map_or(rows_max, |deletable| deletable.min(rows_max));
        self.pause = options.cleanup_step_interval * rows / rows_max;
        self.next_step = now + self.pause;
        rows
    }
}
