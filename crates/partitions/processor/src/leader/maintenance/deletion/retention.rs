//! Proposes `Cleanup` commands for expired data that ordinary records have not deleted, and measures how far deletion
//! lags behind.
//!
//! Each record deletes more than it writes, so these commands matter mainly when a partition has become idle. They
//! delete faster the longer expired rows have waited. A wave of expiry thus settles at the lag at which it is deleted as
//! fast as it arrives, and calls never meet a burst. Start at [`Retention::step`].

use std::time::Duration;

use abide_clock::Instant;
use abide_probe::{self as probe, Probe};
use abide_state_machine::proto::{Cleanup, command::Kind};
use abide_state_machine::{StateMachine, StoreError, Upkeep};
use abide_types::Timestamp;

use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::limits::ProcessorOptions;
use crate::read_ahead::PagesAhead;

/// How often a leader checks for expired data. In a partition with few calls, each check that finds some costs a
/// record.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Up to this lag, the leader leaves expired invocations to ordinary records, which cost nothing extra.
const LAG_MIN: Duration = Duration::from_secs(2);
/// The lag at which the leader deletes at full speed.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The share of the full speed with which it begins.
const SPEED_MIN: f64 = 0.1;

/// The deletion of expired invocations.
pub(crate) struct Retention {
    pub(crate) next_step: Instant,
    /// For how long the oldest expired invocation has waited for its deletion.
    pub(crate) lag: Duration,
    /// Whether the next `Cleanup` waits for its rows to be read ahead. The next step is then due as soon as they are.
    pub(crate) awaits_read: bool,
    /// The pause after the last `Cleanup`. It is shorter after one that deletes less, so that the rate is the same.
    pause: Duration,
}

impl Retention {
    pub(crate) fn new(options: &ProcessorOptions, now: Instant) -> Self {
        Self {
            next_step: now + options.cleanup_step_interval,
            lag: Duration::ZERO,
            awaits_read: false,
            pause: options.cleanup_step_interval,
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
        let cleanup = if let Some(speed) = speed(&upkeep, time, partition.proposals.lacks_space) {
            pages.refill(partition.store, machine, partition.context.now());
            let deletable = pages.deletable_rows(machine, time);
            self.awaits_read = deletable.is_none();
            let seen = partition.store.applied().0;
            deletable.map(|rows| Cleanup {
                rows_max: self.allow(rows, speed, options, now),
                seen,
                ..Cleanup::default()
            })
        } else {
            let until_late = upkeep.expires_at.map_or(Duration::MAX, |at| at.plus(LAG_MIN).since(time));
            self.next_step = now + options.cleanup_interval.min(CHECK_INTERVAL).min(until_late);
            None
        };
        if let Some(cleanup) = cleanup {
            probe::reached(Probe::CleanupProposed);
            partition.proposals.propose(Kind::Cleanup(cleanup), Callback::None);
        }
        Ok(())
    }

    /// Returns how many of `deletable` rows one `Cleanup` may delete at this share of the full speed, and sets the pause
    /// after it.
    fn allow(&mut self, deletable: usize, speed: f64, options: &ProcessorOptions, now: Instant) -> u32 {
        // Most invocations have two rows.
        let at_full_speed = (2 * options.cleanup_rows_max as u32).min(options.cleanup_deleted_rows_max);
        let rows_max = (f64::from(at_full_speed) * speed).ceil() as u32;
        let rows = u32::try_from(deletable).map_or(rows_max, |deletable| deletable.min(rows_max));
        self.pause = options.cleanup_step_interval * rows / rows_max;
        self.next_step = now + self.pause;
        rows
    }
}

/// The share of the full speed at which the leader deletes at `time`. `None` if it has no reason to.
fn speed(upkeep: &Upkeep, time: Timestamp, lacks_space: bool) -> Option<f64> {
    if upkeep.has_other_work || upkeep.streams_due.is_some_and(|at| at <= time) {
        return Some(1.0);
    }
    let lag = time.since(upkeep.expires_at.filter(|at| *at <= time)?);
    if lacks_space {
        return Some(1.0);
    }
    let excess = lag.checked_sub(LAG_MIN)?;
    Some(excess.div_duration_f64(LAG_MAX - LAG_MIN).clamp(SPEED_MIN, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUE: Timestamp = Timestamp(100_000);
    const EXPIRED: Upkeep = Upkeep { expires_at: Some(DUE), streams_due: None, has_other_work: false };

    #[test]
    fn the_speed_grows_with_the_lag() {
        let speeds = [0, 1999, 2000, 3500, 5000, 3_600_000].map(|lag| speed(&EXPIRED, Timestamp(DUE.0 + lag), false));
        assert_eq!(speeds, [None, None, Some(0.1), Some(0.5), Some(1.0), Some(1.0)]);
    }

    #[test]
    fn a_full_disk_and_other_work_do_not_wait_for_a_lag() {
        let early = Timestamp(DUE.0 - 1);
        assert_eq!([early, DUE].map(|time| speed(&EXPIRED, time, true)), [None, Some(1.0)]);
        assert_eq!(speed(&Upkeep { has_other_work: true, ..EXPIRED }, early, false), Some(1.0));
        assert_eq!(speed(&Upkeep { streams_due: Some(early), ..EXPIRED }, early, false), Some(1.0));
    }
}
