//! Limits how often something starts, with one point in time instead of a list of starts.
//!
//! This is the generic cell rate algorithm: each start moves [`TokenBucket::full_at`] by one interval, and a start may come
//! up to the burst before that time. In any period, at most the starts of one burst come on top of the rate. It needs
//! no timers.

use std::num::NonZeroU32;
use std::time::Duration;

use abide_clock::Instant;

/// A rate and its burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RefillRate {
    interval: Duration,
    /// The starts of this time can come at once. At least one interval.
    burst: Duration,
}

impl RefillRate {
    /// One start per `interval`. The starts of `burst` can come at once, and at least one.
    pub fn new(interval: Duration, burst: Duration) -> Self {
        let interval = interval.max(Duration::from_nanos(1));
        let burst = burst.max(interval);
        Self { interval, burst }
    }

    /// One start per `interval`. `starts` can come at once.
    pub fn with_starts(interval: Duration, starts: NonZeroU32) -> Self {
        let interval = interval.max(Duration::from_nanos(1));
        Self::new(interval, interval * starts.get())
    }

    /// The number of starts that can come at once.
    fn starts(self) -> u32 {
        u32::try_from(self.burst.as_nanos() / self.interval.as_nanos()).unwrap_or(u32::MAX)
    }
}

/// The starts that a rate allows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TokenBucket {
    refill: RefillRate,
    /// When the next start is due if starts are evenly spaced. In the past if the full burst is available.
    next: Instant,
}

impl TokenBucket {
    /// A bucket without starts at `at`. It fills from then on.
    pub fn empty(refill: RefillRate, at: Instant) -> Self {
        Self::full(refill, at + refill.burst)
    }

    /// A bucket with the whole burst at `at`.
    pub fn full(refill: RefillRate, at: Instant) -> Self {
        Self { refill, next: at }
    }

    /// When the next start is possible.
    pub fn opens_at(&self) -> Instant {
        let early = self.refill.burst - self.refill.interval;
        self.next.checked_sub(early).unwrap_or(self.next)
    }

    /// The number of starts that are possible now.
    pub fn available(&self, now: Instant) -> u32 {
        let opens_at = self.opens_at();
        if now < opens_at {
            return 0;
        }
        let more = (now - opens_at).as_nanos() / self.refill.interval.as_nanos();
        let more = u32::try_from(more).unwrap_or(u32::MAX);
        more.saturating_add(1).min(self.refill.starts())
    }

    /// When `starts` starts have become possible, if each is used at once.
    pub fn available_at(&self, starts: u32) -> Instant {
        self.opens_at() + self.refill.interval * starts.saturating_sub(1)
    }

    /// When the full burst is available. From then on, a [full](Self::full) bucket can replace this one.
    pub fn full_at(&self) -> Instant {
        self.next
    }

    /// Checks that a start is possible now. The error is the time until it is.
    pub fn check(&self, now: Instant) -> Result<(), Duration> {
        let wait = self.opens_at().saturating_duration_since(now);
        if wait.is_zero() { Ok(()) } else { Err(wait) }
    }

    /// Counts a start. The caller has checked that it is possible.
    pub fn take(&mut self, now: Instant) {
        self.next = self.next.max(now) + self.refill.interval;
    }

    /// Takes back the last start, which did not happen.
    pub fn give_back(&mut self) {
        let earlier = self.next.checked_sub(self.refill.interval);
        self.next = earlier.unwrap_or(self.next);
    }

    /// Continues with another rate. What is available stays available, up to the new burst.
    #[must_use]
    pub fn adjusted(&self, refill: RefillRate, now: Instant) -> Self {
        let missing = self.next.saturating_duration_since(now).as_nanos();
        let missing = missing.div_ceil(self.refill.interval.as_nanos());
        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        let available = self.refill.starts().saturating_sub(missing);
        let early = refill.interval * available.min(refill.starts());
        Self::full(refill, now + (refill.burst - early))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn refill(per_second: u32, burst: u32) -> RefillRate {
        let interval = Duration::from_secs(1) / per_second;
        RefillRate::with_starts(interval, NonZeroU32::new(burst).unwrap())
    }

    /// The starts until `end`, if as many as possible start, each up to `late` milliseconds after it could.
    fn starts(bucket: &mut TokenBucket, begin: Instant, end: Duration, late: &[u64]) -> Vec<Duration> {
        let mut now = begin;
        let mut starts = Vec::new();
        for late in late.iter().cycle() {
            now = now.max(bucket.opens_at() + Duration::from_millis(*late));
            if now - begin >= end {
                return starts;
            }
            bucket.take(now);
            starts.push(now - begin);
        }
        starts
    }

    #[test]
    fn a_quiet_time_allows_a_burst() {
        let now = abide_clock::now();
        let mut bucket = TokenBucket::empty(refill(10, 3), now);
        let begun = now + Duration::from_secs(5);
        let starts = starts(&mut bucket, begun, Duration::from_millis(250), &[0]);
        let millis: Vec<u128> = starts.iter().map(Duration::as_millis).collect();
        assert_eq!(millis, [0, 0, 0, 100, 200]);
    }

    #[test]
    fn a_new_rate_keeps_what_was_used() {
        let now = abide_clock::now();
        let mut bucket = TokenBucket::empty(refill(1, 4), now);
        let now = now + Duration::from_secs(60);
        for _ in 0..3 {
            bucket.take(now);
        }
        let mut faster = bucket.adjusted(refill(10, 9), now);
        let starts = starts(&mut faster, now, Duration::from_millis(250), &[0]);
        let millis: Vec<u128> = starts.iter().map(Duration::as_millis).collect();
        assert_eq!(millis, [0, 100, 200]);
    }

    proptest! {
        /// The burst makes up for starts that are late, and no second has more than the rate and the burst.
        #[test]
        fn the_rate_is_never_exceeded_and_used(late in prop::collection::vec(0..40u64, 1..20)) {
            let now = abide_clock::now();
            let mut bucket = TokenBucket::empty(refill(100, 10), now);
            let starts = starts(&mut bucket, now, Duration::from_secs(10), &late);
            prop_assert!(starts.len() >= 985, "{}", starts.len());
            for (index, start) in starts.iter().enumerate() {
                let within = starts[index..].iter().take_while(|other| **other < *start + Duration::from_secs(1));
                prop_assert!(within.count() <= 110);
            }
        }
    }
}
