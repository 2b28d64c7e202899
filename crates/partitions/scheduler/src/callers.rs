//! Counts the accepted calls that have not started, and measures how fast their queues advance. The module `refusals`
//! uses these counts to decide whether a new call would wait too long.
//!
//! The queues here only count. The order in which calls start is decided by lanes.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::InvocationId;
use parking_lot::Mutex;

use crate::handlers::{HandlerId, Handlers};
use crate::shared::Part;

/// `Limits::calls_min` divided by this is the number of calls that even an overloaded queue accepts: 64 by default.
const FEW_ONE_OF: usize = 8;

/// The queues in which an admitted call will count, each identified by a hash.
#[derive(Debug, Clone, Copy)]
pub struct Admitted {
    pub(crate) key_queue: Option<u64>,
    /// Whether the call is for a shared handler, and can thus start while others of its key run.
    pub(crate) is_shared: bool,
    pub(crate) handler_queue: u64,
    /// The handler, if the call has no scope. The handler's queue then spans all partitions of the node.
    pub(crate) spread: Option<HandlerId>,
}

impl Admitted {
    /// Identifies the key that the call needs for itself, if there is one.
    pub fn exclusive_key(&self) -> Option<u64> {
        self.key_queue.filter(|_| !self.is_shared)
    }
}

/// Calls that wait for the same key, or for the same handler.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The waiting calls by their number of arrival, the oldest first. Each has its time of arrival and the value of
    /// `left` at that time.
    pub(crate) waiting: BTreeMap<u64, (Instant, u64)>,
    /// The number of calls that have advanced out of the queue. Calls that were removed because their clients left do
    /// not count.
    left: u64,
    /// For a queue that spans the partitions of the node, this partition's contribution to its total length.
    on_node: Option<Part>,
    /// The time until which the queue counts as overloaded. A queue that spans the node uses
    /// `HandlerLoad::overloaded_until` instead.
    pub(crate) overloaded_until: Mutex<Option<Instant>>,
}

impl Queue {
    /// Whether a new call would wait longer than `wait_max`, at the speed of the queue since its oldest call arrived.
    /// Returns false until that call has waited for `evidence`.
    ///
    /// For example, the oldest of 600 calls arrived 10 seconds ago, and 100 calls have advanced since. A new call would
    /// then wait for 60 seconds.
    pub(crate) fn is_longer_than(&self, wait_max: Duration, evidence: Duration, now: Instant) -> bool {
        self.waiting.values().next().is_some_and(|(since, left)| {
            let observed = now.saturating_duration_since(*since);
            let waits = self.waiting.len() as f64 / (self.left - left).max(1) as f64;
            evidence <= observed && wait_max.div_duration_f64(observed) < waits
        })
    }
}

/// A call that has not started.
#[derive(Debug, Clone, Copy)]
struct Caller {
    call: Admitted,
    /// The call's number of arrival, which is its key in `Queue::waiting`.
    number: u64,
    is_in_handler_queue: bool,
    has_client: bool,
}

impl Caller {
    fn queues(&self) -> impl Iterator<Item = u64> + use<> {
        let of_handler = self.is_in_handler_queue.then_some(self.call.handler_queue);
        self.call.key_queue.into_iter().chain(of_handler)
    }
}

/// The accepted calls that have not started.
///
/// A call counts first in the queue of its key, and then in that of its handler. A call of a shared handler counts in
/// both at once, but only the first `few` calls of each key count for the handler. A flood on one key therefore never
/// looks like an overloaded handler.
#[derive(Debug)]
pub(crate) struct Callers {
    pub(crate) queues: HashMap<u64, Queue>,
    calls: HashMap<InvocationId, Caller>,
    /// A queue with fewer calls is never overloaded.
    pub(crate) few: usize,
    arrivals: u64,
}

impl Callers {
    pub(crate) fn new(calls_min: usize) -> Self {
        Self { queues: HashMap::default(), calls: HashMap::default(), few: calls_min.div_ceil(FEW_ONE_OF), arrivals: 0 }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &InvocationId> {
        self.calls.keys()
    }

    pub(crate) fn enter(&mut self, id: InvocationId, call: Admitted, handlers: &Handlers, now: Instant) {
        self.leave(&id);
        let has_few = |key| self.queues.get(&key).is_none_or(|queue| queue.waiting.len() < self.few);
        self.arrivals += 1;
        let caller = Caller {
            call,
            number: self.arrivals,
            is_in_handler_queue: call.key_queue.is_none_or(|key| call.is_shared && has_few(key)),
            has_client: true,
        };
        for name in caller.queues() {
            let spread = call.spread.filter(|_| name == call.handler_queue);
            let queue = self.queues.entry(name).or_insert_with(|| Queue {
                waiting: BTreeMap::new(),
                left: 0,
                on_node: spread.map(|handler| handlers[handler].load.calls.part()),
                overloaded_until: Mutex::default(),
            });
            queue.waiting.insert(caller.number, (now, queue.left));
            queue.on_node.iter_mut().for_each(|part| part.set(queue.waiting.len()));
        }
        self.calls.insert(id, caller);
    }

    /// Notes that an invocation no longer waits for a key. A call of an exclusive handler moves from its key's queue to
    /// its handler's. Returns the queues of the call, or `None` unless the invocation is a call whose client still
    /// waits.
    pub(crate) fn on_key_acquired(&mut self, id: &InvocationId, handlers: &Handlers, now: Instant) -> Option<Admitted> {
        let Caller { mut call, has_client, .. } = *self.calls.get(id)?;
        if !has_client {
            self.leave(id);
            return None;
        }
        if !call.is_shared && call.key_queue.take().is_some() {
            self.enter(*id, call, handlers, now);
        }
        Some(call)
    }

    /// Notes that the client of a call has left. A call that waits for its key stays in that queue, because it is still
    /// ahead of the others. Any other call is removed. Returns the call's queues if it was removed from that of its
    /// handler.
    pub(crate) fn depart(&mut self, id: &InvocationId) -> Option<Admitted> {
        let caller = self.calls.get_mut(id)?;
        if caller.call.key_queue.is_some() && !caller.call.is_shared {
            caller.has_client = false;
            return None;
        }
        let left = caller.is_in_handler_queue.then_some(caller.call);
        self.remove(id, false);
        left
    }

    /// Stops counting a call because it has started, has ended, or waits for a rule. Its queues count this as progress.
    pub(crate) fn leave(&mut self, id: &InvocationId) {
        self.remove(id, true);
    }

    fn remove(&mut self, id: &InvocationId, is_progress: bool) {
        let Some(caller) = self.calls.remove(id) else {
            return;
        };
        for name in caller.queues() {
            let queue = self.queues.get_mut(&name).expect("a call has its queues");
            queue.waiting.remove(&caller.number);
            queue.left += u64::from(is_progress);
            queue.on_node.iter_mut().for_each(|part| part.set(queue.waiting.len()));
            if queue.waiting.is_empty() {
                self.queues.remove(&name);
            }
        }
    }
}
