//! Limits the attempts that a partition starts to what it can commit promptly.
//!
//! When CPUs, disks or links are saturated, further attempts add delay and use memory without adding throughput. The
//! sign of saturation is a growing time between the append of a record and its application. The window shrinks while
//! that time is high, and grows otherwise.
//!
//! Only *recent* attempts count against the window, which usually means those of the last second. Handlers that run for
//! long therefore do not use it up. Start at [`CongestionWindow::has_room`].

use std::time::Duration;

use abide_clock::Instant;

use crate::pressure::{Policy, Pressure};

pub(crate) const COMMITS: Policy = Policy {
    target: Duration::from_millis(50),
    step: Duration::from_millis(20),
    // The attempts of other partitions can be the cause. See `on_quickest` instead.
    adopts_delays: false,
};
/// The shortest length of a period. An attempt is recent during the period in which it starts, and during the next one.
const PERIOD: Duration = Duration::from_millis(500);
/// A period also lasts for this many commits, up to [`PERIOD_MAX`]. Otherwise, attempts that only wait for slow commits
/// would look like slow handlers and stop counting.
const COMMITS_A_PERIOD: u32 = 8;
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// The number of a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Period(u64);

/// The limit on the recent attempts of a partition.
#[derive(Debug)]
pub(crate) struct CongestionWindow {
    pressure: Pressure,
    pub(crate) period: Period,
    period_begun: Instant,
    /// The number of running attempts that started in the current period, and in the one before.
    recent: [usize; 2],
    /// The time between the append of the last record and its application. Zero if the log has been idle since.
    waited: Duration,
}

impl CongestionWindow {
    pub(crate) fn new(limit_min: usize, now: Instant) -> Self {
        Self {
            pressure: Pressure::new(COMMITS, limit_min, limit_min, now),
            period: Period::default(),
            period_begun: now,
            recent: [0; 2],
            waited: Duration::ZERO,
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.recent() < self.pressure.limit()
    }

    /// Notes that no recent commit on this leader's path was quicker than `quickest`.
    pub(crate) fn on_quickest(&mut self, quickest: Duration) {
        self.pressure.adopt(quickest, self.recent());
    }

    /// Adapts the window to a record that was applied `waited` after it was appended. If the leader's queue of commands
    /// `is_full`, the commit counts as late however short it was.
    pub(crate) fn on_commit(&mut self, waited: Duration, is_full: bool, now: Instant) {
        self.waited = waited;
        self.pressure.observe(if is_full { waited.max(self.pressure.late()) } else { waited });
        self.advance(false, now);
        self.pressure.adjust(self.recent(), now);
    }

    /// Begins the next period if the current one is over. `is_idle` tells that no command is on its way into the log.
    pub(crate) fn advance(&mut self, is_idle: bool, now: Instant) {
        let length = (self.waited * COMMITS_A_PERIOD).clamp(PERIOD, PERIOD_MAX);
        let periods = now.saturating_duration_since(self.period_begun).as_nanos() / length.as_nanos();
        if periods > 0 {
            self.recent = [0, if periods == 1 { self.recent[0] } else { 0 }];
            self.period.0 += periods.min(2) as u64;
            self.period_begun = now;
            self.waited = if is_idle { Duration::ZERO } else { self.waited };
        }
        if is_idle && !self.has_room() {
            self.pressure.adjust(self.recent(), now);
        }
    }

    /// Counts an attempt that starts in the current period.
    pub(crate) fn on_start(&mut self) {
        self.recent[0] += 1;
    }

    pub(crate) fn on_end(&mut self, started_in: Period) {
        let age = usize::try_from(self.period.0 - started_in.0).unwrap_or(usize::MAX);
        if let Some(count) = self.recent.get_mut(age) {
            *count -= 1;
        }
    }

    fn recent(&self) -> usize {
        self.recent.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_handlers_do_not_use_up_the_limit() {
        let now = abide_clock::now();
        let mut window = CongestionWindow::new(1, now);
        let period = window.period;
        window.on_start();
        window.advance(false, now + PERIOD);
        assert!(!window.has_room());
        window.advance(false, now + 2 * PERIOD);
        assert!(window.has_room());
        window.on_start();
        window.on_end(period);
        assert!(!window.has_room());
    }

    #[test]
    fn attempts_that_wait_for_slow_commits_stay_recent() {
        let now = abide_clock::now();
        let mut window = CongestionWindow::new(1, now);
        window.on_commit(Duration::from_millis(1), false, now);
        window.on_start();
        for commits in 1..=COMMITS_A_PERIOD {
            window.on_commit(PERIOD, false, now + PERIOD * commits);
        }
        assert!(!window.has_room());
    }
}
