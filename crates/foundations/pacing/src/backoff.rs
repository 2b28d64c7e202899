//! Pauses between retries. They are random, so that tasks that failed together do not retry together.
//!
//! A library for retries would not take its randomness from `abide-clock`, so the simulation could not replay it.

use std::ops::Range;
use std::time::Duration;

use abide_clock::{random, sleep};

/// Exponential back-off: pauses that double up to a limit. Each pause is shortened at random by up to a half.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Backoff {
    /// Creates a back-off whose pauses grow from `first` to `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, next: first }
    }

    /// Sleeps for the next pause. If the future is dropped before the pause ends, the following pause does not double.
    pub async fn wait(&mut self) {
        sleep(self.pause()).await;
        self.grow();
    }

    /// Returns the next pause, for a caller that waits by itself.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause();
        self.grow();
        pause
    }

    /// Begins with the first pause again, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    fn pause(&self) -> Duration {
        jittered(self.next.min(self.longest), 0.5..1.0)
    }

    fn grow(&mut self) {
        self.next = self.next.saturating_mul(2).min(self.longest);
    }
}

/// Multiplies `pause` by a random factor in the range `factors`.
pub fn jittered(pause: Duration, factors: Range<f64>) -> Duration {
    pause.mul_f64(factors.start + random::fraction() * (factors.end - factors.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn pauses_double_up_to_the_limit_until_a_reset() {
        let mut backoff = Backoff::new(10 * MS, 50 * MS);
        for _ in 0..2 {
            for longest in [10, 20, 40, 50, 50].map(|millis| millis * MS) {
                let pause = backoff.next_pause();
                assert!((longest / 2..=longest).contains(&pause), "{pause:?}");
            }
            backoff.reset();
        }
    }

    #[test]
    fn pauses_differ() {
        let pause = || jittered(1000 * MS, 1.0..1.5);
        let pauses: Vec<_> = (0..20).map(|_| pause()).collect();
        assert!(pauses.iter().any(|pause| *pause != pauses[0]));
        let allowed = 1000 * MS..=1500 * MS;
        assert!(pauses.iter().all(|pause| allowed.contains(pause)));
    }
}
