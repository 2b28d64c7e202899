//! The token bucket of one subject of a rule, at a leader that does not know what its predecessors have started.
//!
//! A former leader may have used all starts, so the bucket of a named subject is empty at the takeover. Under a
//! wildcard, that would also stop all subjects that were never used: at three a day, each new key would wait eight
//! hours. There, the bucket counts as empty only for [`EXACT_PERIOD`]. Then the subject has its burst, less what this
//! leader has started. No former leader has counted for a rate that is newer than the takeover, so its bucket begins
//! full. Start at [`RuleBucket::new`].
//!
//! **Invariant:** no [`EXACT_PERIOD`] has more starts than the rate and the burst allow. A period with starts of a
//! former leader ends while the empty bucket applies. A later one has only starts that this leader has counted.

use std::time::Duration;

use abide_clock::Instant;
use abide_pacing::{RefillRate, TokenBucket};

/// The period in which every rate holds even across a takeover.
const EXACT_PERIOD: Duration = Duration::from_secs(1);

/// When a leader has taken over the counting of starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Takeover {
    /// The time by which all former leaders have stopped counting. This leader counts from then on.
    pub(crate) begun: Instant,
    /// The time by which all starts that former leaders allowed have happened or expired.
    pub(crate) former_starts_end: Instant,
}

/// Whether former leaders may have used the starts of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RateOrigin {
    /// The rule had a rate at the takeover, and names its subject.
    #[default]
    InheritedName,
    /// The rule had a rate at the takeover, and its pattern has a wildcard, such as `client:*`.
    InheritedWildcard,
    /// The rule has got its rate since the takeover.
    New,
}

/// The remaining starts of a subject. The methods are those of [`TokenBucket`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RuleBucket {
    lasting: TokenBucket,
    /// Under a wildcard, the bucket that was empty at the takeover, and the time until which starts need it too.
    initial: Option<(TokenBucket, Instant)>,
}

impl RuleBucket {
    /// The bucket of a subject for which this leader has started nothing yet.
    pub(crate) fn new(refill: RefillRate, takeover: Takeover, origin: RateOrigin) -> Self {
        let empty = TokenBucket::empty(refill, takeover.begun);
        let full = TokenBucket::full(refill, takeover.begun);
        match origin {
            RateOrigin::InheritedName => Self { lasting: empty, initial: None },
            RateOrigin::InheritedWildcard => {
                let until = takeover.former_starts_end + EXACT_PERIOD;
                Self { lasting: full, initial: Some((empty, until)) }
            }
            RateOrigin::New => Self { lasting: full, initial: None },
        }
    }

    pub(crate) fn opens_at(&self) -> Instant {
        self.time_of(TokenBucket::opens_at)
    }

    pub(crate) fn available(&self, now: Instant) -> u32 {
        let available = self.lasting.available(now);
        match &self.initial {
            Some((initial, until)) if now < *until => available.min(initial.available(now)),
            _ => available,
        }
    }

    pub(crate) fn available_at(&self, starts: u32) -> Instant {
        self.time_of(|bucket| bucket.available_at(starts))
    }

    pub(crate) fn full_at(&self) -> Instant {
        self.time_of(TokenBucket::full_at)
    }

    pub(crate) fn take(&mut self, now: Instant) {
        self.buckets().for_each(|bucket| bucket.take(now));
    }

    pub(crate) fn give_back(&mut self) {
        self.buckets().for_each(TokenBucket::give_back);
    }

    #[must_use]
    pub(crate) fn adjusted(&self, refill: RefillRate, now: Instant) -> Self {
        let mut adjusted = self.clone();
        for bucket in adjusted.buckets() {
            *bucket = bucket.adjusted(refill, now);
        }
        adjusted
    }

    /// When an `event` has happened in each bucket that still applies.
    fn time_of(&self, event: impl Fn(&TokenBucket) -> Instant) -> Instant {
        let lasting = event(&self.lasting);
        match &self.initial {
            Some((initial, until)) => lasting.max(event(initial).min(*until)),
            None => lasting,
        }
    }

    fn buckets(&mut self) -> impl Iterator<Item = &mut TokenBucket> {
        let initial = self.initial.as_mut().map(|(bucket, _)| bucket);
        std::iter::once(&mut self.lasting).chain(initial)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::num::NonZeroU32;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// After each pause, all available starts are used. Then another leader may take over.
        #[test]
        fn no_second_has_more_than_the_rate_and_the_burst_whenever_leaders_change(
            rate in 1..20u32,
            burst in 1..60u32,
            steps in prop::collection::vec((0..1200u64, prop::bool::weighted(0.2)), 1..30),
        ) {
            let refill = RefillRate::with_starts(EXACT_PERIOD / rate, NonZeroU32::new(burst).unwrap());
            let take_over = |now| RuleBucket::new(refill, Takeover { begun: now, former_starts_end: now }, RateOrigin::InheritedWildcard);
            let mut now = abide_clock::now();
            let mut bucket = take_over(now);
            let mut starts = Vec::new();
            for (pause, changes_leader) in steps {
                now += Duration::from_millis(pause);
                for _ in 0..bucket.available(now) {
                    prop_assert!(bucket.opens_at() <= now);
                    bucket.take(now);
                    starts.push(now);
                }
                prop_assert!(bucket.opens_at() > now);
                starts.retain(|start| now < *start + EXACT_PERIOD);
                prop_assert!(starts.len() <= (rate + burst) as usize);
                if changes_leader {
                    bucket = take_over(now);
                }
            }
        }
    }
}
