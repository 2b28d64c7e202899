//! The slots that limit concurrent attempts, and the memory budget for sending their journals and state.
//!
//! An attempt keeps its slot while its handler waits for other invocations, which may need a slot themselves. While a
//! leader waits for a slot, handlers that only wait are therefore asked to suspend. They resume with their journal when
//! a result arrives. Start at [`Slots::acquire`].

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Context;
use std::time::Duration;

use abide_clock::{Instant, timeout};
use abide_memory::{MemoryPool, Reservation};
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::unconstrained;

use crate::api::Attempt;
use crate::transport::function::EVENT_BYTES_MAX;

/// A handler is suspended for others only after it has waited this long. Most waits end sooner, and cost no replay.
pub(crate) const QUIET_AFTER: Duration = Duration::from_millis(200);
/// How long a leader waits for a slot before handlers are asked to suspend. Most attempts end sooner.
const SUSPEND_AFTER: Duration = Duration::from_millis(20);
/// The maximum number of handlers that are asked to suspend at a time. The number starts at 1, and doubles each
/// [`SUSPEND_AFTER`] while the leader still has no slot.
const SUSPENDED_MAX: usize = 64;
/// One in this many slots is reserved, so that handlers that hang cannot use all slots. A node with fewer than
/// [`RESERVED_FROM`] slots reserves none.
const RESERVED_ONE_OF: usize = 16;
const RESERVED_FROM: usize = 1024;
/// The reserved slots get the memory budget divided by this number. An endpoint that does not read its journals then
/// cannot use up the whole budget.
const RESERVED_MEMORY_ONE_OF: usize = 3;
/// With this many running attempts, the node is *crowded*. Handlers in a long sleep are then suspended early, to free
/// their memory.
const CROWDED_FROM: usize = 256;
/// An attempt whose journal and state need at most this many bytes does not count towards the memory budget.
const START_FREE_BYTES: usize = 16 * 1024;

/// The slots and the memory for starting attempts.
pub(crate) struct Slots {
    common: Share,
    reserved: Share,
    /// The number of all slots, including the reserved ones.
    slots_max: usize,
    long_running: Mutex<LongRunning>,
    begun: Instant,
}

/// The common or the reserved slots, with their memory budget. An attempt holds memory for its journal and state until
/// the endpoint has read them.
struct Share {
    slots: Arc<Semaphore>,
    memory: MemoryPool,
}

impl Share {
    fn new(slots: usize, memory: MemoryPool) -> Self {
        Self { slots: Arc::new(Semaphore::new(slots)), memory }
    }

    fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        if self.memory.free() == 0 {
            return None;
        }
        self.slots.clone().try_acquire_owned().ok()
    }
}

/// What an attempt needs to start.
pub(crate) struct Claim {
    pub(crate) slot: OwnedSemaphorePermit,
    /// Resolves when the attempt has all the memory that it needs. `None` if it needs at most [`START_FREE_BYTES`].
    pub(crate) memory: Option<BoxFuture<'static, Reservation>>,
}

/// The attempts that did not end soon after their start. Only these can be asked to suspend.
#[derive(Default)]
struct LongRunning {
    next: u64,
    attempts: BTreeMap<u64, Arc<Progress>>,
}

#[derive(Default)]
struct Progress {
    /// When the handler sent or received the last message, in milliseconds after [`Slots::begun`]; [`BUSY`] if it
    /// cannot suspend now.
    active_at: AtomicU64,
    /// Whether the handler is asked to suspend.
    is_asked: AtomicBool,
    waker: AtomicWaker,
}

const BUSY: u64 = u64::MAX;

impl Slots {
    pub(crate) fn new(slots_max: usize, memory_max: usize) -> Self {
        let slots_max = slots_max.min(Semaphore::MAX_PERMITS);
        let (reserved, reserved_memory) = if slots_max >= RESERVED_FROM {
            (slots_max / RESERVED_ONE_OF, memory_max / RESERVED_MEMORY_ONE_OF)
        } else {
            (0, 0)
        };
        Self {
            common: Share::new(slots_max - reserved, MemoryPool::new("journals", memory_max - reserved_memory)),
            reserved: Share::new(reserved, MemoryPool::new("journals of reserved slots", reserved_memory)),
            slots_max,
            long_running: Mutex::default(),
            begun: abide_clock::now(),
        }
    }

    /// Returns a free slot, if there is one and the memory is not exhausted.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.common.try_acquire()
    }

    /// Like [`Self::try_acquire`], for a reserved slot. Also returns the fraction of the reserved slots that was free
    /// before the call, from 0 to 1.
    pub(crate) fn try_acquire_reserved(&self) -> Option<(OwnedSemaphorePermit, f64)> {
        let free = self.reserved.slots.available_permits();
        let part = free as f64 / (self.slots_max / RESERVED_ONE_OF) as f64;
        Some((self.reserved.try_acquire()?, part))
    }

    /// Waits for a slot, and asks handlers that only wait to suspend. `None` if the invoker has stopped.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        drop(self.common.memory.reserve(1).await);
        let mut slot = pin!(self.common.slots.clone().acquire_owned());
        let mut count = 1;
        loop {
            if let Ok(slot) = timeout(SUSPEND_AFTER, slot.as_mut()).await {
                return slot.ok();
            }
            self.suspend(count, abide_clock::now());
            count = (2 * count).min(SUSPENDED_MAX);
        }
    }

    /// Asks up to `count` handlers to suspend: those that have waited longest.
    fn suspend(&self, count: usize, now: Instant) {
        let Some(quiet_since) = self.millis(now).checked_sub(millis(QUIET_AFTER)) else {
            return;
        };
        let long_running = self.long_running.lock();
        let mut waiting: Vec<_> = long_running
            .attempts
            .values()
            .map(|progress| (progress.active_at.load(Ordering::Relaxed), progress))
            .filter(|(active_at, _)| *active_at <= quiet_since)
            .collect();
        waiting.sort_unstable_by_key(|(active_at, _)| *active_at);
        for (_, progress) in waiting.into_iter().take(count) {
            progress.active_at.store(BUSY, Ordering::Relaxed);
            progress.is_asked.store(true, Ordering::Release);
            progress.waker.wake();
        }
    }

    /// Claims the memory for sending the journal and state of an attempt. The claim counts against the budget at once,
    /// so that leaders get no more slots, and read no more journals, when it is exhausted.
    pub(crate) fn claim(&self, slot: OwnedSemaphorePermit, attempt: &Attempt) -> Claim {
        let journal: usize = attempt.journal.iter().map(|entry| entry.payload.len()).sum();
        let state: usize = attempt.state.iter().map(|(key, value)| key.len() + value.len()).sum();
        let values: usize = attempt.large_values.values().map(|value| value.size).sum();
        // Large values are sent piece by piece, except to a Lambda function, whose event is built in memory. The state
        // counts twice, because the Start message is a second copy of it.
        self.claim_bytes(slot, journal + 2 * state + values.min(EVENT_BYTES_MAX))
    }

    fn claim_bytes(&self, slot: OwnedSemaphorePermit, bytes: usize) -> Claim {
        let share = if Arc::ptr_eq(slot.semaphore(), &self.reserved.slots) { &self.reserved } else { &self.common };
        let memory = (bytes > START_FREE_BYTES).then(|| {
            let pool = share.memory.clone();
            let mut memory = unconstrained(async move { pool.reserve(bytes).await }).boxed();
            // The first poll takes the free memory, and joins the pool's queue for the rest.
            match memory.as_mut().now_or_never() {
                Some(all) => ready(all).boxed(),
                None => memory,
            }
        });
        Claim { slot, memory }
    }

    /// Adds an attempt that can be asked to suspend.
    pub(crate) fn add_long_running(&self) -> LongRunningAttempt<'_> {
        let progress = Arc::<Progress>::default();
        progress.active_at.store(BUSY, Ordering::Relaxed);
        let mut long_running = self.long_running.lock();
        let number = long_running.next;
        long_running.next += 1;
        long_running.attempts.insert(number, progress.clone());
        LongRunningAttempt { slots: self, number, progress }
    }

    /// The number of used slots.
    pub(crate) fn used(&self) -> usize {
        let free = self.common.slots.available_permits() + self.reserved.slots.available_permits();
        self.slots_max.saturating_sub(free)
    }

    /// Whether at least [`CROWDED_FROM`] attempts run, or all slots are in use.
    pub(crate) fn is_crowded(&self) -> bool {
        self.slots_max.min(CROWDED_FROM) <= self.used()
    }

    /// The size of the journals and states that are being sent.
    pub(crate) fn memory_used(&self) -> usize {
        self.common.memory.used() + self.reserved.memory.used()
    }

    fn millis(&self, at: Instant) -> u64 {
        millis(at.saturating_duration_since(self.begun))
    }
}

/// The registration of an attempt that can be asked to suspend. Dropping the value removes the registration.
pub(crate) struct LongRunningAttempt<'a> {
    slots: &'a Slots,
    number: u64,
    progress: Arc<Progress>,
}

impl LongRunningAttempt<'_> {
    /// Notes when the handler sent or received the last message; `None` while it cannot suspend.
    pub(crate) fn set_active_at(&self, at: Option<Instant>) {
        let at = at.map_or(BUSY, |at| self.slots.millis(at));
        self.progress.active_at.store(at, Ordering::Relaxed);
    }

    /// Whether the handler has to suspend. Wakes the task when that changes.
    pub(crate) fn poll_asked(&self, cx: &Context<'_>) -> bool {
        self.progress.waker.register(cx.waker());
        self.progress.is_asked.load(Ordering::Acquire)
    }
}

impl Drop for LongRunningAttempt<'_> {
    fn drop(&mut self) {
        let mut long_running = self.slots.long_running.lock();
        long_running.attempts.remove(&self.number);
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(BUSY - 1)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn those_suspend_first_that_have_waited_longest() {
        let slots = Slots::new(1, 1024);
        let at = |seconds| slots.begun + Duration::from_secs(seconds);
        let attempts = [None, Some(at(3)), Some(at(2)), Some(at(9))].map(|active_at| {
            let attempt = slots.add_long_running();
            attempt.set_active_at(active_at);
            attempt
        });
        let asked = |count, seconds| {
            slots.suspend(count, at(seconds));
            let context = Context::from_waker(Waker::noop());
            attempts.each_ref().map(|attempt| attempt.poll_asked(&context))
        };
        assert_eq!(asked(1, 9), [false, false, true, false]);
        assert_eq!(asked(9, 9), [false, true, true, false]);
        assert_eq!(asked(9, 99), [false, true, true, true]);
        drop(attempts);
        assert!(slots.long_running.lock().attempts.is_empty());
    }

    #[test]
    fn reserved_slots_count_toward_the_limit() {
        let slots = Slots::new(RESERVED_FROM, 1024);
        let usual: Vec<_> = std::iter::from_fn(|| slots.try_acquire()).collect();
        let reserved: Vec<_> = std::iter::from_fn(|| slots.try_acquire_reserved()).collect();
        assert_eq!((usual.len(), reserved.len()), (960, 64));
        assert_eq!(slots.used(), RESERVED_FROM);
    }

    #[tokio::test]
    async fn a_start_that_exceeds_the_memory_delays_the_next_ones() {
        let slots = Slots::new(9, 3 * START_FREE_BYTES);
        let claim = |bytes| slots.claim_bytes(slots.try_acquire().expect("a slot"), bytes);
        assert!(claim(START_FREE_BYTES).memory.is_none());
        let first = claim(2 * START_FREE_BYTES);
        let mut second = claim(2 * START_FREE_BYTES).memory.expect("a large start");
        assert!(slots.try_acquire().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        let _held = second.await;
        assert_eq!(slots.memory_used(), 2 * START_FREE_BYTES);
        assert!(slots.try_acquire().is_some());
    }

    #[test]
    fn journals_that_are_not_read_leave_memory_for_reserved_slots() {
        let slots = Slots::new(RESERVED_FROM, 1 << 20);
        let _stuck = slots.claim_bytes(slots.try_acquire().expect("a slot"), 2 << 20);
        assert!(slots.try_acquire().is_none());
        let other = slots.claim_bytes(slots.try_acquire_reserved().expect("a slot").0, 2 << 20);
        let _held = other.memory.expect("a large start").now_or_never().expect("free memory");
        assert_eq!(slots.memory_used(), 1 << 20);
        assert!(slots.try_acquire_reserved().is_none());
    }
}
