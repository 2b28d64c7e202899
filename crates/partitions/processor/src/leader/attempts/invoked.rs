//! The invoked invocations of a partition: which run, wait for a slot or back off.
//!
//! This only keeps track. `start` starts what [`Attempts::pop_ready`] returns, and `effects` reports how an attempt
//! ended. Only the first invocations of each line are in memory: see [`deferral`].

mod deferral;
mod describe;
mod invariants;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::probe::{self, Probe};
use abide_clock::random::HashMap;
use abide_invoker::api::{AttemptHandle, AttemptId, ToAttempt};
use abide_partition_store::PartitionStore;
use abide_state_machine::StoreError;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto as state;
use abide_types::{InvocationId, QueueId, Timestamp};
use bytes::Bytes;

pub(crate) use self::describe::{Retried, Waits};
use super::backlog::Backlog;
use super::handlers::{Entry, Handler, Handlers, Line};
use super::pacing::Pacer;
use super::running::{Phase, Running, Start, Urgency};
use crate::handler_load::{HandlerLoads, Place};
use crate::leader::admission::concurrency::{Queue, Queues};
use crate::leader::rows::{invoked_ids, read_invocation};
use crate::limits::{AttemptLimits, ProcessorOptions};

/// An invocation that the state machine has started.
pub(crate) struct Started<'a> {
    pub(crate) id: InvocationId,
    pub(crate) start: Start,
    /// As `service/handler`.
    pub(crate) handler: &'a str,
    pub(crate) queue: Option<abide_state_machine::Queue>,
    /// Whether it has to react to a cancellation.
    pub(crate) is_cancelled: bool,
    pub(crate) urgency: Urgency,
}

impl<'a> Started<'a> {
    fn of_row(id: InvocationId, row: &state::Invocation, handler: &'a str) -> Self {
        let queue = row.flow.as_deref().map(|flow| abide_state_machine::Queue {
            flow: Some(flow.clone().into()),
            subjects: Vec::new(),
        });
        Self {
            id,
            start: Start::of(row),
            handler,
            queue,
            is_cancelled: row.cancelled,
            urgency: Urgency::None,
        }
    }
}

/// The handlers whose invocations can have a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eligible {
    All,
    /// Those with at most a quarter of the running attempts.
    Modest,
}

/// The invocations of a partition that starts them as fast as it can.
pub(crate) struct Paced {
    pub(crate) running: usize,
    /// Those in memory that wait for nothing but the pace.
    pub(crate) ready: usize,
}

/// The invoked invocations of a partition.
pub(crate) struct Attempts {
    /// Those in memory.
    running: HashMap<InvocationId, Running>,
    /// Invocations without a queue that wait for a slot, and all that wait for a retry of their handler.
    handlers: Handlers,
    /// Invocations with a scope, or with rules that apply to them, that wait for a slot.
    pub(crate) queues: Queues,
    scoped_first: bool,
    backing_off: BTreeSet<(Instant, InvocationId)>,
    backlog: Backlog,
    /// Those whose command for the backlog is not proposed yet.
    deferring: Vec<InvocationId>,
    /// Whether the state machine has a backlog. Otherwise all invocations stay in memory.
    pub(crate) can_defer: bool,
    /// Whether the whole cluster is paused, so that nothing starts.
    pub(crate) is_paused: bool,
    pub(crate) pacer: Pacer,
    /// Whether a ready invocation has waited for its service since this was last reset.
    pub(crate) held_back: bool,
    limits: AttemptLimits,
    /// The number of running attempts, and of invocations in memory that back off or are limited.
    attempts: usize,
    retrying: usize,
    next_attempt: u64,
}

impl Attempts {
    /// The state of a new leader, in a cluster with this number of `partitions`.
    pub(crate) fn new(
        options: &ProcessorOptions,
        partitions: u16,
        loads: Arc<HandlerLoads>,
        now: Instant,
    ) -> Self {
        let limits = options.attempts;
        Self {
            running: HashMap::default(),
            handlers: Handlers::new(limits, loads, now),
            queues: Queues::new(now),
            scoped_first: false,
            backing_off: BTreeSet::new(),
            backlog: Backlog::default(),
            deferring: Vec::new(),
            can_defer: false,
            is_paused: false,
            pacer: Pacer::new(limits.recent_min.div_ceil(partitions.into()), now),
            held_back: false,
            limits,
            attempts: 0,
            retrying: 0,
            next_attempt: 0,
        }
    }

    /// Loads what the former leader left: the paused queues, the lanes, and the invocations that it had in memory.
    pub(crate) fn load(
        &mut self,
        store: &PartitionStore,
        time: Timestamp,
    ) -> Result<(), StoreError> {
        let now = abide_clock::now();
        let queues = &mut self.queues;
        store.scan(
            &keys::table_start(Table::Queue),
            &keys::table_end(Table::Queue),
            &mut |key, _| {
                if let Some(id) = keys::parse_queue(key) {
                    queues.pause(id, true, now);
                }
                ControlFlow::Continue(())
            },
        )?;
        self.load_lanes(store, now)?;
        for id in invoked_ids(store)? {
            if let Some(row) = read_invocation(store, &id)? {
                self.inherit(id, row, now, time);
            }
        }
        Ok(())
    }

    /// Continues the attempts and the back-off of the former leader. `now` and `time` are the same moment.
    fn inherit(&mut self, id: InvocationId, row: state::Invocation, now: Instant, time: Timestamp) {
        let handler = (row.target.as_ref()).map_or_else(String::new, state::Target::name);
        let started = Started {
            urgency: Urgency::Inherited,
            ..Started::of_row(id, &row, &handler)
        };
        let running = self.insert(started, now);
        let retry = row.retry.map(|retry| *retry).unwrap_or_default();
        if let Some(past) = retry.attempts {
            running.created_at = Timestamp(row.created_at);
            running.restore(past, now, time);
        }
        // A wrong clock cannot make it longer than the whole delay.
        let rest =
            Duration::from_millis(retry.delay_ms).saturating_sub(time.since(Timestamp(retry.at)));
        running.is_retry = !rest.is_zero();
        match running.is_retry {
            true => self.back_off(&id, rest, now),
            false => self.enqueue(id),
        }
    }

    /// Pauses or resumes a queue of waiting invocations.
    pub(crate) fn pause_queue(&mut self, id: QueueId, paused: bool) {
        self.queues.pause(id, paused, abide_clock::now());
    }

    /// Whether a rule or an operator can make an invocation wait. Such a wait does not show overload.
    pub(crate) fn is_restricted(&self, id: &InvocationId) -> bool {
        let queue = (self.running.get(id)).and_then(|running| running.queue.as_ref());
        queue.is_some_and(|queue| self.queues.is_restricted(queue))
    }

    pub(crate) fn get(&self, id: &InvocationId) -> Option<&Running> {
        self.running.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &InvocationId) -> Option<&mut Running> {
        self.running.get_mut(id)
    }

    /// Lets an invocation react to its cancellation: its back-off ends, and pauses no longer apply to it.
    pub(crate) fn cancel(&mut self, id: &InvocationId) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        let has_attempt = matches!(running.phase, Phase::Running { .. } | Phase::Ending);
        running.is_cancelled = true;
        running.awaiting = Bytes::new();
        running.missed_cancellation |= has_attempt;
        if let Some(former) = running.queue.take() {
            running.queue = Some(Arc::new((*former).clone().with_cancelled(true)));
            self.queues.remove(&former, running.start.incarnation, *id);
        }
        if !has_attempt {
            self.enqueue(*id);
        }
    }

    /// Queues an invocation for its first attempt, with the full number of retries.
    pub(crate) fn start(&mut self, started: Started<'_>, now: Instant) {
        let (id, start) = (started.id, started.start);
        let mut unapplied = 0;
        if let Some(former) = self.running.get(&id).filter(|it| it.start == start) {
            // Before version 3 of the state machine, starts have no numbers. Since then, the effects of former starts change
            // nothing, and only the backlog repeats a start.
            if start.number != 0 {
                return;
            }
            unapplied = former.unapplied;
        }
        self.remove(&id);
        self.insert(started, now).unapplied = unapplied;
        self.enqueue(id);
    }

    fn insert(&mut self, started: Started<'_>, now: Instant) -> &mut Running {
        let handler = self.handlers.id(started.handler);
        let queue = started.queue.map(|queue| {
            let service = self.handlers[handler].service.clone();
            let queue = Queue::new(service, queue.flow, queue.subjects);
            Arc::new(queue.with_cancelled(started.is_cancelled))
        });
        self.running.entry(started.id).or_insert(Running {
            queue,
            is_cancelled: started.is_cancelled,
            urgency: started.urgency,
            ..Running::new(started.start, handler, now)
        })
    }

    /// Changes the phase of an invocation, and all that counts phases. Returns the former one: dropping the handle of a
    /// running attempt aborts it.
    fn set_phase(&mut self, id: &InvocationId, phase: Phase) -> Option<Phase> {
        let running = self.running.get_mut(id)?;
        let handler = &mut self.handlers[running.handler];
        match &phase {
            Phase::Running { period, .. } => {
                self.pacer.on_start(*period);
                handler.count_start(abide_clock::now());
                handler.running += 1;
                self.attempts += 1;
            }
            Phase::BackingOff(_) | Phase::Limited => {
                handler.retrying += 1;
                self.retrying += 1;
            }
            Phase::Deferring { lane, .. } => self.backlog.change(*lane, |lane| lane.arriving += 1),
            Phase::Ready | Phase::Ending => {}
        }
        let former = std::mem::replace(&mut running.phase, phase);
        match &former {
            Phase::Running { period, .. } => {
                self.pacer.on_end(*period);
                handler.running -= 1;
                self.attempts -= 1;
            }
            Phase::BackingOff(_) | Phase::Limited => {
                handler.retrying -= 1;
                self.retrying -= 1;
            }
            Phase::Deferring { lane, .. } => self.backlog.change(*lane, |lane| lane.arriving -= 1),
            Phase::Ready | Phase::Ending => {}
        }
        if let Phase::BackingOff(at) = former {
            self.backing_off.remove(&(at, *id));
        }
        if let Phase::BackingOff(at) = running.phase {
            self.backing_off.insert((at, *id));
        }
        Some(former)
    }

    /// Whether an invocation that [`Self::pop_ready`] returned may start. `subjects` are those with a rule that it belongs to
    /// now. If they have changed, it moves to their queue.
    pub(crate) fn admit(
        &mut self,
        id: &InvocationId,
        service: &str,
        subjects: Vec<String>,
    ) -> bool {
        let Some(running) = self.running.get_mut(id) else {
            return true;
        };
        let (known, flow) = match &running.queue {
            Some(queue) => (&queue.subjects[..], queue.flow.as_ref()),
            None => (&[][..], None),
        };
        if known == subjects {
            return true;
        }
        let flow = flow.map(|(_, flow)| flow.clone());
        let has_queue = flow.is_some() || !subjects.is_empty();
        let queue = has_queue.then(|| {
            let queue = Queue::new(service.to_owned(), flow, subjects);
            Arc::new(queue.with_cancelled(running.is_cancelled))
        });
        let former = std::mem::replace(&mut running.queue, queue);
        if std::mem::take(&mut running.counts)
            && let Some(former) = former
        {
            self.queues.give_back(&former, abide_clock::now());
        }
        self.enqueue(*id);
        false
    }

    /// The invocations whose attempts run now.
    pub(crate) fn attempted(&self) -> Vec<InvocationId> {
        let running = self.running.iter();
        let attempted = running.filter(|(_, it)| matches!(it.phase, Phase::Running { .. }));
        attempted.map(|(id, _)| *id).collect()
    }

    /// Counts a running attempt toward further subjects, whose rules are new.
    pub(crate) fn count(&mut self, id: &InvocationId, service: &str, mut subjects: Vec<String>) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        let former = running.queue.as_deref();
        let known = former.map_or(&[][..], |queue| &queue.subjects[..]);
        let is_new = |subject: &&String| !known.contains(subject);
        let new: Vec<String> = subjects.iter().filter(is_new).cloned().collect();
        if new.is_empty() {
            return;
        }
        self.queues.join(&new);
        // It still counts toward those whose rules were deleted.
        let is_missing = |subject: &&String| !subjects.contains(subject);
        let missing: Vec<String> = known.iter().filter(is_missing).cloned().collect();
        subjects.extend(missing);
        let flow = former.and_then(|queue| queue.flow.as_ref());
        let flow = flow.map(|(_, flow)| flow.clone());
        let queue = Queue::new(service.to_owned(), flow, subjects);
        running.queue = Some(Arc::new(queue.with_cancelled(running.is_cancelled)));
        running.counts = true;
    }

    /// Makes an invocation ready. It waits in its line or queue, or in the backlog if that is full.
    fn enqueue(&mut self, id: InvocationId) {
        if let Some(lane) = self.overflow(&id) {
            return self.defer(id, lane, None);
        }
        self.set_phase(&id, Phase::Ready);
        let (Some(running), now) = (self.running.get(&id), abide_clock::now()) else {
            return;
        };
        match &running.queue {
            Some(queue) => self.queues.push(queue, running.start.incarnation, id, now),
            None => (self.handlers).push_ready(running.handler, line_of(running), id),
        }
    }

    /// Stops counting an invocation toward the limits of its scope, because its attempt has ended.
    fn release(&mut self, id: &InvocationId) {
        if let Some(running) = self.running.get_mut(id)
            && let Some(queue) = &running.queue
            && std::mem::take(&mut running.counts)
        {
            self.queues.release(queue, abide_clock::now());
        }
    }

    /// Removes an invocation from memory and aborts its attempt.
    pub(crate) fn remove(&mut self, id: &InvocationId) {
        if self.set_phase(id, Phase::Ending).is_none() {
            return;
        }
        self.set_stored(id, None);
        if let Some(running) = self.running.remove(id)
            && let Some(queue) = &running.queue
        {
            self.queues.remove(queue, running.start.incarnation, *id);
            if running.counts {
                self.queues.release(queue, abide_clock::now());
            }
        }
    }

    /// Removes an invocation. If its handler is running a step, that can finish.
    pub(crate) fn pause(&mut self, id: &InvocationId) {
        let running = self.running.get(id);
        if running.is_some_and(|it| matches!(it.phase, Phase::Running { .. })) {
            self.ended(id);
        }
        self.remove(id);
    }

    /// The invocation, if `attempt` is its running attempt.
    pub(crate) fn of_attempt(
        &mut self,
        id: &InvocationId,
        attempt: AttemptId,
    ) -> Option<&mut Running> {
        self.running.get_mut(id).filter(
            |running| matches!(&running.phase, Phase::Running { attempt: current, .. } if *current == attempt),
        )
    }

    /// An attempt of an invocation that [`Self::pop_ready`] returned has started.
    pub(crate) fn began(&mut self, id: &InvocationId, attempt: AttemptId, handle: AttemptHandle) {
        let period = self.pacer.period();
        let phase = Phase::Running {
            attempt,
            handle,
            period,
        };
        self.set_phase(id, phase);
        self.make_room_in_lane(id);
    }

    /// An attempt has stored an entry, or has ended without a failure.
    pub(crate) fn progressed(&mut self, id: &InvocationId) {
        if let Some(running) = self.running.get_mut(id)
            && std::mem::take(&mut running.is_retry)
        {
            self.handlers[running.handler].on_retry_succeeded();
        }
    }

    /// The attempt closes its stream itself: it has sent its last effect, or no more effects count.
    pub(crate) fn ended(&mut self, id: &InvocationId) {
        if let Some(Phase::Running { handle, .. }) = self.set_phase(id, Phase::Ending) {
            handle.guard.disarm();
        }
        self.release(id);
    }

    /// The next attempt starts after `delay`.
    pub(crate) fn back_off(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        self.set_phase(id, Phase::BackingOff(now + delay));
        self.release(id);
    }

    /// Like [`Self::back_off`] after a failure. The next attempt counts toward the handler's share of retries.
    pub(crate) fn retry(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        running.is_retry = true;
        match self.retry_overflow(id) {
            Some(lane) => self.defer(*id, lane, Some(now + delay)),
            None => self.back_off(id, delay, now),
        }
    }

    /// Ends a back-off early, with the full number of retries.
    pub(crate) fn retry_now(&mut self, id: &InvocationId) {
        if let Some(running) = self.running.get_mut(id).filter(|it| it.backs_off()) {
            (running.failures, running.not_started) = (0, 0);
            self.enqueue(*id);
        }
    }

    /// Passes a message to the running attempt. Without one, the next attempt finds it in the journal. An attempt that does not
    /// keep up is asked to suspend: aborting it would repeat its step.
    pub(crate) fn notify(&mut self, id: &InvocationId, mut message: ToAttempt) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        if let ToAttempt::Notification { entry, .. } = &message {
            running.usage.journal_bytes += entry.payload.len() as u64;
        }
        if let Phase::Running { handle, .. } = &running.phase {
            if handle.sender.capacity() == 1 {
                probe::reached(Probe::NotificationQueueFull);
                message = ToAttempt::Overflow;
            }
            // Fails if the attempt has ended, or if the queue ends with an overflow.
            let _ = handle.sender.try_send(message);
        }
    }

    /// When a back-off ends, a limit allows the next start, or the backlog has to be read.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        let wakes = [
            self.backing_off.first().map(|(at, _)| *at),
            self.handlers.next_retry(),
            self.queues.next_wake(),
            self.backlog.next_to_read().map(|(at, _)| at),
            self.pacer.retry_at(),
        ];
        wakes.into_iter().flatten().min()
    }

    /// Queues those whose back-off has ended, or whose limits allow the next start.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.queues.wake(now);
        while let Some(&(at, id)) = self.backing_off.first()
            && at <= now
        {
            self.end_back_off(id, now);
        }
        while let Some(id) = self.handlers.pop_limited(now, |id| {
            match self.running.get(id).map(|running| &running.phase) {
                Some(Phase::Limited) => Entry::Ready,
                _ => Entry::Gone,
            }
        }) {
            self.enqueue(id);
        }
    }

    fn end_back_off(&mut self, id: InvocationId, now: Instant) {
        let running = &self.running[&id];
        let handler = &mut self.handlers[running.handler];
        let is_next = running.stored.is_some_and(|stored| stored.is_next);
        let is_failing = is_next || self.limits.failing_min <= handler.retrying;
        if !running.is_retry || !is_failing || handler.limited.is_empty() && handler.may_retry(now)
        {
            return self.enqueue(id);
        }
        probe::reached(Probe::RetriesLimited);
        let line = if is_next { Line::Other } else { Line::Urgent };
        self.handlers.push_limited(running.handler, line, id);
        self.set_phase(&id, Phase::Limited);
    }

    /// `None` unless invocations wait for the pace.
    pub(crate) fn paced(&self) -> Option<Paced> {
        self.pacer.retry_at().map(|_| Paced {
            running: self.attempts,
            ready: self.handlers.ready(),
        })
    }

    /// Whether invocations wait for a slot.
    pub(crate) fn has_ready(&self) -> bool {
        !self.is_paused && (self.handlers.has_ready() || self.queues.has_turns())
    }

    /// Removes the next invocation that may start. One with unapplied effects moves to the end of the queue.
    pub(crate) fn pop_ready(&mut self, eligible: Eligible) -> Option<InvocationId> {
        let running_max = match eligible {
            Eligible::All => usize::MAX,
            Eligible::Modest => self.attempts / 4,
        };
        let (now, held_back) = (abide_clock::now(), Cell::new(false));
        let may_start = |handler: &Handler| {
            let is_held_back = handler.is_held_back(now);
            held_back.set(held_back.get() || is_held_back);
            handler.running <= running_max && !is_held_back
        };
        // Alternate, so that neither kind starves the other when slots are scarce.
        self.scoped_first ^= self.queues.has_turns();
        let found = if !self.queues.has_turns() {
            self.pop_unscoped(may_start)
        } else if self.scoped_first {
            (self.pop_scoped(may_start)).or_else(|| self.pop_unscoped(may_start))
        } else {
            (self.pop_unscoped(may_start)).or_else(|| self.pop_scoped(may_start))
        };
        self.held_back |= held_back.get();
        found
    }

    /// Counts the attempt of an invocation among those that its service has not begun.
    pub(crate) fn await_answer(&self, id: &InvocationId, now: Instant) -> Option<Place> {
        let handler = &self.handlers[self.running.get(id)?.handler];
        Some(handler.load.unanswered.enter(now))
    }

    fn pop_scoped(&mut self, may_start: impl Fn(&Handler) -> bool) -> Option<InvocationId> {
        let (running, handlers) = (&self.running, &self.handlers);
        let id = self.queues.pop(abide_clock::now(), |id| {
            (running.get(id)).is_some_and(|running| {
                matches!(running.phase, Phase::Ready)
                    && running.unapplied == 0
                    && may_start(&handlers[running.handler])
            })
        })?;
        if let Some(running) = self.running.get_mut(&id) {
            running.counts = true;
        }
        Some(id)
    }

    fn pop_unscoped(&mut self, may_start: impl Fn(&Handler) -> bool) -> Option<InvocationId> {
        (self.handlers).pop_ready(may_start, |id| match self.running.get(id) {
            // An earlier entry for the same invocation has started it, or has moved it to the queue of a rule.
            Some(running) if !matches!(running.phase, Phase::Ready) || running.queue.is_some() => {
                Entry::Gone
            }
            Some(running) if running.unapplied > 0 => {
                probe::reached(Probe::WaitedForEffects);
                Entry::NotYet
            }
            Some(_) => Entry::Ready,
            None => Entry::Gone,
        })
    }

    /// An id that no other attempt of this term has.
    pub(crate) fn next_attempt(&mut self) -> AttemptId {
        self.next_attempt += 1;
        AttemptId(self.next_attempt)
    }
}

/// The line of an invocation without a queue.
fn line_of(running: &Running) -> Line {
    match running.urgency == Urgency::None && !running.is_cancelled {
        true => Line::Other,
        false => Line::Urgent,
    }
}
