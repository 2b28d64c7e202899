//! Remembers that a queue of calls is overloaded, and whether its clients give up.
//!
//! A call whose client has left still runs, as a send. After a long overload these are most of the work, and the calls of
//! clients that wait would get few starts and be left too. Until the overload ends, calls therefore get most turns of their
//! handler. Start at [`Overload::prolong`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use parking_lot::Mutex;

/// A queue stays overloaded for this long after a refusal or a departure.
const LASTS: Duration = Duration::from_secs(2);
/// The calls that start for each send while clients give up.
const CALLS_A_SEND: usize = 8;
/// Sends can save up this many of their starts, because they look for them only now and then.
const SAVED_SENDS_MAX: usize = 16;

/// The state of one queue.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// Whether clients have given up during this overload. Not under the lock, because each start reads it.
    is_deserted: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    until: Option<Instant>,
    /// The starts of calls that no send has used yet.
    credit: usize,
}

impl Overload {
    pub(crate) fn lasts(&self, now: Instant) -> bool {
        self.state.lock().until.is_some_and(|until| now < until)
    }

    /// A call was refused.
    pub(crate) fn prolong(&self, now: Instant) {
        let former = self.state.lock().until.replace(now + LASTS);
        if former.is_none_or(|until| until <= now) {
            self.is_deserted.store(false, Ordering::Relaxed);
        }
    }

    /// Many clients have left.
    pub(crate) fn desert(&self, now: Instant) {
        self.prolong(now);
        self.is_deserted.store(true, Ordering::Relaxed);
    }

    /// Whether more calls have to start before the next send.
    pub(crate) fn holds_sends(&self, now: Instant) -> bool {
        if !self.is_deserted.load(Ordering::Relaxed) {
            return false;
        }
        if !self.lasts(now) {
            self.is_deserted.store(false, Ordering::Relaxed);
            return false;
        }
        self.state.lock().credit < CALLS_A_SEND
    }

    /// Counts the start of a call, or else of a send.
    pub(crate) fn on_start(&self, is_call: bool) {
        if self.is_deserted.load(Ordering::Relaxed) {
            let credit = &mut self.state.lock().credit;
            *credit = match is_call {
                true => (*credit + 1).min(SAVED_SENDS_MAX * CALLS_A_SEND),
                false => credit.saturating_sub(CALLS_A_SEND),
            };
        }
    }
}
