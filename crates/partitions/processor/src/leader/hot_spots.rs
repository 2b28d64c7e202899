//! Measures the throughput of a leader, and finds the key or scope that causes most of it.
//!
//! Time is divided into windows. In each window, a majority vote among the completed invocations elects one partition
//! key as the candidate (Boyer and Moore, "MJRTY"). The next window counts the invocations of that candidate exactly
//! and learns its name. The candidate is reported as a hot spot if it has more than half of the completions.
//!
//! A burst within one window is therefore not reported. Nor are calls without a key or scope, which have no name. Start
//! at [`HotSpots::completed`].

use std::time::Duration;

use abide_clock::Instant;
use abide_input::text::excerpt;
use abide_types::{HandlerKind, InvocationTarget, PartitionKey};

use crate::reporting::status::{HotSpot, Throughput};

/// The minimum length of a window.
const WINDOW: Duration = Duration::from_secs(3);

/// The counts of the current window.
pub(crate) struct HotSpots {
    since: Instant,
    completed: u64,
    /// The sum of the times that records needed to commit.
    committing: Duration,
    vote: Vote<PartitionKey>,
    /// The winner of the previous window.
    candidate: Option<Candidate>,
}

impl HotSpots {
    pub(crate) fn new(now: Instant) -> Self {
        Self { since: now, completed: 0, committing: Duration::ZERO, vote: Vote::new(PartitionKey(0)), candidate: None }
    }

    /// Counts a completed invocation with the partition key `of`. `took` is the time since the invocation was due.
    pub(crate) fn completed(&mut self, of: PartitionKey, target: &InvocationTarget, took: Duration) {
        self.completed += 1;
        self.vote.cast(&of);
        let Some(candidate) = self.candidate.as_mut().filter(|candidate| candidate.partition_key == of) else {
            return;
        };
        if candidate.completed == 0 {
            let key = target.key.as_deref();
            candidate.key = key.filter(|key| PartitionKey::of_key(key) == of).map(excerpt);
        }
        candidate.completed += 1;
        candidate.service.cast(&target.service);
        if target.handler_kind == HandlerKind::Exclusive {
            // Count at most one window. The rest of the time was spent in earlier windows.
            candidate.queued += took.min(WINDOW);
        }
    }

    /// Notes the scope of an invocation that is ready for an attempt, if its partition key is the candidate. The name
    /// has to be learned here, because a completion does not include it.
    pub(crate) fn started_in(&mut self, of: PartitionKey, scope: &str) {
        if let Some(candidate) = self.candidate.as_mut().filter(|candidate| candidate.partition_key == of) {
            candidate.scope.get_or_insert_with(|| excerpt(scope));
        }
    }

    /// Adds the time that a record took from its append to its commit.
    pub(crate) fn committed(&mut self, took: Duration) {
        self.committing += took;
    }

    /// Returns the result of the window if it is over, and begins the next one.
    pub(crate) fn finish(&mut self, now: Instant) -> Option<Throughput> {
        let length = now.saturating_duration_since(self.since);
        if length < WINDOW {
            return None;
        }
        let window = std::mem::replace(self, Self::new(now));
        self.candidate = (window.vote.lead > 0).then(|| Candidate::new(window.vote.winner));
        let majority = window.candidate.filter(|candidate| window.completed < 2 * candidate.completed);
        Some(Throughput {
            per_second: per_second(window.completed, length),
            committing_percent: (window.committing * 100).div_duration_f64(length) as u64,
            hot_spot: majority.and_then(|candidate| candidate.into_hot_spot(length)),
        })
    }
}

/// The invocations of one partition key in a window.
struct Candidate {
    partition_key: PartitionKey,
    scope: Option<String>,
    key: Option<String>,
    /// Elects the busiest service, because equal keys of different services have the same partition key.
    service: Vote<String>,
    completed: u64,
    /// The sum of the times that invocations held their key or waited for it.
    queued: Duration,
}

impl Candidate {
    fn new(partition_key: PartitionKey) -> Self {
        Self {
            partition_key,
            scope: None,
            key: None,
            service: Vote::new(String::new()),
            completed: 0,
            queued: Duration::ZERO,
        }
    }

    fn into_hot_spot(self, length: Duration) -> Option<HotSpot> {
        let (service, name, queued) = match self.scope {
            Some(scope) => (None, scope, Duration::ZERO),
            None => (Some(self.service.winner), self.key?, self.queued),
        };
        Some(HotSpot {
            service,
            name,
            per_second: per_second(self.completed, length),
            // By Little's law, the mean length of a queue is the total time spent in it, divided by the elapsed time.
            queue_length: queued.div_duration_f64(length) as u64,
        })
    }
}

/// A majority vote in constant memory. A value with more than half of the votes is always the winner. If there is no
/// such value, the winner means nothing.
struct Vote<T> {
    winner: T,
    lead: u64,
}

impl<T: Clone + PartialEq> Vote<T> {
    fn new(winner: T) -> Self {
        Self { winner, lead: 0 }
    }

    fn cast(&mut self, value: &T) {
        if self.winner == *value {
            self.lead += 1;
        } else if self.lead > 0 {
            self.lead -= 1;
        } else {
            self.winner.clone_from(value);
            self.lead = 1;
        }
    }
}

fn per_second(count: u64, length: Duration) -> u64 {
    (count as f64 / length.as_secs_f64()) as u64
}

#[cfg(test)]
mod tests {
    use abide_types::ServiceKind;

    use super::*;

    const TOOK: Duration = Duration::from_millis(250);

    fn target(service: &str, key: Option<&str>) -> InvocationTarget {
        InvocationTarget {
            service: service.to_owned(),
            key: key.map(str::to_owned),
            handler: "add".to_owned(),
            service_kind: ServiceKind::VirtualObject,
            handler_kind: HandlerKind::Exclusive,
        }
    }

    fn call(spots: &mut HotSpots, service: &str, key: &str) {
        spots.completed(PartitionKey::of_key(key), &target(service, Some(key)), TOOK);
    }

    /// A window in which `each` runs 100 times a second.
    fn window(spots: &mut HotSpots, each: impl Fn(&mut HotSpots, u64)) -> Throughput {
        (0..300).for_each(|number| each(spots, number));
        assert_eq!(spots.finish(spots.since + WINDOW / 2), None);
        spots.finish(spots.since + WINDOW).expect("it is over")
    }

    /// The hot spot of two equal windows.
    fn lasting(each: impl Fn(&mut HotSpots, u64)) -> Option<HotSpot> {
        let mut spots = HotSpots::new(abide_clock::now());
        assert_eq!(window(&mut spots, &each).hot_spot, None, "a burst");
        let found = window(&mut spots, &each).hot_spot;
        assert_eq!(window(&mut spots, |_, _| {}), Throughput::default());
        found
    }

    #[test]
    fn a_key_with_most_invocations_is_named_with_its_busiest_service() {
        let found = lasting(|spots, number| match number % 5 {
            0 => call(spots, "Audit", "hot"),
            1 => call(spots, "Cart", &number.to_string()),
            _ => call(spots, "Cart", "hot"),
        });
        let expected =
            HotSpot { service: Some("Cart".to_owned()), name: "hot".to_owned(), per_second: 80, queue_length: 20 };
        assert_eq!(found, Some(expected));
    }

    #[test]
    fn a_scope_is_named_instead_of_its_keys() {
        let scope = PartitionKey::of_scope("acme");
        let found = lasting(|spots, number| {
            spots.started_in(scope, "acme");
            spots.completed(scope, &target("Cart", Some(&number.to_string())), TOOK);
        });
        let expected = HotSpot { service: None, name: "acme".to_owned(), per_second: 100, queue_length: 0 };
        assert_eq!(found, Some(expected));
    }

    #[test]
    fn neither_a_minority_nor_calls_without_a_key_are_a_hot_spot() {
        let last_third = |spots: &mut HotSpots, number: u64| {
            call(spots, "Cart", &number.min(200).to_string());
        };
        assert_eq!(lasting(last_third), None);
        let keyless = target("Mail", None);
        let found = lasting(|spots, _| spots.completed(PartitionKey(7), &keyless, TOOK));
        assert_eq!(found, None);
    }

    #[test]
    fn a_long_key_is_shortened() {
        let key = "键".repeat(1000);
        let found = lasting(|spots, _| call(spots, "Cart", &key));
        assert_eq!(found.map(|hot_spot| hot_spot.name.chars().count()), Some(101));
    }

    #[test]
    fn commits_count_as_a_part_of_the_window() {
        let mut spots = HotSpots::new(abide_clock::now());
        let half = window(&mut spots, |spots, _| spots.committed(WINDOW / 600));
        assert_eq!(half.committing_percent, 50);
    }
}
