//! Decides which calls are refused. Sends never are: they wait on disk.
//!
//! Official clients do not retry, so a refusal is the last resort. A call is judged only by the queues that it would join: that
//! of its key, and that of its handler in its scope. Start at [`Scheduler::admit`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::InvocationId;

use crate::handlers::{HandlerId, Handlers};
use crate::scheduler::Scheduler;
use crate::shared::{NodeLoad, Part, Total};
use crate::turns::{Tickets, identify};

/// The longest wait in a queue that is overloaded or has no memory to grow. Also the shortest time that shows its speed.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// A queue stays overloaded for this long after a refusal.
const OVERLOAD_LASTS: Duration = Duration::from_secs(2);
/// An overloaded queue keeps this part of `Limits::calls_min`.
const OVERLOADED_DIVISOR: usize = 8;
/// A queue can grow to this many times the free memory, so that the longest ones stop first and leave room for the others
/// (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches").
const FREE_FACTOR: usize = 2;

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its key has too long a queue.
    #[error("too many calls wait for this key")]
    Key,
    /// Its handler has too long a queue, in the scope of the call.
    #[error("calls of this handler arrive faster than they can start")]
    Handler,
    /// Its queue cannot grow.
    #[error("the node has no memory for more waiting calls of this handler")]
    Memory,
}

impl Refusal {
    /// All variants, in their order.
    pub const ALL: [Self; 3] = [Self::Key, Self::Handler, Self::Memory];

    /// Its name in metrics and between nodes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Handler => "handler",
            Self::Memory => "memory",
        }
    }
}

/// A new invocation whose client waits for the result.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// From [`Scheduler::handler`].
    pub handler: HandlerId,
    /// Its scope.
    pub scope: Option<&'a str>,
    /// The key that it needs exclusively.
    pub key: Option<&'a str>,
}

/// The queues of a call that is not refused.
#[derive(Debug, Clone, Copy)]
pub struct Admitted {
    key_queue: Option<u64>,
    handler_queue: u64,
    /// Set if its handler's queue continues in the other partitions.
    spread: Option<HandlerId>,
}

/// Calls that wait for the same key, or for the same handler.
#[derive(Debug)]
struct Queue {
    /// When each has arrived, and how many had left by then. The oldest is first.
    waiting: BTreeMap<u64, (Instant, u64)>,
    left: u64,
    /// Its part of the queue in all partitions of the node.
    on_node: Option<Part>,
    overloaded_until: Option<Instant>,
}

impl Queue {
    /// Whether a new call would wait longer than `wait_max`, at the speed since the oldest one has arrived. That has to be
    /// at least `evidence` ago.
    fn is_longer_than(&self, wait_max: Duration, evidence: Duration, now: Instant) -> bool {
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
    queues: HashMap<u64, Queue>,
    /// The queues of each call, and its number in the first of them.
    calls: HashMap<InvocationId, (Admitted, u64)>,
    on_node: Part,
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

    fn enter(&mut self, id: InvocationId, call: Admitted, handlers: &Handlers, now: Instant) {
        self.leave(&id);
        let first = call.key_queue.unwrap_or(call.handler_queue);
        let spread = call.spread.filter(|_| call.key_queue.is_none());
        let queue = self.queues.entry(first).or_insert_with(|| Queue {
            waiting: BTreeMap::new(),
            left: 0,
            on_node: spread.map(|handler| handlers[handler].node_calls.part()),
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

impl Scheduler {
    /// Decides whether a call can wait. [`Self::accept`] follows when it is committed.
    ///
    /// # Errors
    /// One of its queues is overloaded.
    pub fn admit(&mut self, call: Call<'_>, now: Instant) -> Result<Admitted, Refusal> {
        self.tickets.advance(now);
        let service = &self.handlers[call.handler].service;
        let admitted = Admitted {
            key_queue: call.key.map(|key| identify((service, call.scope, key))),
            handler_queue: identify((call.handler, call.scope)),
            spread: call.scope.is_none().then_some(call.handler),
        };
        if let Some(queue) = admitted.key_queue {
            self.judge(queue, Refusal::Key, now)?;
        }
        self.judge(admitted.handler_queue, Refusal::Handler, now)?;
        Ok(admitted)
    }

    fn judge(&mut self, queue: u64, refusal: Refusal, now: Instant) -> Result<(), Refusal> {
        let (limits, callers) = (&self.limits, &mut self.callers);
        let Some(queue) = callers.queues.get_mut(&queue) else {
            return Ok(());
        };
        let on_node = queue.on_node.as_ref().map(|part| &part.total);
        let length = on_node.map_or(queue.waiting.len(), Total::get);
        // Once a queue is known to be too slow, a long wait helps no caller.
        let (length_min, wait_max) = match queue.overloaded_until.is_some_and(|until| now < until) {
            true => (limits.calls_min.div_ceil(OVERLOADED_DIVISOR), SHORT_WAIT),
            false => (limits.calls_min, limits.call_wait_max),
        };
        // A service that is still starting says little about its speed. But a flood must leave connections for others.
        let evidence = match limits.connections_max / 2 <= length {
            true => SHORT_WAIT,
            false => SHORT_WAIT.max(wait_max / 3),
        };
        let free = (limits.node_calls_max).saturating_sub(callers.on_node.total.get());
        let refusal = if length_min <= length && queue.is_longer_than(wait_max, evidence, now) {
            refusal
        } else if FREE_FACTOR * free <= length && queue.is_longer_than(SHORT_WAIT, SHORT_WAIT, now)
        {
            Refusal::Memory
        } else {
            return Ok(());
        };
        queue.overloaded_until = Some(now + OVERLOAD_LASTS);
        Err(refusal)
    }

    /// An admitted call has created an invocation. It counts until that starts or is [removed](Self::remove).
    pub fn accept(&mut self, id: InvocationId, call: Admitted) {
        (self.callers).enter(id, call, &self.handlers, self.tickets.now);
    }
}
