//! Starts only as many attempts as the partition can carry.
//!
//! More attempts than that add delay and memory, and no throughput. The sign is the time until a record is applied, which
//! grows when CPUs, disks or links are saturated. The limit applies to recent attempts only, so that slow handlers do not use
//! it up. Start at [`Pacer::on_commit`].

use std::time::Duration;

use abide_clock::Instant;

/// An attempt is recent in the period of its start and in the next one.
pub(super) const PERIOD: Duration = Duration::from_millis(500);
/// The partition is congested if a record needs twice the usual time and this in addition.
const DELAY_MAX: Duration = Duration::from_millis(50);
/// The pause between two changes of the limit.
const STEP: Duration = Duration::from_millis(20);
/// Congestion explains a wait for this long. It comes and goes while the limit follows the capacity.
const CONGESTION_LASTS: Duration = Duration::from_secs(2);

/// The number of a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Period(u64);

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
    begun: Instant,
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
            begun: now,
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
        self.usual = Some(usual);
        if now < self.next_step {
            return;
        }
        let (delay, delay_max) = (waited - usual, usual + DELAY_MAX);
        if delay <= delay_max && !is_full {
            let divisor = if delay < delay_max / 4 { 1 } else { 8 };
            return self.raise(divisor, now);
        }
        if self.limit == self.limit_min {
            // The load is not the cause. Perhaps a disk or a link has become slower.
            self.usual = Some(usual + delay / 16);
        }
        self.limit = (self.limit.min(self.recent(now)) * 7 / 8).max(self.limit_min);
        self.congested_at = Some(now);
        self.next_step = now + STEP;
    }

    /// No record is on its way, although invocations may be ready.
    pub(super) fn on_idle(&mut self, now: Instant) {
        if self.retry_at.is_some() && self.next_step <= now {
            self.raise(1, now);
        }
    }

    fn raise(&mut self, divisor: usize, now: Instant) {
        // A limit that is far from being used says nothing about the capacity.
        if self.limit <= 2 * self.recent(now) {
            self.limit += self.limit.div_ceil(divisor);
            self.next_step = now + STEP;
        }
    }

    pub(super) fn has_room(&self, now: Instant) -> bool {
        self.recent(now) < self.limit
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
    pub(super) fn is_saturated(&self, now: Instant) -> bool {
        let is_congested = (self.congested_at).is_some_and(|at| now < at + CONGESTION_LASTS);
        is_congested && self.retry_at.is_some()
    }

    pub(super) fn period(&self, now: Instant) -> Period {
        let periods = now.saturating_duration_since(self.begun).as_millis() / PERIOD.as_millis();
        Period(u64::try_from(periods).unwrap_or(u64::MAX))
    }

    pub(super) fn on_start(&mut self, period: Period) {
        self.running.add(period);
    }

    pub(super) fn on_end(&mut self, started_in: Period) {
        self.running.remove(started_in);
    }

    fn recent(&self, now: Instant) -> usize {
        self.running.get(self.period(now)).iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The attempts that run at the end of ten seconds, if a record needs `base` and a millisecond for every ten of them.
    fn settled(base: Duration) -> usize {
        let mut now = abide_clock::now();
        let mut pacer = Pacer::new(8, now);
        pacer.on_commit(ms(1), false, now);
        let (end, mut running) = (now + ms(10_000), 0);
        while now < end {
            let period = pacer.period(now);
            running = 0;
            while pacer.has_room(now) {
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
    fn a_link_that_has_become_slower_is_not_congestion_for_long() {
        assert!(20 <= settled(ms(300)));
    }

    #[test]
    fn slow_handlers_do_not_use_up_the_limit() {
        let now = abide_clock::now();
        let mut pacer = Pacer::new(1, now);
        let period = pacer.period(now);
        pacer.on_start(period);
        assert!(!pacer.has_room(now + PERIOD));
        assert!(pacer.has_room(now + 2 * PERIOD));
        pacer.on_start(pacer.period(now + 2 * PERIOD));
        pacer.on_end(period);
        assert!(!pacer.has_room(now + 2 * PERIOD));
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
