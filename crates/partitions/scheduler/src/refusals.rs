//! Decides which calls are refused because they would wait too long. Sends never are: they wait on disk.
//!
//! Official clients do not retry, so a refusal is the last resort. A call is judged only by the queues that it would
//! join: that of its key, and that of its handler in its scope. Start at [`Scheduler::admit`].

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

/// The shortest time that shows the speed of a queue.
const EVIDENCE_MIN: Duration = Duration::from_secs(1);
/// The longest wait in a queue that is overloaded. It is known to be too slow, so that a long wait helps no caller.
const OVERLOADED_WAIT: Duration = Duration::from_millis(250);
/// A queue stays overloaded for this long after a refusal.
const OVERLOAD_LASTS: Duration = Duration::from_secs(2);

/// Until when a queue counts as overloaded.
type OverloadedUntil = Mutex<Option<Instant>>;

/// A new invocation whose client waits for the result.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// From [`Scheduler::handler`].
    pub handler: HandlerId,
    /// Its scope.
    pub scope: Option<&'a str>,
    /// The key of its object or workflow.
    pub key: Option<&'a str>,
    /// Whether its handler can run beside others of the key.
    pub is_shared: bool,
}

impl Scheduler {
    /// Decides whether a call can wait. [`Self::accept`] follows when it is committed.
    ///
    /// # Errors
    /// One of its queues is overloaded.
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

    /// `spread` is the handler whose calls in the other partitions belong to the same queue.
    fn judge(&self, queue: u64, spread: Option<HandlerId>, refusal: Refusal, now: Instant) -> Result<(), Refusal> {
        let Some((queue, length, overloaded_until)) = self.queue(queue, spread) else {
            return Ok(());
        };
        if length < self.callers.few {
            return Ok(());
        }
        let limits = &self.limits;
        // A service that is still starting says little about its speed.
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

    /// A queue that is not empty, with its length and state in all partitions that it spans.
    fn queue(&self, name: u64, spread: Option<HandlerId>) -> Option<(&Queue, usize, &OverloadedUntil)> {
        let queue = self.callers.queues.get(&name)?;
        Some(match spread.map(|handler| &self.handlers[handler].load) {
            Some(load) => (queue, load.calls.get(), &load.overloaded_until),
            None => (queue, queue.waiting.len(), &queue.overloaded_until),
        })
    }

    /// The last client of an invocation has left. [`Self::set_awaited`] follows.
    ///
    /// If many leave a long queue, it is too slow for its clients, whatever its speed.
    pub fn depart(&mut self, id: &InvocationId, now: Instant) {
        let left = self.callers.depart(id);
        let Some((lane, EntryState::Ready(_))) = self.entries.get(id).and_then(|entry| entry.in_lane) else {
            return;
        };
        let lane = &self.lanes[lane];
        let desertions = &self.handlers[lane.handler].load.desertions;
        // The calls of a key keep their order, and so do those of a limited scope, whose lane has no clients.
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

    /// An admitted call has created an invocation. It counts until that starts or is [removed](Self::remove).
    pub fn accept(&mut self, id: InvocationId, call: Admitted) {
        self.callers.enter(id, call, &self.handlers, self.ranks.now);
    }
}
