//! Repeats the refusals of leaders, so that most requests of an overload cost little more than their parsing.
//!
//! Each refusal of a leader lets the ingress refuse a few more requests for the same target by itself. The others still reach
//! the leader, so the refusals end with the overload. Start at [`Refusals::repeats`].

use std::hash::{BuildHasher as _, Hash};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::{HashKeys, HashMap};
use parking_lot::Mutex;

/// The repetitions of one refusal, and how long they are valid.
const REPETITIONS: u32 = 16;
const VALID_FOR: Duration = Duration::from_millis(100);
/// The targets that are remembered.
const TARGETS_MAX: usize = 4096;

/// The refusals that are left to repeat, by the hash of their target.
#[derive(Default)]
pub(crate) struct Refusals {
    keys: HashKeys,
    /// Whether `left` has entries. Saves the lock without an overload.
    has_any: AtomicBool,
    left: Mutex<HashMap<u64, (u32, Instant)>>,
}

impl Refusals {
    /// Identifies the requests that a leader would treat alike.
    pub(crate) fn target(&self, target: impl Hash) -> u64 {
        self.keys.hash_one(target)
    }

    /// A leader has refused a request.
    pub(crate) fn add(&self, target: u64, now: Instant) {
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
    pub(crate) fn repeats(&self, target: u64, now: Instant) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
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
        refusals.add(1, now);
        assert!(!refusals.repeats(2, now));
        let repeated = (0..100).filter(|_| refusals.repeats(1, now)).count();
        assert_eq!(repeated, REPETITIONS as usize);
        refusals.add(1, now);
        assert!(!refusals.repeats(1, now + VALID_FOR));
    }
}
