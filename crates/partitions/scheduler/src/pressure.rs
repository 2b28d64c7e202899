//! Estimates how much work can be in progress before it begins to queue. The congestion window and the gate for slow
//! services both use this estimator.
//!
//! It follows delay-based congestion control. As in CoDel (RFC 8289), only the least delay of an interval counts,
//! because a queue that empties is harmless. As in TCP (RFC 5681), the limit doubles until there is a queue. It then
//! falls by an eighth in each step, and afterwards grows slowly for a while. Start at [`Pressure::adjust`].

use std::time::Duration;

use abide_clock::Instant;

/// After a queue, the limit grows slowly for this long, plus four times the delay that showed the queue. That delay is
/// capped at the same value, so the total is one to five seconds.
const CAREFUL_FOR: Duration = Duration::from_secs(1);

/// How to judge one kind of delay.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// A delay shows a queue if it is at least twice the usual delay plus this. For example, with a usual delay of 5 ms
    /// and a target of 50 ms, a queue begins at 60 ms.
    pub(crate) target: Duration,
    /// The pause between two changes of the limit.
    pub(crate) step: Duration,
    /// Whether a delay that stays high even at the lowest limit becomes the usual delay at once.
    pub(crate) adopts_delays: bool,
}

/// A limit on the work in progress, which adapts to the delays of that work.
#[derive(Debug)]
pub(crate) struct Pressure {
    policy: Policy,
    limit: usize,
    limit_min: usize,
    /// The delay without a queue.
    usual: Option<Duration>,
    /// The least delay since the last step.
    least: Option<Duration>,
    next_step: Instant,
    careful_until: Instant,
}

impl Pressure {
    pub(crate) fn new(policy: Policy, limit: usize, limit_min: usize, now: Instant) -> Self {
        Self {
            policy,
            limit: limit.max(limit_min),
            limit_min,
            usual: None,
            least: None,
            next_step: now,
            careful_until: now,
        }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// The shortest delay that shows a queue.
    pub(crate) fn late(&self) -> Duration {
        2 * self.usual.unwrap_or_default() + self.policy.target
    }

    pub(crate) fn observe(&mut self, delay: Duration) {
        for least in [&mut self.usual, &mut self.least] {
            *least = Some(least.map_or(delay, |least| least.min(delay)));
        }
    }

    /// Raises the usual delay to `delay`, if so little work is in progress that it cannot be the cause. A disk, a link
    /// or the handler has then become slower.
    pub(crate) fn adopt(&mut self, delay: Duration, used: usize) {
        if used < 2 * self.limit_min {
            self.usual = self.usual.max(Some(delay));
        }
    }

    /// Adjusts the limit, at most once in a step. `used` is the amount of work in progress.
    ///
    /// If no delay was observed in the step, a limit that is in use grows, unless there was a queue recently. Work that
    /// is merely slow must not be held back.
    pub(crate) fn adjust(&mut self, used: usize, now: Instant) {
        let is_careful = now < self.careful_until;
        if now < self.next_step || is_careful && self.least.is_none() {
            return;
        }
        let usual = self.usual.unwrap_or_default();
        let delay = self.least.take().unwrap_or(usual);
        let excess = delay.saturating_sub(usual);
        let excess_max = self.late() - usual;
        self.next_step = now + self.policy.step;
        if excess_max <= excess {
            if self.policy.adopts_delays {
                self.adopt(delay, used.max(self.limit));
            }
            self.limit = (self.limit.min(used) * 7 / 8).max(self.limit_min);
            self.careful_until = now + CAREFUL_FOR + 4 * delay.min(CAREFUL_FOR);
        // A limit that is far from being used says nothing about the capacity.
        } else if self.limit <= 2 * used {
            let has_room = !is_careful && excess < excess_max / 4;
            self.limit += self.limit.div_ceil(if has_room { 1 } else { 8 });
            if !has_room {
                // Wait for the effect of the higher limit, which shows only after one delay.
                self.next_step = self.next_step.max(now + delay);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn pressure(now: Instant) -> Pressure {
        let policy = Policy { target: 50 * MS, step: 20 * MS, adopts_delays: true };
        Pressure::new(policy, 8, 8, now)
    }

    /// The limit after a minute, if each delay is `base` and a millisecond for every ten in progress.
    fn settled(base: Duration) -> usize {
        let begun = abide_clock::now();
        let mut pressure = pressure(begun);
        pressure.observe(MS);
        for step in 0..3000 {
            let used = pressure.limit();
            pressure.observe(base + MS * (used as u32 / 10));
            pressure.adjust(used, begun + 20 * step * MS);
        }
        pressure.limit()
    }

    #[test]
    fn the_limit_settles_where_a_queue_begins() {
        assert!((400..=600).contains(&settled(MS)));
    }

    #[test]
    fn a_link_that_has_become_slower_does_not_keep_the_limit_at_its_minimum() {
        assert!(settled(300 * MS) >= 1000);
    }

    #[test]
    fn one_quick_delay_in_a_step_shows_that_there_is_no_queue() {
        let now = abide_clock::now();
        let mut pressure = pressure(now);
        for delay in [900, 1, 900] {
            pressure.observe(delay * MS);
        }
        pressure.adjust(8, now);
        assert_eq!(pressure.limit(), 16);
    }

    #[test]
    fn silence_raises_the_limit_unless_there_was_a_queue_recently() {
        let now = abide_clock::now();
        let mut pressure = pressure(now);
        pressure.observe(MS);
        pressure.adjust(8, now);
        pressure.adjust(16, now + 20 * MS);
        assert_eq!(pressure.limit(), 32);
        pressure.observe(100 * MS);
        for at in [40, 1400] {
            pressure.adjust(32, now + at * MS);
            assert_eq!(pressure.limit(), 28);
        }
        pressure.adjust(28, now + 1440 * MS);
        assert_eq!(pressure.limit(), 56);
    }
}
