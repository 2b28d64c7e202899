//! The load of each handler on this node, which its leaders share.
//!
//! A [`Wait`] is full if it is longer than its rate and its usual duration explain, and stays so. Its length alone is not a sign
//! of overload: a busy node has long queues, and a slow handler is always slow. Start at [`Wait::is_full`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use parking_lot::Mutex;

use crate::limits::AttemptLimits;

/// The length of a period, and also how much longer than usual a wait can be before it is late.
const PERIOD: Duration = Duration::from_millis(250);
/// Below this fraction of its limit, a wait shows its usual duration.
const SHORT_DIVISOR: usize = 16;
/// A wait that was full this recently needs no new evidence.
const FULL_LASTS: Duration = Duration::from_secs(2);

/// Calls are refused after a second, so that bursts are absorbed. Then fewer can wait, because each has a connection.
const CALLS: Policy = Policy {
    patience: 4,
    late_tenths: 0,
    divisor: 8,
};
/// Some SDKs answer only with the first action of a handler, which can take any time. In an overload, nearly all are late.
const UNANSWERED: Policy = Policy {
    patience: 1,
    late_tenths: 9,
    divisor: 1,
};

/// When a wait becomes full.
#[derive(Debug, Clone, Copy)]
struct Policy {
    /// The number of periods in a row in which it is too long.
    patience: u32,
    /// The share of their departures that are late.
    late_tenths: usize,
    /// The factor by which its limit is lower while it is full.
    divisor: usize,
}

/// The handlers that have had invocations on this node, by `service/handler`.
#[derive(Debug, Default)]
pub(crate) struct HandlerLoads(Mutex<HashMap<String, Arc<HandlerLoad>>>);

/// The load of one handler.
#[derive(Debug)]
pub(crate) struct HandlerLoad {
    /// Calls whose first attempt has not started.
    pub(crate) calls: Wait,
    /// Attempts that the service has not begun to answer.
    pub(crate) unanswered: Wait,
    /// The leaders that share the handler's retries.
    retrying: Arc<AtomicU32>,
}

impl HandlerLoads {
    pub(crate) fn of(&self, name: &str, limits: &AttemptLimits, now: Instant) -> Arc<HandlerLoad> {
        let new = || HandlerLoad {
            calls: Wait::new(limits.waiting_calls_max, CALLS, now),
            unanswered: Wait::new(limits.unanswered_max, UNANSWERED, now),
            retrying: Arc::default(),
        };
        let mut handlers = self.0.lock();
        let load = handlers.entry(name.to_owned());
        load.or_insert_with(|| Arc::new(new())).clone()
    }
}

impl HandlerLoad {
    /// Counts a leader toward those that share the retries.
    pub(crate) fn share_retries(&self) -> RetryShare {
        self.retrying.fetch_add(1, Ordering::Relaxed);
        RetryShare(self.retrying.clone())
    }

    /// The number of shares.
    pub(crate) fn retry_shares(&self) -> u32 {
        self.retrying.load(Ordering::Relaxed)
    }
}

/// A share of the retries, until it is dropped.
#[derive(Debug)]
pub(crate) struct RetryShare(Arc<AtomicU32>);

impl Drop for RetryShare {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts those who wait for the same thing, and measures how long.
#[derive(Debug, Clone)]
pub(crate) struct Wait(Arc<Mutex<State>>);

/// A place in a [`Wait`], until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    wait: Wait,
    since: Instant,
}

#[derive(Debug)]
struct State {
    length: usize,
    /// The length from which it can become full.
    limit: usize,
    policy: Policy,
    period_end: Instant,
    period: Departures,
    /// The departures of the last period.
    rate: usize,
    /// The time that a place is held without overload.
    usual: Option<Duration>,
    late_periods: u32,
    full_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Departures {
    all: usize,
    late: usize,
    fastest: Option<Duration>,
}

impl Wait {
    fn new(limit: usize, policy: Policy, now: Instant) -> Self {
        Self(Arc::new(Mutex::new(State {
            length: 0,
            limit,
            policy,
            period_end: now + PERIOD,
            period: Departures::default(),
            rate: 0,
            usual: None,
            late_periods: 0,
            full_at: None,
        })))
    }

    pub(crate) fn enter(&self, now: Instant) -> Place {
        let mut state = self.0.lock();
        state.advance(now);
        state.length += 1;
        let wait = self.clone();
        Place { wait, since: now }
    }

    /// Whether further ones should stay out now.
    pub(crate) fn is_full(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        state.advance(now);
        let limit = match state.full_at.is_some_and(|at| now < at + FULL_LASTS) {
            true => state.limit.div_ceil(state.policy.divisor),
            false if state.policy.patience <= state.late_periods => state.limit,
            false => return false,
        };
        let is_full = state.is_longer_than(limit);
        if is_full {
            state.full_at = Some(now);
        }
        is_full
    }
}

impl State {
    /// Begins the next period if the current one is over.
    fn advance(&mut self, now: Instant) {
        if now < self.period_end {
            return;
        }
        let Departures { all, late, fastest } = std::mem::take(&mut self.period);
        self.rate = if now < self.period_end + PERIOD {
            all
        } else {
            0
        };
        self.period_end = now + PERIOD;
        if self.length < self.limit.div_ceil(SHORT_DIVISOR) {
            self.usual = fastest.or(self.usual);
        }
        if !self.is_longer_than(self.limit) || 10 * late < self.policy.late_tenths * all {
            self.late_periods = 0;
        } else if 0 < all {
            self.late_periods = self.late_periods.saturating_add(1);
        }
    }

    /// Whether it has reached `limit`, and a new arrival would be late.
    fn is_longer_than(&self, limit: usize) -> bool {
        let periods = 1.0 + self.usual.unwrap_or_default().div_duration_f64(PERIOD);
        limit.max((self.rate as f64 * periods) as usize) <= self.length
    }

    fn leave(&mut self, held: Duration, now: Instant) {
        self.advance(now);
        self.length -= 1;
        let usual = self.usual.map_or(held, |usual| usual.min(held));
        self.usual = Some(usual);
        let period = &mut self.period;
        period.all += 1;
        period.late += usize::from(usual + PERIOD < held);
        period.fastest = Some(period.fastest.map_or(held, |fastest| fastest.min(held)));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let now = abide_clock::now();
        let held = now.saturating_duration_since(self.since);
        self.wait.0.lock().leave(held, now);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// The refused calls and the longest queue in 20 seconds. In each millisecond, `arrivals` calls arrive, and up to `starts`
    /// leave of those that have waited for `delay` milliseconds.
    fn run(arrivals: impl Fn(u64) -> usize, starts: usize, delay: u64) -> (usize, usize) {
        let begun = abide_clock::now();
        let wait = Wait::new(512, CALLS, begun);
        let (mut queue, mut refused, mut longest) = (VecDeque::new(), 0, 0);
        for millis in 0..20_000 {
            let now = begun + Duration::from_millis(millis);
            for _ in 0..arrivals(millis) {
                if wait.is_full(now) {
                    refused += 1;
                } else {
                    wait.0.lock().length += 1;
                    queue.push_back(millis);
                }
            }
            for _ in 0..starts {
                if let Some(since) = queue.pop_front_if(|since| *since + delay <= millis) {
                    (wait.0.lock()).leave(Duration::from_millis(millis - since), now);
                }
            }
            longest = if millis < 10_000 {
                0
            } else {
                queue.len().max(longest)
            };
        }
        (refused, longest)
    }

    #[test]
    fn the_excess_of_an_overload_is_refused_and_the_queue_stays_short() {
        let (refused, longest) = run(|_| 3, 1, 1);
        assert!((39_000..40_000).contains(&refused), "{refused}");
        assert!(longest <= 260, "{longest}");
    }

    #[test]
    fn a_burst_waits() {
        assert_eq!(run(|at| if at < 500 { 20 } else { 0 }, 1, 1).0, 0);
    }

    #[test]
    fn a_long_queue_that_moves_at_its_usual_speed_is_not_full() {
        assert_eq!(run(|_| 50, 60, 100).0, 0, "a fast node");
        assert_eq!(run(|_| 2, 2, 3000).0, 0, "a slow handler");
    }
}
