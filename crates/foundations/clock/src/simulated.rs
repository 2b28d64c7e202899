//! A clock that stands still until [`advance`] moves it to the next timer.
//!
//! Each thread can have one. The simulation calls [`advance`] when all of the thread's tasks wait.
//! Start at [`Simulated::begin`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::decision::Slot;

/// Whether any thread has ever had a simulated clock. Keeps the cost for the server at one load.
static EXISTS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static CLOCK: RefCell<Option<Clock>> = const { RefCell::new(None) };
}

/// A task that waits more often for times in the past is in an endless loop: the clock never moves.
const PASSED_MAX: u32 = 1_000_000;

/// The time of day at which each simulated clock begins, in seconds since 1970.
const BEGINNING: Duration = Duration::from_secs(1_800_000_000);

struct Clock {
    begun: Instant,
    now: Instant,
    host: HostClock,
    /// How often a time in the past was waited for since the clock moved.
    passed: u32,
    last_timer: u64,
    /// Timers with the same deadline fire in the order in which they were set.
    timers: BTreeMap<Key, Waker>,
}

/// The time of day of one host.
#[derive(Debug, Clone, Default)]
pub struct HostClock {
    /// How many milliseconds its clock is ahead.
    pub skew_ms: i64,
    /// What its process has agreed on with others.
    pub agreement: Arc<Slot>,
}

type Key = (Instant, u64);

/// The simulated clock of this thread, until it is dropped.
#[derive(Debug)]
pub struct Simulated(());

impl Simulated {
    /// Replaces the clock of this thread.
    ///
    /// # Panics
    /// If the thread has a simulated clock already.
    pub fn begin() -> Self {
        EXISTS.store(true, Ordering::Relaxed);
        let begun = Instant::now();
        let clock =
            Clock { begun, now: begun, host: HostClock::default(), passed: 0, last_timer: 0, timers: BTreeMap::new() };
        let before = CLOCK.replace(Some(clock));
        assert!(before.is_none(), "the thread has a simulated clock already");
        Self(())
    }
}

impl Drop for Simulated {
    fn drop(&mut self) {
        // The wakers are dropped outside of the clock, because a task can own timers.
        let clock = CLOCK.take();
        drop(clock);
    }
}

/// Moves the clock of this thread to the next timer and wakes its task. Returns false if there is no
/// timer.
pub fn advance() -> bool {
    let next = change(|clock| {
        let ((deadline, _), waker) = clock.timers.pop_first()?;
        if clock.now < deadline {
            clock.now = deadline;
            clock.passed = 0;
        }
        Some(waker)
    });
    let next = next.flatten();
    let found = next.is_some();
    next.into_iter().for_each(Waker::wake);
    found
}

/// Sets the time of day of this thread. Hosts that take turns on a thread each set their own.
pub fn set_host(host: HostClock) {
    change(|clock| clock.host = host);
}

/// When the next timer of this thread fires. `None` if there is no timer.
pub fn next_timer() -> Option<Instant> {
    change(|clock| clock.timers.keys().next().map(|(deadline, _)| *deadline)).flatten()
}

/// Whether this thread has a simulated clock. Checks that are too expensive for a server depend on it.
#[inline]
pub fn is_active() -> bool {
    EXISTS.load(Ordering::Relaxed) && change(|_| ()).is_some()
}

/// The simulated time; `None` if this thread has no simulated clock.
pub(crate) fn now() -> Option<Instant> {
    if !EXISTS.load(Ordering::Relaxed) {
        return None;
    }
    change(|clock| clock.now)
}

/// The simulated time of day; `None` if this thread has no simulated clock.
pub(crate) fn time_of_day() -> Option<SystemTime> {
    if !EXISTS.load(Ordering::Relaxed) {
        return None;
    }
    change(|clock| {
        let time = SystemTime::UNIX_EPOCH + BEGINNING + (clock.now - clock.begun);
        let skew = Duration::from_millis(clock.host.skew_ms.unsigned_abs());
        match clock.host.skew_ms {
            ..0 => time - skew,
            0.. => time + skew,
        }
    })
}

/// The agreement of the current host; `None` if this thread has no simulated clock.
pub(crate) fn agreement() -> Option<Arc<Slot>> {
    if !EXISTS.load(Ordering::Relaxed) {
        return None;
    }
    change(|clock| Arc::clone(&clock.host.agreement))
}

fn change<T>(change: impl FnOnce(&mut Clock) -> T) -> Option<T> {
    // Tasks can be dropped after the thread's variables.
    let changed = CLOCK.try_with(|clock| clock.borrow_mut().as_mut().map(change));
    changed.ok().flatten()
}

/// Wakes a task at a simulated time.
pub(crate) struct Timer {
    deadline: Instant,
    /// Set while the clock has the timer.
    key: Option<Key>,
}

impl Timer {
    pub(crate) fn new(deadline: Instant) -> Self {
        Self { deadline, key: None }
    }

    pub(crate) fn poll(&mut self, context: &Context<'_>) -> Poll<()> {
        let deadline = self.deadline;
        let key = self.key;
        let waker = context.waker().clone();
        let set = change(|clock| {
            if deadline <= clock.now {
                clock.passed += 1;
                assert!(clock.passed < PASSED_MAX, "a loop does not wait");
                return None;
            }
            let key = key.unwrap_or_else(|| {
                clock.last_timer += 1;
                (deadline, clock.last_timer)
            });
            Some((key, clock.timers.insert(key, waker)))
        });
        match set.flatten() {
            Some((key, _)) => {
                self.key = Some(key);
                Poll::Pending
            }
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            // The waker is dropped outside of the clock, because its task can own timers.
            let waker = change(|clock| clock.timers.remove(&key));
            drop(waker);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use tokio::runtime::Builder;

    use super::*;
    use crate::{Elapsed, now, sleep, timeout};

    fn simulate(test: impl Future<Output = ()> + Send + 'static) {
        let _clock = Simulated::begin();
        let runtime = Builder::new_current_thread()
            .on_thread_park(|| {
                advance();
            })
            .build()
            .unwrap();
        runtime.block_on(async { tokio::spawn(test).await.unwrap() });
    }

    #[test]
    fn timers_fire_in_order_and_take_no_time() {
        simulate(async {
            let start = now();
            let sleeper = |hours: u64| {
                tokio::spawn(async move {
                    sleep(Duration::from_secs(hours * 3600)).await;
                    (hours, (now() - start).as_secs() / 3600)
                })
            };
            let late = sleeper(5);
            let early = sleeper(2);
            assert_eq!(early.await.unwrap(), (2, 2));
            assert_eq!(late.await.unwrap(), (5, 5));
        });
    }

    #[test]
    fn a_timeout_ends_what_takes_longer() {
        simulate(async {
            let slow = sleep(Duration::from_secs(3));
            let limit = Duration::from_secs(2);
            assert_eq!(timeout(limit, slow).await, Err(Elapsed));
            assert_eq!(timeout(limit, async { 7 }).await, Ok(7));
        });
    }

    #[test]
    fn a_sleep_that_was_reset_completes_at_its_new_time() {
        simulate(async {
            let start = now();
            let mut sleep = std::pin::pin!(sleep(Duration::from_secs(1)));
            sleep.as_mut().await;
            sleep.as_mut().reset(start + Duration::from_secs(5));
            sleep.await;
            assert_eq!(now() - start, Duration::from_secs(5));
        });
    }

    #[test]
    fn a_skew_changes_only_the_time_of_day() {
        let _clock = Simulated::begin();
        let before = now();
        let day = crate::time_of_day();
        set_host(HostClock { skew_ms: 3000, ..HostClock::default() });
        assert_eq!(now(), before);
        assert_eq!(crate::time_of_day(), day + Duration::from_secs(3));
    }

    #[test]
    fn other_threads_keep_their_clock() {
        let _clock = Simulated::begin();
        let before = now();
        let other = std::thread::spawn(now);
        assert_eq!(now(), before);
        assert!(before < other.join().unwrap());
    }
}
