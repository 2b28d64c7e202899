//! Starts only as many attempts as the partition can carry.
//!
//! More attempts than that add delay and memory, and no throughput. The sign is the time until a record is applied, which
//! grows when CPUs, disks or links are saturated. The limit applies to recent attempts only, so that slow handlers do not use
//! it up. Start at [`Pacer::on_commit`].

use std::time::Duration;

use abide_clock::Instant;

/// An attempt is recent in the period of its start and in the next one. A period has at least this length.
pub(super) const PERIOD: Duration = Duration::from_millis(500);
/// It also lasts for this many commits, up to [`PERIOD_MAX`]. Otherwise a slow partition would make all handlers look slow.
const COMMITS_A_PERIOD: u32 = 8;
const PERIOD_MAX: Duration = Duration::from_secs(5);
/// The partition is congested if a record needs twice the usual time and this in addition.
const DELAY_MAX: Duration = Duration::from_millis(50);
/// The pause between two changes of the limit.
const STEP: Duration = Duration::from_millis(20);
/// How much the usual time grows in a step near the lowest limit. Little, because attempts that have started can be the cause.
const USUAL_DRIFT: Duration = Duration::from_micros(250);
/// Congestion explains a wait for this long. It comes and goes while the limit follows the capacity.
const CONGESTION_LASTS: Duration = Duration::from_secs(2);

/// The number of a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Period(u64);

impl Period {
    /// The period at `elapsed`, if all have the length [`PERIOD`].
    pub(super) fn after(elapsed: Duration) -> Self {
        Self(u64::try_from(elapsed.as_millis() / PERIOD.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Counts events in the current period and in the one before.
#[derive(Debug, Default)]
pub(super) struct Recent {
    period: Period,
    counts: [usize; 2],
}

impl Recent {
    /// The counts of `period` and of the one before.
    pub(super) fn get(&self, period: Period) -> [usize; 2] {
        match period.0.saturating_sub(self.period.0) {
            0 => self.counts,
            1 => [0, self.counts[0]],
            _ => [0, 0],
        }
    }

    pub(super) fn add(&mut self, period: Period) {
        (self.counts, self.period) = (self.get(period), period);
        self.counts[0] += 1;
    }

    fn remove(&mut self, period: Period) {
        let age = usize::try_from(self.period.0 - period.0).unwrap_or(usize::MAX);
        if let Some(count) = self.counts.get_mut(age) {
            *count -= 1;
        }
    }
}

/// The limit on the recent attempts of a partition.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// The current period, and when it began.
    period: (Period, Instant),
    /// The time that the last record has needed. Zero if the log has been idle since.
    waited: Duration,
    committed_at: Instant,
    running: Recent,
    limit: usize,
    limit_min: usize,
    /// The time that a record needs without load.
    usual: Option<Duration>,
    next_step: Instant,
    congested_at: Option<Instant>,
    /// Set while invocations wait for the limit: when to try again.
    retry_at: Option<Instant>,
}

impl Pacer {
    pub(super) fn new(limit_min: usize, now: Instant) -> Self {
        Self {
            period: (Period::default(), now),
            waited: Duration::ZERO,
            committed_at: now,
            running: Recent::default(),
            limit: limit_min,
            limit_min,
            usual: None,
            next_step: now,
            congested_at: None,
            retry_at: None,
        }
    }

    /// A record was applied `waited` after it was appended. `is_full` tells whether the queue of commands is full.
    pub(crate) fn on_commit(&mut self, waited: Duration, is_full: bool, now: Instant) {
        let usual = self.usual.map_or(waited, |usual| usual.min(waited));
        (self.usual, self.waited, self.committed_at) = (Some(usual), waited, now);
        self.advance(now);
        if now < self.next_step {
            return;
        }
        let (delay, delay_max) = (waited - usual, usual + DELAY_MAX);
        if delay <= delay_max && !is_full {
            let divisor = if delay < delay_max / 4 { 1 } else { 8 };
            return self.raise(divisor, now);
        }
        if self.limit < 2 * self.limit_min {
            // Perhaps a disk or a link has become slower.
            self.usual = Some(usual + USUAL_DRIFT);
        }
        self.limit = (self.limit.min(self.recent()) * 7 / 8).max(self.limit_min);
        self.congested_at = Some(now);
        self.next_step = now + STEP;
    }

    /// No record is on its way, although invocations may be ready.
    pub(super) fn on_idle(&mut self, now: Instant) {
        // A congested log has short gaps, too.
        let is_quiet = self.committed_at + self.waited * (COMMITS_A_PERIOD / 2) <= now;
        if self.retry_at.is_some() && is_quiet && self.next_step <= now {
            self.waited = Duration::ZERO;
            self.raise(1, now);
        }
    }

    /// Begins the next period if the current one is over.
    pub(super) fn advance(&mut self, now: Instant) {
        let (Period(number), begun) = self.period;
        let length = (self.waited * COMMITS_A_PERIOD).clamp(PERIOD, PERIOD_MAX);
        if begun + length <= now {
            let periods = if begun + 2 * length <= now { 2 } else { 1 };
            self.period = (Period(number + periods), now);
        }
    }

    fn raise(&mut self, divisor: usize, now: Instant) {
        // A limit that is far from being used says nothing about the capacity.
        if self.limit <= 2 * self.recent() {
            self.limit += self.limit.div_ceil(divisor);
            self.next_step = now + STEP;
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.recent() < self.limit
    }

    /// Notes whether ready invocations wait for the limit.
    pub(super) fn set_waiting(&mut self, is_waiting: bool, now: Instant) {
        self.retry_at = is_waiting.then(|| now + STEP);
    }

    /// When invocations that wait for the limit try again.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Whether invocations wait because the partition is at its capacity.
    pub(crate) fn is_saturated(&self, now: Instant) -> bool {
        self.is_congested(now) && self.retry_at.is_some()
    }

    pub(crate) fn is_congested(&self, now: Instant) -> bool {
        (self.congested_at).is_some_and(|at| now < at + CONGESTION_LASTS)
    }

    pub(super) fn period(&self) -> Period {
        self.period.0
    }

    pub(super) fn on_start(&mut self, period: Period) {
        self.running.add(period);
    }

    pub(super) fn on_end(&mut self, started_in: Period) {
        self.running.remove(started_in);
    }

    fn recent(&self) -> usize {
        self.running.get(self.period()).iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The attempts that run at the end of a minute, if a record needs `base` and a millisecond for every ten of them.
    fn settled(base: Duration) -> usize {
        let mut now = abide_clock::now();
        let mut pacer = Pacer::new(8, now);
        pacer.on_commit(ms(1), false, now);
        let (end, mut running) = (now + ms(60_000), 0);
        while now < end {
            let period = pacer.period();
            running = 0;
            while pacer.has_room() {
                pacer.on_start(period);
                running += 1;
            }
            let waited = base + ms(running as u64 / 10);
            now += waited.min(STEP);
            pacer.on_commit(waited, false, now);
            (0..running).for_each(|_| pacer.on_end(period));
        }
        running
    }

    #[test]
    fn the_limit_settles_where_records_begin_to_wait() {
        assert!((400..=600).contains(&settled(ms(1))));
    }

    #[test]
    fn a_link_that_has_become_slower_does_not_keep_the_limit_at_its_minimum() {
        assert!(12 <= settled(ms(300)));
    }

    #[test]
    fn slow_handlers_do_not_use_up_the_limit() {
        let now = abide_clock::now();
        let mut pacer = Pacer::new(1, now);
        let period = pacer.period();
        pacer.on_start(period);
        pacer.advance(now + PERIOD);
        assert!(!pacer.has_room());
        pacer.advance(now + 2 * PERIOD);
        assert!(pacer.has_room());
        pacer.on_start(pacer.period());
        pacer.on_end(period);
        assert!(!pacer.has_room());
    }

    #[test]
    fn attempts_that_wait_for_slow_commits_stay_recent() {
        let now = abide_clock::now();
        let mut pacer = Pacer::new(1, now);
        pacer.on_commit(ms(1), false, now);
        pacer.on_start(pacer.period());
        for commits in 1..=COMMITS_A_PERIOD {
            pacer.on_commit(PERIOD, false, now + PERIOD * commits);
        }
        assert!(!pacer.has_room());
    }

    #[test]
    fn only_congestion_makes_a_partition_saturated() {
        let now = abide_clock::now();
        let mut pacer = Pacer::new(1, now);
        pacer.on_commit(ms(1), false, now);
        pacer.set_waiting(true, now);
        assert!(!pacer.is_saturated(now));
        pacer.on_commit(ms(100), false, now);
        assert!(pacer.is_saturated(now));
        assert!(!pacer.is_saturated(now + CONGESTION_LASTS));
    }
}
