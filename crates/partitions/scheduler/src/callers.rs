//! Counts the calls that wait for their start, and how fast their queues advance. `refusals` judges by these counts.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::InvocationId;

use crate::handlers::{HandlerId, Handlers};
use crate::shared::{NodeLoad, Part};
use crate::turns::Tickets;

/// The queues of a call that is not refused.
#[derive(Debug, Clone, Copy)]
pub struct Admitted {
    pub(crate) key_queue: Option<u64>,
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
    pub(crate) overloaded_until: Option<Instant>,
}

impl Queue {
    /// Whether a new call would wait longer than `wait_max`, at the speed since the oldest one has arrived. That has to be
    /// at least `evidence` ago.
    pub(crate) fn is_longer_than(
        &self,
        wait_max: Duration,
        evidence: Duration,
        now: Instant,
    ) -> bool {
        self.waiting.values().next().is_some_and(|(since, left)| {
            let observed = now.saturating_duration_since(*since);
            let waits = self.waiting.len() as f64 / (self.left - left).max(1) as f64;
            evidence <= observed && wait_max.div_duration_f64(observed) < waits
        })
    }
}

/// The accepted calls that have not started. One stays when its client leaves, because it is still ahead of the others.
#[derive(Debug)]
pub(crate) struct Callers {
    pub(crate) queues: HashMap<u64, Queue>,
    /// The queues of each call, and its number in the first of them.
    calls: HashMap<InvocationId, (Admitted, u64)>,
    pub(crate) on_node: Part,
    arrivals: u64,
}

impl Callers {
    pub(crate) fn new(node: &NodeLoad) -> Self {
        Self {
            queues: HashMap::default(),
            calls: HashMap::default(),
            on_node: node.calls.part(),
            arrivals: 0,
        }
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &InvocationId> {
        self.calls.keys()
    }

    pub(crate) fn enter(
        &mut self,
        id: InvocationId,
        call: Admitted,
        handlers: &Handlers,
        now: Instant,
    ) {
        self.leave(&id);
        let first = call.key_queue.unwrap_or(call.handler_queue);
        let spread = call.spread.filter(|_| call.key_queue.is_none());
        let queue = self.queues.entry(first).or_insert_with(|| Queue {
            waiting: BTreeMap::new(),
            left: 0,
            on_node: spread.map(|handler| handlers[handler].load.calls.part()),
            overloaded_until: None,
        });
        self.arrivals += 1;
        queue.waiting.insert(self.arrivals, (now, queue.left));
        (queue.on_node.iter_mut()).for_each(|part| part.set(queue.waiting.len()));
        self.calls.insert(id, (call, self.arrivals));
        self.on_node.set(self.calls.len());
    }

    /// An invocation no longer waits for a key. Returns whether it is a call.
    pub(crate) fn has_key(
        &mut self,
        id: &InvocationId,
        tickets: &Tickets,
        handlers: &Handlers,
    ) -> bool {
        let Some((mut call, _)) = self.calls.get(id).copied() else {
            return false;
        };
        if call.key_queue.take().is_some() {
            self.enter(*id, call, handlers, tickets.now);
        }
        true
    }

    /// A call has started or ended, or waits for a rule.
    pub(crate) fn leave(&mut self, id: &InvocationId) {
        let Some((call, number)) = self.calls.remove(id) else {
            return;
        };
        self.on_node.set(self.calls.len());
        let first = call.key_queue.unwrap_or(call.handler_queue);
        let queue = self.queues.get_mut(&first).expect("a call has a queue");
        queue.waiting.remove(&number);
        queue.left += 1;
        (queue.on_node.iter_mut()).for_each(|part| part.set(queue.waiting.len()));
        if queue.waiting.is_empty() {
            self.queues.remove(&first);
        }
    }
}
