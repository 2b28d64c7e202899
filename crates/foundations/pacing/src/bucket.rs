//! A token bucket, which limits how often something starts. It needs no timers, and stores a single point in time.
//!
//! This is the generic cell rate algorithm. Each start moves [`TokenBucket::full_at`] one interval later. A start is
//! allowed if that leaves this time at most one burst ahead of now. No period therefore has more starts than the rate
//! allows plus one burst.
//!
//! For example, with 10 starts a second and a burst of 3, a full bucket allows three at once, then one every 100 ms.

use std::num::NonZeroU32;
use std::time::Duration;

use abide_clock::Instant;

/// A rate and its burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RefillRate {
    interval: Duration,
    /// The size of the bucket, as the time that the rate needs to fill it. At least one interval.
    burst: Duration,
}

impl RefillRate {
    /// A rate of one start per `interval`. The bucket holds the starts that accumulate during `burst`, and at least
    /// one.
    pub fn new(interval: Duration, burst: Duration) -> Self {
        let interval = interval.max(Duration::from_nanos(1));
        let burst = burst.max(interval);
        Self { interval, burst }
    }

    /// A rate of one start per `interval`, with a bucket that holds this number of `starts`.
    pub fn with_starts(interval: Duration, starts: NonZeroU32) -> Self {
        let interval = interval.max(Duration::from_nanos(1));
        Self::new(interval, interval * starts.get())
    }

    /// The number of starts that can come at once.
    fn starts(self) -> u32 {
        u32::try_from(self.burst.as_nanos() / self.interval.as_nanos()).unwrap_or(u32::MAX)
    }
}

/// A token bucket, in which each token allows one start.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TokenBucket {
    refill: RefillRate,
    /// When the bucket will be full again. In the past if it is full.
    next: Instant,
}

impl TokenBucket {
    /// A bucket that is empty at `at`, and fills from then on.
    pub fn empty(refill: RefillRate, at: Instant) -> Self {
        Self::full(refill, at + refill.burst)
    }

    /// A bucket that is full at `at`.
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

    /// The time by which this number of further `starts` is possible, if each is used as soon as it is available.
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

    /// Returns a bucket with another rate. The starts that are available now stay available, up to the new burst.
    #[must_use]
    pub fn adjusted(&self, refill: RefillRate, now: Instant) -> Self {
        // The conversion keeps only whole starts. At three a day, it could discard eight hours of waiting.
        if refill == self.refill {
            return self.clone();
        }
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
