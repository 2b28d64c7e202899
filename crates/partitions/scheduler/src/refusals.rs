//! Decides which calls are refused because they would wait too long. Sends are never refused, because they can wait on
//! disk.
//!
//! Clients do not retry by default, so a refusal is the last resort. A call is judged only by the queues that it would
//! join: that of its key, and that of its handler in its scope.
//!
//! By default, the first call is refused when 512 calls wait and it would wait for more than 30 seconds. The queue then
//! counts as *overloaded*, and accepts only calls that would start within 250 ms, or while fewer than 64 wait. Start at
//! [`Scheduler::admit`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::{InvocationId, Refusal};
use parking_lot::Mutex;

use crate::callers::{Admitted, Queue};
use crate::entry::EntryState;
use crate::fair_queue::identify;
use crate::handlers::HandlerId;
use crate::lane::Clients;
use crate::scheduler::Scheduler;

/// The speed of a queue is measured for at least this long before the first call is refused.
const EVIDENCE_MIN: Duration = Duration::from_secs(1);
/// An overloaded queue refuses the calls that would wait longer than this. The queue is known to be too slow, so a long
/// wait would help no caller.
const OVERLOADED_WAIT: Duration = Duration::from_millis(250);
/// A queue stays overloaded for this long after a refusal.
const OVERLOAD_LASTS: Duration = Duration::from_secs(2);

/// The time until which a queue counts as overloaded.
type OverloadedUntil = Mutex<Option<Instant>>;

/// A new invocation whose client waits for the result.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The handler, as returned by [`Scheduler::handler`].
    pub handler: HandlerId,
    /// The scope of the call.
    pub scope: Option<&'a str>,
    /// The key of the object or workflow.
    pub key: Option<&'a str>,
    /// Whether the handler is shared, and can thus run beside other invocations of the key.
    pub is_shared: bool,
}

impl Scheduler {
    /// Decides whether to admit a new call. When its invocation is committed, the caller passes the result to
    /// [`Self::accept`].
    ///
    /// # Errors
    /// The call would wait too long in the queue of its key or of its handler.
    pub fn admit(&mut self, call: Call<'_>, now: Instant) -> Result<Admitted, Refusal> {
        self.ranks.advance(now);
        let service = &self.handlers[call.handler].service;
        let admitted = Admitted {
            key_queue: call.key.map(|key| identify((service, call.scope, key, call.is_shared))),
            is_shared: call.is_shared,
            handler_queue: identify((call.handler, call.scope)),
            spread: call.scope.is_none().then_some(call.handler),
        };
        if let Some(queue) = admitted.key_queue {
            self.judge(queue, None, Refusal::Key, now)?;
        }
        self.judge(admitted.handler_queue, admitted.spread, Refusal::Handler, now)?;
        Ok(admitted)
    }

    /// Returns `refusal` if a new call would wait too long in a queue, and then marks the queue as overloaded. If
    /// `spread` is set, that handler's calls in the other partitions of the node count toward the length.
    fn judge(&self, queue: u64, spread: Option<HandlerId>, refusal: Refusal, now: Instant) -> Result<(), Refusal> {
        let Some((queue, length, overloaded_until)) = self.queue(queue, spread) else {
            return Ok(());
        };
        if length < self.callers.few {
            return Ok(());
        }
        let limits = &self.limits;
        // Measure for a while, because a service that is still starting is slower than it will be.
        let evidence = EVIDENCE_MIN.max(limits.call_wait_max / 3);
        let mut until = overloaded_until.lock();
        if until.is_some_and(|until| now < until) && queue.is_longer_than(OVERLOADED_WAIT, OVERLOADED_WAIT, now)
            || limits.calls_min <= length && queue.is_longer_than(limits.call_wait_max, evidence, now)
        {
            *until = Some(now + OVERLOAD_LASTS);
            return Err(refusal);
        }
        Ok(())
    }

    /// Returns a queue, its length, and the time until which it is overloaded. With `spread`, the last two apply to the
    /// whole node. `None` if no call waits in the queue in this partition.
    fn queue(&self, name: u64, spread: Option<HandlerId>) -> Option<(&Queue, usize, &OverloadedUntil)> {
        let queue = self.callers.queues.get(&name)?;
        Some(match spread.map(|handler| &self.handlers[handler].load) {
            Some(load) => (queue, load.calls.get(), &load.overloaded_until),
            None => (queue, queue.waiting.len(), &queue.overloaded_until),
        })
    }

    /// Notes that the last client of an invocation has left. The caller then calls [`Self::set_awaited`].
    ///
    /// If many clients leave a long queue, it is too slow for them, whatever its measured speed. The queue then counts
    /// as overloaded.
    pub fn depart(&mut self, id: &InvocationId, now: Instant) {
        let left = self.callers.depart(id);
        let Some((lane, EntryState::Ready(_))) = self.entries.get(id).and_then(|entry| entry.in_lane) else {
            return;
        };
        let lane = &self.lanes[lane];
        let desertions = &self.handlers[lane.handler].load.desertions;
        // Only lanes with `Clients::Any` can be deserted. The calls of a key keep their order, and so do those of a
        // limited scope, whose lane has `Clients::None`.
        if lane.clients == Clients::Any
            && !lane.description.retries
            && desertions.on_departure(lane.stored, self.callers.few, now)
            && let Some(call) = left
            && let Some((_, length, overloaded_until)) = self.queue(call.handler_queue, call.spread)
            && self.limits.calls_min <= length
        {
            *overloaded_until.lock() = Some(now + OVERLOAD_LASTS);
        }
    }

    /// Whether accepted calls wait for an [exclusive key](Admitted::exclusive_key).
    pub fn has_calls_for(&self, key: u64) -> bool {
        self.callers.queues.contains_key(&key)
    }

    /// Notes that an admitted call has created an invocation. The call counts in its queues until the invocation starts
    /// or is [removed](Self::remove).
    pub fn accept(&mut self, id: InvocationId, call: Admitted) {
        self.callers.enter(id, call, &self.handlers, self.ranks.now);
    }
}
