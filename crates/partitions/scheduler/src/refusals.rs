//! Decides which calls are refused because they would wait too long. Sends never are: they wait on disk.
//!
//! Official clients do not retry, so a refusal is the last resort. A call is judged only by the queues that it would join: that
//! of its key, and that of its handler in its scope. Start at [`Scheduler::admit`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::InvocationId;

use crate::callers::{Admitted, Queue};
use crate::handlers::HandlerId;
use crate::lane::Clients;
use crate::overload::Overload;
use crate::scheduler::Scheduler;
use crate::turns::identify;

/// The shortest time that shows the speed of a queue.
const EVIDENCE_MIN: Duration = Duration::from_secs(1);
/// The longest wait in a queue that is overloaded. It is known to be too slow, so that a long wait helps no caller.
const OVERLOADED_WAIT: Duration = Duration::from_millis(250);
/// An overloaded queue keeps this part of `Limits::calls_min`.
pub(crate) const OVERLOADED_DIVISOR: usize = 8;
/// A lane starts its newest calls first for this long after a departure that shows an overload.
const NEWEST_FIRST_FOR: Duration = Duration::from_secs(1);

/// Why a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Its key has too long a queue.
    #[error("too many calls wait for this key")]
    Key,
    /// Its handler has too long a queue, in the scope of the call.
    #[error("calls of this handler arrive faster than they can start")]
    Handler,
    /// One of its parties holds too much of the ingress, which decides that. So do the leaders of earlier releases.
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
        self.tickets.advance(now);
        let service = &self.handlers[call.handler].service;
        let admitted = Admitted {
            key_queue: call
                .key
                .map(|key| identify((service, call.scope, key, call.is_shared))),
            is_shared: call.is_shared,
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
        &self,
        queue: u64,
        spread: Option<HandlerId>,
        refusal: Refusal,
        now: Instant,
    ) -> Result<(), Refusal> {
        let Some((queue, length, overload)) = self.queue(queue, spread) else {
            return Ok(());
        };
        if length < self.callers.few {
            return Ok(());
        }
        let limits = &self.limits;
        // A service that is still starting says little about its speed.
        let evidence = EVIDENCE_MIN.max(limits.call_wait_max / 3);
        if overload.lasts(now) && queue.is_longer_than(OVERLOADED_WAIT, OVERLOADED_WAIT, now)
            || limits.calls_min <= length
                && queue.is_longer_than(limits.call_wait_max, evidence, now)
        {
            overload.prolong(now);
            return Err(refusal);
        }
        Ok(())
    }

    /// A queue that is not empty, with its length and state in all partitions that it spans.
    fn queue(&self, name: u64, spread: Option<HandlerId>) -> Option<(&Queue, usize, &Overload)> {
        let queue = self.callers.queues.get(&name)?;
        Some(match spread.map(|handler| &self.handlers[handler].load) {
            Some(load) => (queue, load.calls.get(), &load.overload),
            None => (queue, queue.waiting.len(), &queue.overload),
        })
    }

    /// The last client of an invocation has left. [`Self::set_awaited`] follows.
    ///
    /// If many leave a long queue, it is too slow for its clients, whatever its speed. Its oldest calls would start just before
    /// their clients leave too, so the newest go first.
    pub fn depart(&mut self, id: &InvocationId, now: Instant) {
        let left = self.callers.depart(id);
        let Some((queue, length, overload)) =
            left.and_then(|call| self.queue(call.handler_queue, call.spread))
        else {
            return;
        };
        if self.callers.few <= queue.departures && self.limits.calls_min <= length {
            overload.desert(now);
            // The calls of a key keep their order.
            let lane = self
                .lane_of(id)
                .filter(|it| self.lanes[*it].clients == Clients::Any);
            if let Some(lane) = lane {
                let until = Some(now + NEWEST_FIRST_FOR);
                self.lanes.change(lane, |it| it.newest_first_until = until);
            }
        }
    }

    /// An admitted call has created an invocation. It counts until that starts or is [removed](Self::remove).
    pub fn accept(&mut self, id: InvocationId, call: Admitted) {
        (self.callers).enter(id, call, &self.handlers, self.tickets.now);
    }
}
