//! Refuses most of a lasting overload in the ingress, which costs far less than asking a leader.
//!
//! When a leader refuses a call because of its queue, the ingress passes further calls for that queue only against
//! credit, and each answer earns some. Calls thus enter about as fast as they complete, also if they queue up inside
//! their service, where no leader sees them. For example, 1,000 quick answers let 1,250 calls pass, and 1,000 late ones
//! only 500.
//!
//! An overload that is spread over many keys has no long queue, so no leader refuses it. It shows in the clients that
//! leave. Start at [`Overloads::enter`].

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::Refusal;
use abide_types::HandlerKind;
use parking_lot::Mutex;

use crate::path::Mode;
use crate::plan::Callee;

/// An answer within this time shows that the queue is short.
const QUICK: Duration = Duration::from_millis(500);
/// An overload is forgotten after this time without a sign of it. The calls that were accepted before it can need as
/// long.
const LASTS: Duration = Duration::from_secs(10);
/// The credit for an answer while some are quick, and while none is.
const CREDIT_IF_QUICK: f64 = 1.25;
const CREDIT_IF_LATE: f64 = 0.5;
/// Time earns this much credit in a second, so that a queue without answers is still tried.
const CREDIT_A_SECOND: f64 = 64.0;
/// Unused credit is saved up to this amount, because answers and calls both arrive in batches.
const CREDIT_MAX: f64 = 256.0;
/// A handler is overloaded when this many more clients have left it than got an answer. Each key counts only a few
/// times, so that a stuck one causes no refusals for the others. A client that leaves sooner than [`QUICK`] does not
/// count.
const DEPARTURES_MIN: usize = 512;
const DEPARTURES_A_KEY: u8 = 8;

/// The queues that a call would join at its leader.
#[derive(Debug, Clone, Copy)]
struct Queues {
    key: Option<u64>,
    handler: u64,
}

impl Queues {
    /// `None` for a request that the ingress must not refuse: a send, or a call whose key may be that of an accepted
    /// one.
    fn of(callee: &Callee<'_>) -> Option<Self> {
        let handler = callee.handler;
        let scope = &callee.scope;
        let of_key = |key| identify((&handler.service, scope, key, handler.handler_kind == HandlerKind::Exclusive));
        (callee.mode == Mode::Call && !callee.has_chosen_id()).then(|| Self {
            key: callee.key.as_ref().map(of_key),
            handler: identify((&handler.service, &handler.handler, scope)),
        })
    }
}

fn identify(queue: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(queue)
}

/// The queues that have recently shown signs of an overload.
#[derive(Debug, Default)]
pub(crate) struct Overloads {
    /// Not under the lock, because each call reads it.
    has_any: AtomicBool,
    queues: Mutex<HashMap<u64, Overload>>,
}

/// A queue that is overloaded, or whose clients leave.
#[derive(Debug)]
struct Overload {
    /// When it is forgotten.
    until: Instant,
    /// Whether its calls need credit.
    is_limited: bool,
    credit: f64,
    credited_at: Instant,
    /// When a call was last answered quickly.
    quick_at: Option<Instant>,
    /// Whether a call was refused since then.
    has_refused: bool,
    /// The departures that no answer has made up for, and all recent ones by their key.
    departures: usize,
    departures_by_key: HashMap<u64, u8>,
}

/// A call on its way. Its client has left if this is dropped before [`Self::end`].
pub(crate) struct Passed<'a> {
    overloads: &'a Overloads,
    queues: Option<Queues>,
    since: Instant,
}

impl Passed<'_> {
    /// The call has its result, or an error. That can be the refusal of a leader.
    pub(crate) fn end(mut self, result: Result<(), Option<Refusal>>) {
        match (self.queues.take(), result) {
            (Some(queues), Ok(())) if self.overloads.has_any.load(Ordering::Relaxed) => {
                self.overloads.on_answer(queues, self.since, abide_clock::now());
            }
            (Some(queues), Err(Some(refusal))) => self.overloads.on_refusal(queues, refusal, abide_clock::now()),
            _ => {}
        }
    }
}

impl Drop for Passed<'_> {
    fn drop(&mut self) {
        if let Some(queues) = self.queues {
            self.overloads.on_departure(queues, self.since, abide_clock::now());
        }
    }
}

impl Overloads {
    /// Decides whether to ask the leader about a request.
    pub(crate) fn enter(&self, callee: &Callee<'_>) -> Result<Passed<'_>, Refusal> {
        let queues = Queues::of(callee);
        let since = abide_clock::now();
        queues.map_or(Ok(()), |queue| self.admit(queue, since))?;
        Ok(Passed { overloads: self, queues, since })
    }

    fn admit(&self, queues: Queues, now: Instant) -> Result<(), Refusal> {
        self.for_each(queues, now, |overload| {
            let passed = now.saturating_duration_since(overload.credited_at);
            overload.credited_at = now;
            overload.earn(CREDIT_A_SECOND * passed.as_secs_f64());
            if overload.is_limited && overload.credit < 1.0 {
                overload.has_refused = true;
                return false;
            }
            overload.earn(-1.0);
            true
        })
    }

    /// A leader has refused a call.
    fn on_refusal(&self, queues: Queues, refusal: Refusal, now: Instant) {
        let queue = match (refusal, queues.key) {
            (Refusal::Key, Some(key)) => key,
            (Refusal::Handler, _) => queues.handler,
            _ => return,
        };
        self.note(queue, now, |overload| {
            overload.is_limited = true;
            overload.until = now + LASTS;
        });
    }

    /// The client of a call that has arrived at `since` has left. Leaders notice that themselves for calls without a
    /// key.
    fn on_departure(&self, queues: Queues, since: Instant, now: Instant) {
        let Some(key) = queues.key.filter(|_| since + QUICK <= now) else {
            return;
        };
        self.note(queues.handler, now, |overload| {
            let of_key = overload.departures_by_key.entry(key).or_default();
            overload.departures += usize::from(*of_key < DEPARTURES_A_KEY);
            *of_key = of_key.saturating_add(1);
            if overload.departures >= DEPARTURES_MIN {
                overload.is_limited = true;
                overload.until = now + LASTS;
                overload.departures = 0;
            }
            if overload.departures == 0 || overload.departures_by_key.len() > DEPARTURES_MIN {
                overload.departures_by_key.clear();
            }
        });
    }

    /// Lets `change` note a sign of an overload.
    fn note(&self, queue: u64, now: Instant, change: impl FnOnce(&mut Overload)) {
        let mut all = self.queues.lock();
        if all.get(&queue).is_none_or(|overload| overload.until <= now) {
            all.retain(|_, overload| now < overload.until);
        }
        self.has_any.store(true, Ordering::Relaxed);
        change(all.entry(queue).or_insert_with(|| Overload {
            until: now + LASTS,
            is_limited: false,
            credit: 0.0,
            credited_at: now,
            quick_at: None,
            has_refused: false,
            departures: 0,
            departures_by_key: HashMap::new(),
        }));
    }

    /// A call that has arrived at `since` has its result.
    fn on_answer(&self, queues: Queues, since: Instant, now: Instant) {
        let _ = self.for_each(queues, now, |overload| {
            overload.departures = overload.departures.saturating_sub(1);
            if now < since + QUICK {
                overload.quick_at = Some(now);
                // Quick answers multiply the credit, so only a lasting overload still causes refusals. Late ones prove
                // nothing: the handler may just be slow.
                if std::mem::take(&mut overload.has_refused) {
                    overload.until = now + LASTS;
                }
            }
            overload.earn(if overload.quick_at.is_some_and(|at| now < at + QUICK) {
                CREDIT_IF_QUICK
            } else {
                CREDIT_IF_LATE
            });
            true
        });
    }

    /// Calls `passes` for the overloaded ones of `queues`, until it returns false.
    fn for_each(
        &self,
        queues: Queues,
        now: Instant,
        mut passes: impl FnMut(&mut Overload) -> bool,
    ) -> Result<(), Refusal> {
        if !self.has_any.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut all = self.queues.lock();
        if all.values().all(|overload| overload.until <= now) {
            all.clear();
            self.has_any.store(false, Ordering::Relaxed);
        }
        for (queue, refusal) in [(queues.key, Refusal::Key), (Some(queues.handler), Refusal::Handler)] {
            let overload = queue.and_then(|queue| all.get_mut(&queue));
            if overload.is_some_and(|overload| now < overload.until && !passes(overload)) {
                return Err(refusal);
            }
        }
        Ok(())
    }
}

impl Overload {
    fn earn(&mut self, credit: f64) {
        self.credit = (self.credit + credit).clamp(0.0, CREDIT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(10);

    fn of_key(key: u64) -> Queues {
        Queues { key: Some(key), handler: 0 }
    }

    /// Offers calls in each tick to a service that completes `capacity` in each, none sooner than after `latency`.
    /// Returns the calls that have passed in the last of the `seconds`, and the longest wait of a call that has ended
    /// in it.
    fn run(offered: usize, capacity: usize, latency: Duration, seconds: u32) -> (usize, Duration) {
        let overloads = Overloads::default();
        let begun = abide_clock::now();
        overloads.on_refusal(of_key(1), Refusal::Handler, begun);
        let mut open = std::collections::VecDeque::new();
        let mut last = (0, Duration::ZERO);
        for tick in 0..seconds * 100 {
            let now = begun + TICK * tick;
            if tick % 100 == 0 {
                last = (0, Duration::ZERO);
            }
            for _ in 0..capacity {
                if let Some(since) = open.pop_front_if(|since: &mut Instant| *since + latency <= now) {
                    overloads.on_answer(of_key(1), since, now);
                    last.1 = last.1.max(now - since);
                }
            }
            let passed = (0..offered).filter(|_| overloads.admit(of_key(1), now).is_ok()).count();
            open.extend(std::iter::repeat_n(now, passed));
            last.0 += passed;
        }
        last
    }

    #[test]
    fn an_overloaded_service_stays_busy_and_its_queue_short() {
        // The service gives 1,000 answers in a second, and the second itself earns credit too.
        let earned = (1000.0 * CREDIT_IF_QUICK + CREDIT_A_SECOND) as usize;
        for seconds in [10, 31, 60] {
            let (passed, longest) = run(30, 10, TICK, seconds);
            assert!((500..=earned).contains(&passed) && longest < 3 * QUICK, "{passed} {longest:?}");
        }
    }

    #[test]
    fn refusals_end_when_the_service_keeps_up_whether_it_is_quick_or_slow() {
        assert_eq!(run(30, 40, TICK, 2).0, 3000);
        assert_eq!(run(30, 40, Duration::from_secs(5), 11).0, 3000);
    }

    #[test]
    fn clients_that_leave_limit_a_handler_only_if_they_have_many_keys_and_few_others_get_answers() {
        let is_limited_after = |keys: u64, has_answers: bool| {
            let overloads = Overloads::default();
            let since = abide_clock::now();
            for number in 0..5000 {
                overloads.on_departure(of_key(1 + number % keys), since, since + QUICK);
                if has_answers {
                    overloads.on_answer(of_key(1), since, since + QUICK);
                }
            }
            (0..1000).any(|_| overloads.admit(of_key(u64::MAX), since + QUICK).is_err())
        };
        assert!(is_limited_after(1000, false));
        assert!(!is_limited_after(63, false));
        assert!(!is_limited_after(1000, true));
    }

    #[test]
    fn the_overload_of_one_key_refuses_no_other() {
        let overloads = Overloads::default();
        let now = abide_clock::now();
        overloads.on_refusal(of_key(1), Refusal::Key, now);
        assert_eq!(overloads.admit(of_key(1), now), Err(Refusal::Key));
        assert_eq!(overloads.admit(of_key(2), now), Ok(()));
        assert_eq!(overloads.admit(of_key(1), now + LASTS), Ok(()));
        assert!(overloads.queues.lock().is_empty());
    }
}
