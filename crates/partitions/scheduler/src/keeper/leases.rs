//! Adapts the leases of the keeper to the round trips between nodes and to the duration of commits.
//!
//! A successor has to wait until the leases of the former keeper have ended, so the keeper stores their lengths in the
//! log. Start at [`LeaseControl::adapt`].
//!
//! **Invariant:** no grant that is still valid has longer leases than the stored ones. Longer leases are stored before
//! they are used, and shorter ones are used for a whole period before they are stored.

use std::num::NonZeroU32;
use std::time::Duration;

use abide_clock::Instant;
use abide_pacing::RefillRate;
use abide_schema::Rate;
use abide_state_machine::proto::KeeperLeases;

/// How long a granted start is valid, and how long a keeper may grant after a record. Longer leases tolerate slower
/// nodes. Shorter ones leave more of the burst, and shorten the pause after a keeper has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Leases {
    /// The time from a leader's request until the granted starts expire.
    pub start: Duration,
    /// The time from the append of a committed record until the keeper stops granting, unless it commits another one.
    pub keeper: Duration,
}

/// The shortest leases, which suffice on a local network.
pub const LEASES: Leases = Leases { start: Duration::from_millis(100), keeper: Duration::from_millis(300) };
/// The longest leases.
const LEASES_MAX: Leases = Leases { start: Duration::from_secs(2), keeper: Duration::from_secs(8) };
/// Leases shrink at most once in this time. It is long enough for all leases of the previous period to end.
const PERIOD: Duration = LEASES_MAX.start.saturating_add(LEASES_MAX.keeper);
/// This many slow commits in a row make the leases longer.
const COMMITS: usize = 3;

/// Chooses the leases of one keeper.
#[derive(Debug)]
pub struct LeaseControl {
    /// The leases for new grants.
    used: Leases,
    /// A successor waits at least as long as these leases.
    stored: Leases,
    /// The leases in a command that is proposed but not applied.
    proposed: Option<Leases>,
    /// The longest leases that were needed in the current period.
    peak: Leases,
    period_end: Instant,
    /// How long the last commits took.
    commits: [Duration; COMMITS],
}

impl LeaseControl {
    /// Begins at `now` with the leases that former keepers have stored.
    pub fn new(stored: Leases, now: Instant) -> Self {
        Self {
            used: stored,
            stored,
            proposed: None,
            peak: LEASES,
            period_end: now + PERIOD,
            commits: [Duration::ZERO; COMMITS],
        }
    }

    /// The leases for new grants.
    pub fn used(&self) -> Leases {
        self.used
    }

    /// Notes that a record was applied, whose commit `took` this long. `stored` are the leases that the partition has
    /// stored after it.
    pub fn on_commit(&mut self, took: Duration, stored: Leases) {
        self.commits.rotate_left(1);
        self.commits[COMMITS - 1] = took;
        if self.proposed.take_if(|proposed| *proposed == stored).is_some() {
            self.stored = stored;
        }
    }

    /// Adapts the leases to `round_trip` and to the recent commits, as far as the invariant allows. Returns the leases
    /// that the caller has to propose for storing, if there are any.
    pub fn adapt(&mut self, round_trip: Duration, now: Instant) -> Option<Leases> {
        let commit = self.commits.into_iter().min().unwrap_or_default();
        let needed = Leases::needed(round_trip, commit);
        self.peak = self.peak.max(needed);
        self.used = self.used.max(needed.min(self.stored));
        if self.proposed.is_some() {
            return None;
        }
        let mut wanted = self.stored.max(needed);
        if wanted == self.stored && self.period_end <= now {
            // Within a period, the used leases only grow.
            wanted = self.used;
            self.used = self.used.min(self.peak);
            self.peak = needed;
            self.period_end = now + PERIOD;
        }
        self.proposed = (wanted != self.stored).then_some(wanted);
        self.stored = self.stored.min(wanted);
        self.proposed
    }
}

impl Leases {
    /// The leases that are needed for these durations of a round trip and a commit.
    ///
    /// A start has to outlast the round trip of its request. A keeper renews its lease when half of it has passed, with
    /// a record that may have to wait for an earlier commit. Both leases are rounded up to 100 ms, so that they rarely
    /// change.
    pub(super) fn needed(round_trip: Duration, commit: Duration) -> Self {
        let rounded_up = |time: Duration| {
            let millis = time.as_millis().next_multiple_of(100);
            u64::try_from(millis).map_or(Duration::MAX, Duration::from_millis)
        };
        let needed = Self {
            start: rounded_up(round_trip * 3 / 2 + Duration::from_millis(40)),
            keeper: rounded_up(round_trip.max(commit) * 4 + Duration::from_millis(140)),
        };
        needed.max(LEASES).min(LEASES_MAX)
    }

    /// The rate and the size of the keeper's token bucket for a rule.
    ///
    /// A start can be used up to one lease after it was granted. More attempts can thus start in a period than were
    /// granted in it. The bucket is therefore smaller than the burst by the starts of one lease. For example, at 100 a
    /// second with a lease of 100 ms, a burst of 50 gives a bucket of 40.
    ///
    /// The default burst grows with the lease, because a leader asks only once in a round trip.
    pub(super) fn refill(self, rate: Rate, burst: Option<NonZeroU32>) -> RefillRate {
        let late = self.starts_within(rate);
        let default = || rate.default_burst().get().max(late.saturating_mul(2));
        let burst = burst.map_or_else(default, NonZeroU32::get);
        let burst = NonZeroU32::new(burst.saturating_sub(late));
        RefillRate::with_starts(rate.interval(), burst.unwrap_or(NonZeroU32::MIN))
    }

    /// The number of starts that a rate allows during the lease of one start.
    pub(super) fn starts_within(self, rate: Rate) -> u32 {
        let starts = self.start.as_nanos() / rate.interval().as_nanos().max(1);
        u32::try_from(starts).unwrap_or(u32::MAX)
    }

    fn max(self, other: Self) -> Self {
        Self { start: self.start.max(other.start), keeper: self.keeper.max(other.keeper) }
    }

    fn min(self, other: Self) -> Self {
        Self { start: self.start.min(other.start), keeper: self.keeper.min(other.keeper) }
    }
}

impl From<Option<KeeperLeases>> for Leases {
    fn from(stored: Option<KeeperLeases>) -> Self {
        stored.map_or(LEASES, |stored| Self {
            start: Duration::from_millis(stored.start_ms.into()),
            keeper: Duration::from_millis(stored.keeper_ms.into()),
        })
    }
}

impl From<Leases> for KeeperLeases {
    fn from(leases: Leases) -> Self {
        let millis = |lease: Duration| u32::try_from(lease.as_millis()).unwrap_or(u32::MAX);
        Self { start_ms: millis(leases.start), keeper_ms: millis(leases.keeper) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SLOW: Duration = Duration::from_millis(300);

    #[test]
    fn a_local_network_keeps_the_shortest_leases_despite_single_slow_commits() {
        let now = abide_clock::now();
        let mut control = LeaseControl::new(LEASES, now);
        for took in [900, 900, 40, 900, 900, 2] {
            control.on_commit(Duration::from_millis(took), LEASES);
            assert_eq!(control.adapt(Duration::from_millis(40), now), None);
            assert_eq!(control.used(), LEASES);
        }
    }

    #[test]
    fn leases_follow_a_slow_network_and_its_recovery() {
        let now = abide_clock::now();
        let mut control = LeaseControl::new(LEASES, now);
        let long = control.adapt(SLOW, now).expect("longer leases");
        assert!(long.start > SLOW && long.keeper / 2 > 2 * SLOW);
        control.on_commit(SLOW, long);
        assert_eq!((control.adapt(SLOW, now), control.used()), (None, long));
        let proposed = [1, 2, 3].map(|n| control.adapt(Duration::ZERO, now + PERIOD * n));
        assert_eq!((proposed, control.used()), ([None, None, Some(LEASES)], LEASES));
    }

    proptest! {
        #[test]
        fn a_successor_waits_for_each_grant_whenever_it_takes_over(
            former in 0..3_000u64,
            steps in prop::collection::vec((0..6_000u64, 0..12u32, any::<bool>()), 1..200),
        ) {
            let mut now = abide_clock::now();
            let former = Duration::from_millis(former);
            let mut stored = Leases::needed(former, former);
            let mut control = LeaseControl::new(stored, now);
            let mut grants = vec![(now, stored)];
            let mut proposed = None;
            for (passed, delay, commits) in steps {
                now += Duration::from_millis(passed);
                let delay = Duration::from_millis(1 << delay);
                if commits {
                    stored = proposed.take().unwrap_or(stored);
                    control.on_commit(delay, stored);
                }
                proposed = control.adapt(delay, now).or(proposed);
                grants.push((now, control.used()));
                grants.retain(|(at, leases)| now < *at + leases.keeper + leases.start);
                // A record in flight may be in the log of the successor.
                let found = stored.min(proposed.unwrap_or(stored));
                prop_assert!(grants.iter().all(|(_, leases)| leases.max(found) == found));
            }
        }
    }
}
