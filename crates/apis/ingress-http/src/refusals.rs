//! Repeats the refusals of leaders, so that most requests of an overload cost little more than their parsing.
//!
//! After a refusal, the ingress forwards about one request for the same target whenever another has been served, and refuses the
//! others by itself. It forwards slightly more, so leaders keep refusing some until the overload ends. If congested leaders refuse
//! many keys of a handler, their refusals apply to all its keys. Start at [`Refusals::repeats`].

use std::hash::{BuildHasher as _, Hash};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::{HashKeys, HashMap};
use parking_lot::Mutex;

/// The credit that it takes to forward a request, and the credit that a served and a refused one add.
const FORWARD_COST: u64 = 64;
const SERVED_CREDIT: u64 = 68;
const REFUSED_CREDIT: u64 = 1;
/// A refusal is valid for this long, and for some of its round trips. Otherwise it would expire before a slow node has the next.
const VALID_FOR: Duration = Duration::from_millis(100);
const VALID_ROUND_TRIPS: u32 = 4;
/// Not longer than `Retry-After` says.
const VALID_FOR_MAX: Duration = Duration::from_secs(1);
/// Refusals of more keys in one period show that the cause is not a few busy keys.
const BUSY_KEYS_MAX: usize = 32;
const KEYS_PERIOD: Duration = Duration::from_secs(1);
/// The targets that are remembered.
const TARGETS_MAX: usize = 4096;

/// The hashes that identify requests which a leader would treat alike.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct LoadTarget {
    handler: u64,
    key: Option<u64>,
    /// Whether they cannot repeat accepted requests.
    is_new: bool,
}

impl LoadTarget {
    fn any_key(self) -> Self {
        Self { key: None, ..self }
    }
}

/// The recent refusals of leaders.
#[derive(Default)]
pub(crate) struct Refusals {
    keys: HashKeys,
    /// Whether `recent` has entries. Saves the lock without an overload.
    has_any: AtomicBool,
    recent: Mutex<HashMap<LoadTarget, Refusal>>,
    refused_keys: Mutex<RefusedKeys>,
}

struct Refusal {
    until: Instant,
    credit: u64,
}

/// The first keys of each handler that congested leaders have refused in this period.
#[derive(Default)]
struct RefusedKeys {
    period_end: Option<Instant>,
    by_handler: HashMap<u64, Vec<u64>>,
}

impl RefusedKeys {
    /// Counts a key. Returns whether its handler has more than a few.
    fn add(&mut self, handler: u64, key: u64, now: Instant) -> bool {
        if self.period_end.is_none_or(|end| end <= now) {
            self.period_end = Some(now + KEYS_PERIOD);
            self.by_handler.clear();
        }
        let keys = self.by_handler.entry(handler).or_default();
        if keys.len() <= BUSY_KEYS_MAX && !keys.contains(&key) {
            keys.push(key);
        }
        BUSY_KEYS_MAX < keys.len()
    }
}

impl Refusals {
    pub(crate) fn target(&self, handler: impl Hash, key: Option<&str>, is_new: bool) -> LoadTarget {
        LoadTarget {
            handler: self.keys.hash_one((handler, is_new)),
            key: key.map(|key| self.keys.hash_one(key)),
            is_new,
        }
    }

    /// A leader has refused a request that was forwarded at `since`.
    pub(crate) fn add(
        &self,
        mut target: LoadTarget,
        is_congested: bool,
        since: Instant,
        now: Instant,
    ) {
        // Only the leader recognizes a repeated request. It gets them all while it has the time.
        if !target.is_new && !is_congested {
            return;
        }
        if is_congested
            && let Some(key) = target.key
            && self.refused_keys.lock().add(target.handler, key, now)
        {
            target = target.any_key();
        }
        let until = now + VALID_FOR_MAX.min(VALID_FOR + (now - since) * VALID_ROUND_TRIPS);
        let mut recent = self.recent.lock();
        if TARGETS_MAX <= recent.len() {
            recent.clear();
        }
        let refusal = recent.entry(target).or_insert(Refusal { until, credit: 0 });
        refusal.until = refusal.until.max(until);
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// A forwarded request has ended without a refusal.
    pub(crate) fn on_served(&self, target: LoadTarget, now: Instant) {
        self.with_credit(target, now, |credit| *credit += SERVED_CREDIT);
    }

    /// Whether to refuse a request without asking its leader.
    pub(crate) fn repeats(&self, target: LoadTarget, now: Instant) -> bool {
        let refuses = |credit: &mut u64| {
            let left = credit.checked_sub(FORWARD_COST);
            *credit = left.unwrap_or(*credit + REFUSED_CREDIT);
            left.is_none()
        };
        self.with_credit(target, now, refuses).unwrap_or(false)
    }

    /// Returns `None` if no valid refusal applies to the target.
    fn with_credit<T>(
        &self,
        target: LoadTarget,
        now: Instant,
        change: impl FnOnce(&mut u64) -> T,
    ) -> Option<T> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let mut recent = self.recent.lock();
        for target in [target.any_key(), target] {
            match recent.get_mut(&target) {
                Some(refusal) if now < refusal.until => return Some(change(&mut refusal.credit)),
                Some(_) => _ = recent.remove(&target),
                None => {}
            }
        }
        self.has_any.store(!recent.is_empty(), Ordering::Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn after_a_refusal_requests_are_forwarded_a_little_faster_than_they_are_served() {
        let (refusals, now) = (Refusals::default(), abide_clock::now());
        let target = refusals.target("greet", None, true);
        let forwarded = |of| (0..of).filter(|_| !refusals.repeats(target, now)).count();
        refusals.add(target, false, now, now);
        assert!(!refusals.repeats(refusals.target("other", None, true), now));
        assert_eq!(forwarded(650), 10);
        (0..160).for_each(|_| refusals.on_served(target, now));
        assert_eq!(forwarded(200), 170);
    }

    #[test]
    fn a_slow_refusal_lasts_longer_but_at_most_a_second() {
        for (took, lasts) in [(0, 100), (100, 500), (5000, 1000)] {
            let (refusals, since) = (Refusals::default(), abide_clock::now());
            let (target, now) = (refusals.target("greet", None, true), since + took * MS);
            refusals.add(target, false, since, now);
            assert!(refusals.repeats(target, now + (lasts - 1) * MS), "{took}");
            assert!(!refusals.repeats(target, now + lasts * MS), "{took}");
        }
    }

    #[test]
    fn requests_that_may_be_repetitions_reach_a_leader_unless_it_is_congested() {
        let (refusals, now) = (Refusals::default(), abide_clock::now());
        let target = refusals.target("greet", None, false);
        for is_congested in [false, true] {
            refusals.add(target, is_congested, now, now);
            assert_eq!(refusals.repeats(target, now), is_congested);
        }
    }

    /// Whether another key is refused after 200 refusals of `keys` keys in turn, one in each `interval`.
    fn refuses_another_key(keys: usize, is_congested: bool, interval: Duration) -> bool {
        let (refusals, mut now) = (Refusals::default(), abide_clock::now());
        for key in (0..keys).cycle().take(200) {
            now += interval;
            let target = refusals.target("add", Some(&key.to_string()), true);
            refusals.add(target, is_congested, now, now);
        }
        assert!(!refusals.repeats(refusals.target("get", Some("0"), true), now));
        refusals.repeats(refusals.target("add", Some("another"), true), now)
    }

    #[test]
    fn refusals_apply_to_all_keys_only_if_congested_leaders_refuse_many() {
        let (fast, slow) = (Duration::from_millis(1), Duration::from_millis(50));
        assert!(refuses_another_key(BUSY_KEYS_MAX + 1, true, fast));
        assert!(!refuses_another_key(BUSY_KEYS_MAX, true, fast));
        assert!(!refuses_another_key(200, false, fast));
        assert!(!refuses_another_key(200, true, slow));
    }
}
