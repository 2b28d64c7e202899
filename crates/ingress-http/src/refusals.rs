//! Repeats the refusals of leaders, so that most requests of an overload cost little more than their parsing.
//!
//! Each refusal of a leader lets the ingress refuse a few more requests for the same target by itself. The others still reach
//! the leader, so the refusals end with the overload. If congested leaders refuse many keys of a handler, their refusals apply
//! to all its keys. Start at [`Refusals::repeats`].

use std::hash::{BuildHasher as _, Hash};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::{HashKeys, HashMap};
use parking_lot::Mutex;

/// The repetitions of one refusal, and how long they are valid.
const REPETITIONS: u32 = 16;
const VALID_FOR: Duration = Duration::from_millis(100);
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
}

impl LoadTarget {
    fn any_key(self) -> Self {
        Self { key: None, ..self }
    }
}

/// The refusals that are left to repeat.
#[derive(Default)]
pub(crate) struct Refusals {
    keys: HashKeys,
    /// Whether `left` has entries. Saves the lock without an overload.
    has_any: AtomicBool,
    left: Mutex<HashMap<LoadTarget, (u32, Instant)>>,
    refused_keys: Mutex<RefusedKeys>,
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
    pub(crate) fn target(&self, handler: impl Hash, key: Option<&str>) -> LoadTarget {
        LoadTarget {
            handler: self.keys.hash_one(handler),
            key: key.map(|key| self.keys.hash_one(key)),
        }
    }

    /// A leader has refused a request.
    pub(crate) fn add(&self, mut target: LoadTarget, is_congested: bool, now: Instant) {
        if is_congested
            && let Some(key) = target.key
            && self.refused_keys.lock().add(target.handler, key, now)
        {
            target = target.any_key();
        }
        let mut left = self.left.lock();
        if TARGETS_MAX <= left.len() {
            left.clear();
        }
        let (count, until) = left.entry(target).or_insert((0, now));
        if *until <= now {
            (*count, *until) = (0, now + VALID_FOR);
        }
        *count += REPETITIONS;
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Whether to refuse a request without asking its leader.
    pub(crate) fn repeats(&self, target: LoadTarget, now: Instant) -> bool {
        self.has_any.load(Ordering::Relaxed)
            && (self.take(target, now) || target.key.is_some() && self.take(target.any_key(), now))
    }

    /// Uses up one repetition. Returns whether there was a valid one.
    fn take(&self, target: LoadTarget, now: Instant) -> bool {
        let mut left = self.left.lock();
        let Some((count, until)) = left.get_mut(&target) else {
            return false;
        };
        *count -= 1;
        let is_valid = now < *until;
        if *count == 0 || !is_valid {
            left.remove(&target);
            self.has_any.store(!left.is_empty(), Ordering::Relaxed);
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_repeated_a_few_times_for_its_target_and_not_for_long() {
        let (refusals, now) = (Refusals::default(), abide_clock::now());
        let target = refusals.target("greet", None);
        refusals.add(target, false, now);
        assert!(!refusals.repeats(refusals.target("other", None), now));
        let repeated = (0..100).filter(|_| refusals.repeats(target, now)).count();
        assert_eq!(repeated, REPETITIONS as usize);
        refusals.add(target, false, now);
        assert!(!refusals.repeats(target, now + VALID_FOR));
    }

    /// Whether another key is refused after 200 refusals of `keys` keys in turn, one in each `interval`.
    fn refuses_another_key(keys: usize, is_congested: bool, interval: Duration) -> bool {
        let (refusals, mut now) = (Refusals::default(), abide_clock::now());
        for key in (0..keys).cycle().take(200) {
            now += interval;
            let target = refusals.target("add", Some(&key.to_string()));
            refusals.add(target, is_congested, now);
        }
        assert!(!refusals.repeats(refusals.target("get", Some("0")), now));
        refusals.repeats(refusals.target("add", Some("another")), now)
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
