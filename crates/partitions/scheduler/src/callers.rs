//! Counts the calls that wait for their start, and how fast their queues advance. `refusals` judges by these counts.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::InvocationId;
use parking_lot::Mutex;

use crate::handlers::{HandlerId, Handlers};
use crate::shared::Part;

/// An overloaded queue keeps this part of `Limits::calls_min`.
const FEW_ONE_OF: usize = 8;

/// The queues of a call that is not refused.
#[derive(Debug, Clone, Copy)]
pub struct Admitted {
    pub(crate) key_queue: Option<u64>,
    /// Whether it can start while others of its key run.
    pub(crate) is_shared: bool,
    pub(crate) handler_queue: u64,
    /// Set if its handler's queue continues in the other partitions.
    pub(crate) spread: Option<HandlerId>,
}

/// Calls that wait for the same key, or for the same handler.
#[derive(Debug)]
pub(crate) struct Queue {
    /// When each has arrived, and how many had left by then. The oldest is first.
    pub(crate) waiting: BTreeMap<u64, (Instant, u64)>,
    left: u64,
    /// Its part of the queue in all partitions of the node.
    on_node: Option<Part>,
    /// Until when it counts as overloaded, unless it has a part.
    pub(crate) overloaded_until: Mutex<Option<Instant>>,
}

impl Queue {
    /// Whether a new call would wait longer than `wait_max`, at the speed since the oldest one has arrived. That has to
    /// be at least `evidence` ago.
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
    /// Its place in its queues.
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
/// A call waits first for its key, and then for its handler. That of a shared handler waits for both at once, but only
/// the first few of each key count for the handler. A flood on one key therefore never looks like an overloaded
/// handler.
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
        let has_few = |key| self.queues.get(&key).is_none_or(|it| it.waiting.len() < self.few);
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

    /// An invocation no longer waits for a key. Returns its queues if it is a call whose client still waits.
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

    /// The client of a call has left. The call stays in the queue of a key that it needs, because it is still ahead of
    /// the others. Returns its queues if it has left that of its handler.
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

    /// A call has started or ended, or waits for a rule.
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
