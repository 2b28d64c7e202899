//! Estimates when a search for expired invocations is worth its cost.
//!
//! A search reads all invocations of the partition. It begins early if a fair share of them has expired, so that each deletion
//! costs a few reads, whatever the retentions are. Start at [`Expiring::is_worth_a_search`].

use std::collections::BTreeMap;

use abide_types::Timestamp;

/// A search is worth it if it deletes one of this many invocations, and at least [`EXPIRED_MIN`].
const READS_A_DELETION: u64 = 8;
const EXPIRED_MIN: u64 = 500;
/// Times are rounded up to this many milliseconds.
const STEP_MS: u64 = 5000;
/// The number of different times that are remembered. Regular searches find the later ones.
const STEPS_MAX: usize = 720;

/// The invocations that the last search has left, and those that have completed since it began.
#[derive(Debug, Default)]
pub(crate) struct Expiring {
    all: u64,
    /// The number of those that expire until each time.
    counts: BTreeMap<u64, u64>,
}

impl Expiring {
    /// Counts an invocation whose first rows can be deleted `at`.
    pub(crate) fn add(&mut self, at: Timestamp) {
        self.all += 1;
        let step = at.0.div_ceil(STEP_MS);
        let is_remembered = |(last, _): (&u64, &u64)| step <= *last;
        if self.counts.len() < STEPS_MAX || self.counts.last_key_value().is_some_and(is_remembered)
        {
            *self.counts.entry(step).or_default() += 1;
        }
        if STEPS_MAX < self.counts.len() {
            self.counts.pop_last();
        }
    }

    /// Counts an invocation that has not completed.
    pub(super) fn add_unfinished(&mut self) {
        self.all += 1;
    }

    pub(super) fn is_worth_a_search(&self, time: Timestamp) -> bool {
        let expired = self.counts.range(..=time.0 / STEP_MS);
        let expired: u64 = expired.map(|(_, count)| count).sum();
        EXPIRED_MIN.max(self.all / READS_A_DELETION) <= expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_worth_it_when_a_share_of_the_invocations_has_expired() {
        let mut expiring = Expiring::default();
        (0..7000).for_each(|day| expiring.add(Timestamp((day + 1) * 86_400_000)));
        (0..999).for_each(|_| expiring.add(Timestamp(60_000)));
        expiring.add_unfinished();
        assert!(!expiring.is_worth_a_search(Timestamp(60_000)));
        expiring.add(Timestamp(60_000));
        assert!(!expiring.is_worth_a_search(Timestamp(59_999)));
        assert!(expiring.is_worth_a_search(Timestamp(60_000)));
        assert_eq!(expiring.counts.len(), STEPS_MAX);
    }
}
