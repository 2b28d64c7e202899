//! Decides which calls are refused. Sends never are: they wait on disk.
//!
//! Official clients do not retry, so a refusal is the last resort. A call is judged only by the queues that it would join: that
//! of its key, and that of its handler in its scope. Start at [`Scheduler::admit`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::InvocationId;

use crate::callers::Admitted;
use crate::handlers::HandlerId;
use crate::scheduler::Scheduler;
use crate::turns::identify;

/// The longest wait in a queue that has no room to grow. Also the shortest time that shows its speed.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// The longest wait in a queue that is overloaded. It is known to be too slow, so that a long wait helps no caller.
const OVERLOADED_WAIT: Duration = Duration::from_millis(250);
/// A queue stays overloaded for this long after a refusal.
const OVERLOAD_LASTS: Duration = Duration::from_secs(2);
/// An overloaded queue keeps this part of `Limits::calls_min`.
const OVERLOADED_DIVISOR: usize = 8;
/// A queue can grow to this many times the free room, so that the longest ones stop first and leave room for the others
/// (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches").
const FREE_FACTOR: usize = 4;

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its key has too long a queue.
    #[error("too many calls wait for this key")]
    Key,
    /// Its handler has too long a queue, in the scope of the call.
    #[error("calls of this handler arrive faster than they can start")]
    Handler,
    /// Its queue would take the last memory or connections of the node.
    #[error("the node has no room for more waiting calls")]
    Room,
}

impl Refusal {
    /// All variants, in their order.
    pub const ALL: [Self; 3] = [Self::Key, Self::Handler, Self::Room];

    /// Its name in metrics and between nodes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Handler => "handler",
            Self::Room => "room",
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
            self.judge(queue, None, Refusal::Key, now)?;
        }
        self.judge(
            admitted.handler_queue,
            admitted.spread,
            Refusal::Handler,
            now,
        )?;
        Ok(admitted)
    }

    /// `spread` is the handler whose calls in the other partitions belong to the same queue.
    fn judge(
        &mut self,
        queue: u64,
        spread: Option<HandlerId>,
        refusal: Refusal,
        now: Instant,
    ) -> Result<(), Refusal> {
        let (limits, callers) = (&self.limits, &mut self.callers);
        let Some(queue) = callers.queues.get_mut(&queue) else {
            return Ok(());
        };
        let load = spread.map(|handler| &self.handlers[handler].load);
        let length = load.map_or(queue.waiting.len(), |load| load.calls.get());
        let free = (limits.node_calls_max).saturating_sub(callers.on_node.total.get());
        let lacks_room = FREE_FACTOR * free <= length;
        if length < limits.calls_min.div_ceil(OVERLOADED_DIVISOR) && !lacks_room {
            return Ok(());
        }
        let mut shared = load.map(|load| load.overloaded_until.lock());
        let known = shared.as_deref().copied().unwrap_or(queue.overloaded_until);
        let is_overloaded = known.is_some_and(|until| now < until);
        // A service that is still starting says little about its speed.
        let evidence = SHORT_WAIT.max(limits.call_wait_max / 3);
        let refusal = if is_overloaded
            && queue.is_longer_than(OVERLOADED_WAIT, OVERLOADED_WAIT, now)
            || limits.calls_min <= length
                && queue.is_longer_than(limits.call_wait_max, evidence, now)
        {
            refusal
        } else if lacks_room && queue.is_longer_than(SHORT_WAIT, SHORT_WAIT, now) {
            Refusal::Room
        } else {
            return Ok(());
        };
        *shared.as_deref_mut().unwrap_or(&mut queue.overloaded_until) = Some(now + OVERLOAD_LASTS);
        Err(refusal)
    }

    /// An admitted call has created an invocation. It counts until that starts or is [removed](Self::remove).
    pub fn accept(&mut self, id: InvocationId, call: Admitted) {
        (self.callers).enter(id, call, &self.handlers, self.tickets.now);
    }
}
