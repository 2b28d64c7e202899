//! The invoked invocations of a partition: which run, wait for a slot or back off.
//!
//! This only keeps track. `start` starts what [`Attempts::pop_ready`] returns, and `effects` reports how an attempt
//! ended.

mod invariants;

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::probe::{self, Probe};
use abide_clock::random::HashMap;
use abide_invoker::api::{AttemptFailure, AttemptHandle, AttemptId, Demand, ToAttempt};
use abide_partition_client::scan::AttemptInfo;
use abide_partition_client::summary::Listed;
use abide_partition_store::PartitionStore;
use abide_state_machine::StoreError;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto as state;
use abide_types::{DeploymentId, InvocationId, QueueId, Timestamp};
use bytes::Bytes;

use crate::leader::admission::concurrency::{Queue, Queues};
use crate::leader::rows::{invoked_ids, read_invocation};

/// Identifies the start of an invocation. Each time it is resumed, it has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) incarnation: u64,
    pub(crate) number: u32,
}

impl Start {
    /// The last start of a stored invocation.
    pub(crate) fn of(row: &state::Invocation) -> Self {
        Self {
            incarnation: row.incarnation,
            number: row.starts,
        }
    }
}

/// An invoked invocation.
pub(crate) struct Running {
    pub(crate) start: Start,
    pub(crate) phase: Phase,
    /// Failed attempts that were retried as the policy says, since the invocation was last started or resumed.
    pub(crate) failures: u32,
    /// Those of them in which the handler has not run. They do not count toward the maximum.
    pub(crate) not_started: u32,
    /// Failed attempts since an entry was stored.
    pub(crate) retry_count: u32,
    /// Like `retry_count`, including the attempts in which the handler has not run.
    pub(crate) streak: u32,
    /// Set if the last attempt has not reached its deployment.
    pub(crate) demand: Option<Demand>,
    /// Whether it was cancelled after the last attempt had started, so that its handler may not know.
    pub(crate) missed_cancellation: bool,
    /// Whether the leader has proposed to pause it after a failure.
    pub(crate) is_pausing: bool,
    /// When an entry was last stored, or else when the invocation was started.
    pub(crate) last_entry: Instant,
    /// Commands with effects of this start's attempts that are not applied. The next attempt waits for them: otherwise it
    /// would not find them in the journal and repeat them.
    pub(crate) unapplied: u32,
    pub(crate) last_failure: Option<AttemptFailure>,
    /// Number of started attempts.
    pub(crate) started: u64,
    /// When the last attempt started, and its deployment if known.
    pub(crate) last_start_at: Option<Timestamp>,
    pub(crate) deployment: Option<DeploymentId>,
    /// Its service and when it was accepted, known after a failed attempt.
    pub(crate) service: String,
    pub(crate) created_at: Timestamp,
    /// Where it waits for its turn, if it has a concurrency scope or rules apply to it.
    pub(crate) queue: Option<Arc<Queue>>,
    /// Whether it counts toward the limits of its queue.
    counts: bool,
    /// The span of the running attempt; 0 if it has none.
    pub(crate) span: u64,
    /// The limits for the state of its object, as of the last attempt.
    pub(crate) state_limits: Option<state::StateLimits>,
    /// Whether its handler has to react to a cancellation, so that pauses do not apply.
    is_cancelled: bool,
}

impl Running {
    /// Whether the rules have not let it start yet.
    fn waits_to_start(&self) -> bool {
        self.queue.is_some() && self.started == 0 && matches!(self.phase, Phase::Ready)
    }

    fn waits_in_scope(&self) -> bool {
        let has_scope = (self.queue.as_ref()).is_some_and(|queue| queue.flow.is_some());
        has_scope && self.waits_to_start()
    }
}

/// The phase of an invoked invocation.
pub(crate) enum Phase {
    /// Waits for a slot.
    Ready,
    /// An attempt runs.
    Running {
        attempt: AttemptId,
        handle: AttemptHandle,
    },
    /// The next attempt starts at this time.
    BackingOff(Instant),
    /// Its end, suspension or pause is proposed and not applied.
    Ending,
}

/// The invoked invocations of a partition.
pub(crate) struct Attempts {
    running: HashMap<InvocationId, Running>,
    /// Invocations without a queue that wait for a slot.
    ready: VecDeque<InvocationId>,
    /// Invocations with a scope, or with rules that apply to them, that wait for a slot.
    pub(crate) queues: Queues,
    scoped_first: bool,
    backing_off: BTreeSet<(Instant, InvocationId)>,
    next_attempt: u64,
}

impl Attempts {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            running: HashMap::default(),
            ready: VecDeque::new(),
            queues: Queues::new(now),
            scoped_first: false,
            backing_off: BTreeSet::new(),
            next_attempt: 0,
        }
    }

    /// Loads what the former leader left: the paused queues, and the invocations that it was running.
    pub(crate) fn load(&mut self, store: &PartitionStore) -> Result<(), StoreError> {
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
        for id in invoked_ids(store)? {
            if let Some(row) = read_invocation(store, &id)? {
                self.start(id, Start::of(&row), queue_of(&row), row.cancelled, now);
            }
        }
        Ok(())
    }

    /// Pauses or resumes a queue of waiting invocations.
    pub(crate) fn pause_queue(&mut self, id: QueueId, paused: bool) {
        self.queues.pause(id, paused, abide_clock::now());
    }

    pub(crate) fn get(&self, id: &InvocationId) -> Option<&Running> {
        self.running.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &InvocationId) -> Option<&mut Running> {
        self.running.get_mut(id)
    }

    /// Whether an invocation waits in its scope and has had no attempt in this term. An invocation that a former leader
    /// attempted can look the same until its journal has an entry.
    pub(crate) fn waits_in_scope(&self, id: &InvocationId) -> bool {
        (self.running.get(id)).is_some_and(Running::waits_in_scope)
    }

    /// Like [`Self::waits_in_scope`], for an invocation that waits under any rule.
    pub(crate) fn waits_to_start(&self, id: &InvocationId) -> bool {
        self.running.get(id).is_some_and(Running::waits_to_start)
    }

    /// Lets an invocation react to its cancellation: its back-off ends, and pauses no longer apply to it.
    pub(crate) fn cancel(&mut self, id: &InvocationId) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        running.is_cancelled = true;
        running.missed_cancellation |=
            matches!(running.phase, Phase::Running { .. } | Phase::Ending);
        let Some(former) = running.queue.take() else {
            self.end_back_off(id);
            return;
        };
        running.queue = Some(Arc::new((*former).clone().with_cancelled(true)));
        if matches!(running.phase, Phase::Ready) {
            let incarnation = running.start.incarnation;
            self.queues.remove(&former, incarnation, *id);
            self.enqueue(*id);
        } else {
            self.end_back_off(id);
        }
    }

    /// Queues an invocation for its first attempt, with the full number of retries. `is_cancelled` tells whether it has to
    /// react to a cancellation.
    pub(crate) fn start(
        &mut self,
        id: InvocationId,
        start: Start,
        queue: Option<Queue>,
        is_cancelled: bool,
        now: Instant,
    ) {
        let unapplied = self.running.remove(&id).map_or(0, |running| {
            // The effects of former starts change nothing. Before version 3 of the state machine, starts have no numbers.
            let unapplied = match running.start == start {
                true => running.unapplied,
                false => 0,
            };
            self.leave(id, running);
            unapplied
        });
        self.running.insert(
            id,
            Running {
                start,
                phase: Phase::Ready,
                failures: 0,
                not_started: 0,
                retry_count: 0,
                streak: 0,
                demand: None,
                missed_cancellation: false,
                is_pausing: false,
                last_entry: now,
                unapplied,
                last_failure: None,
                started: 0,
                last_start_at: None,
                deployment: None,
                service: String::new(),
                created_at: Timestamp::default(),
                queue: queue.map(|queue| Arc::new(queue.with_cancelled(is_cancelled))),
                counts: false,
                span: 0,
                state_limits: None,
                is_cancelled,
            },
        );
        self.enqueue(id);
    }

    fn leave(&mut self, id: InvocationId, running: Running) {
        if let Some(queue) = &running.queue {
            self.queues.remove(queue, running.start.incarnation, id);
            if running.counts {
                self.queues.release(queue, abide_clock::now());
            }
        }
        match running.phase {
            Phase::BackingOff(at) => drop(self.backing_off.remove(&(at, id))),
            // Dropping the handle of a running attempt aborts it.
            Phase::Ready | Phase::Running { .. } | Phase::Ending => {}
        }
    }

    /// Describes the attempts of an invocation. `wall` is the time of day.
    pub(crate) fn describe(&self, id: &InvocationId, wall: Timestamp) -> Option<AttemptInfo> {
        let running = self.running.get(id)?;
        let next_retry_at = match running.phase {
            Phase::BackingOff(at) => {
                let wait = at.saturating_duration_since(abide_clock::now());
                Some(wall.plus(wait))
            }
            _ => None,
        };
        Some(AttemptInfo {
            in_flight: matches!(running.phase, Phase::Running { .. } | Phase::Ending),
            started: running.started,
            failures: running.failures,
            last_start_at: running.last_start_at,
            next_retry_at,
            deployment: running.deployment,
            failure: running.last_failure.as_ref().map(stored_failure),
            awaiting: Bytes::new(),
            waits_for_rule: self.blocking_rule(running),
        })
    }

    fn blocking_rule(&self, running: &Running) -> Option<String> {
        let queue = running.queue.as_ref();
        let queue = queue.filter(|_| matches!(running.phase, Phase::Ready))?;
        self.queues.blocking_rule(queue)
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

    /// Queues an invocation that is ready.
    fn enqueue(&mut self, id: InvocationId) {
        match self.running.get(&id) {
            Some(Running {
                queue: Some(queue),
                start,
                ..
            }) => self
                .queues
                .push(queue, start.incarnation, id, abide_clock::now()),
            _ => self.ready.push_back(id),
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

    /// Removes an invocation and aborts its attempt.
    pub(crate) fn remove(&mut self, id: &InvocationId) {
        if let Some(running) = self.running.remove(id) {
            self.leave(*id, running);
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

    /// The attempt closes its stream itself: it has sent its last effect, or no more effects count.
    pub(crate) fn ended(&mut self, id: &InvocationId) {
        if let Some(running) = self.running.get_mut(id)
            && let Phase::Running { handle, .. } =
                std::mem::replace(&mut running.phase, Phase::Ending)
        {
            handle.guard.disarm();
        }
        self.release(id);
    }

    /// The next attempt starts after `delay`.
    pub(crate) fn back_off(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        if let Some(running) = self.running.get_mut(id) {
            let at = now + delay;
            running.phase = Phase::BackingOff(at);
            self.backing_off.insert((at, *id));
        }
        self.release(id);
    }

    /// Ends a back-off early, with the full number of retries.
    pub(crate) fn retry_now(&mut self, id: &InvocationId) {
        if self.end_back_off(id)
            && let Some(running) = self.running.get_mut(id)
        {
            (running.failures, running.not_started) = (0, 0);
        }
    }

    /// Ends a back-off early. Returns whether the invocation was backing off.
    pub(crate) fn end_back_off(&mut self, id: &InvocationId) -> bool {
        let Some(running) = self.running.get_mut(id) else {
            return false;
        };
        let Phase::BackingOff(at) = running.phase else {
            return false;
        };
        running.phase = Phase::Ready;
        self.backing_off.remove(&(at, *id));
        self.enqueue(*id);
        true
    }

    /// Passes a message to the running attempt. Without one, the next attempt finds it in the journal. An attempt that does not
    /// keep up is asked to suspend: aborting it would repeat its step.
    pub(crate) fn notify(&mut self, id: &InvocationId, mut message: ToAttempt) {
        if let Some(running) = self.running.get(id)
            && let Phase::Running { handle, .. } = &running.phase
        {
            if handle.sender.capacity() == 1 {
                probe::reached(Probe::NotificationQueueFull);
                message = ToAttempt::Overflow;
            }
            // Fails if the attempt has ended, or if the queue ends with an overflow.
            let _ = handle.sender.try_send(message);
        }
    }

    /// When the next back-off ends or a limit allows the next start.
    pub(crate) fn next_wake(&self) -> Option<Instant> {
        let retry = self.backing_off.first().map(|(at, _)| *at);
        [retry, self.queues.next_wake()].into_iter().flatten().min()
    }

    /// Queues those whose back-off has ended, or whose limits allow the next start.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.queues.wake(now);
        while let Some((at, id)) = self.backing_off.first().copied()
            && at <= now
        {
            self.backing_off.pop_first();
            if let Some(running) = self.running.get_mut(&id) {
                running.phase = Phase::Ready;
                self.enqueue(id);
            }
        }
    }

    /// Whether invocations wait for a slot.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty() || self.queues.has_turns()
    }

    /// Removes the next invocation that may start. One with unapplied effects moves to the end of the queue.
    pub(crate) fn pop_ready(&mut self) -> Option<InvocationId> {
        if !self.queues.has_turns() {
            return self.pop_unscoped();
        }
        // Alternate, so that neither kind starves the other when slots are scarce.
        self.scoped_first = !self.scoped_first;
        if self.scoped_first {
            self.pop_scoped().or_else(|| self.pop_unscoped())
        } else {
            self.pop_unscoped().or_else(|| self.pop_scoped())
        }
    }

    fn pop_scoped(&mut self) -> Option<InvocationId> {
        let running = &self.running;
        let id = self.queues.pop(abide_clock::now(), |id| {
            (running.get(id)).is_some_and(|running| {
                matches!(running.phase, Phase::Ready) && running.unapplied == 0
            })
        })?;
        if let Some(running) = self.running.get_mut(&id) {
            running.counts = true;
        }
        Some(id)
    }

    fn pop_unscoped(&mut self) -> Option<InvocationId> {
        for _ in 0..self.ready.len() {
            let id = self.ready.pop_front()?;
            match self.running.get(&id) {
                // An earlier entry for the same invocation has started it, or has moved it to the queue of a rule.
                Some(running)
                    if !matches!(running.phase, Phase::Ready) || running.queue.is_some() => {}
                Some(running) if running.unapplied > 0 => {
                    probe::reached(Probe::WaitedForEffects);
                    self.ready.push_back(id);
                }
                Some(_) => return Some(id),
                None => {}
            }
        }
        None
    }

    /// An id that no other attempt of this term has.
    pub(crate) fn next_attempt(&mut self) -> AttemptId {
        self.next_attempt += 1;
        AttemptId(self.next_attempt)
    }

    /// Number of invocations that back off.
    pub(crate) fn backing_off(&self) -> usize {
        self.backing_off.len()
    }

    /// The invocations that back off, with their services.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (&str, Listed)> {
        self.backing_off.iter().filter_map(|(_, id)| {
            let running = self.running.get(id)?;
            let created_at = running.created_at;
            Some((
                &*running.service,
                Listed {
                    created_at,
                    id: *id,
                },
            ))
        })
    }

    /// Number of invoked invocations.
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }
}

/// The queue of an invocation, if it has a concurrency scope.
fn queue_of(row: &state::Invocation) -> Option<Queue> {
    let scope = row.flow.as_deref()?.clone().into();
    let service = (row.target.as_ref()).map(|target| target.service.clone());
    Some(Queue::scoped(service.unwrap_or_default(), scope))
}

/// Longer error messages and stack traces are truncated before they are stored. Readers need their beginning.
const STORED_MESSAGE_BYTES_MAX: usize = 8 << 10;
const STORED_STACKTRACE_BYTES_MAX: usize = 16 << 10;

/// Truncates the texts of a failure that is not the result of its invocation.
pub(crate) fn shorten_failure(failure: &mut AttemptFailure) {
    shorten(&mut failure.failure.message, STORED_MESSAGE_BYTES_MAX);
    if let Some(stacktrace) = &mut failure.failure.stacktrace {
        shorten(stacktrace, STORED_STACKTRACE_BYTES_MAX);
    }
    if let Some(name) = &mut failure.related.name {
        shorten(name, STORED_MESSAGE_BYTES_MAX);
    }
}

/// The stored form of a failure.
pub(crate) fn stored_failure(failure: &AttemptFailure) -> state::AttemptFailure {
    let related = &failure.related;
    let has_related = related.index.is_some() || related.name.is_some() || related.ty.is_some();
    state::AttemptFailure {
        failure: Some(failure.failure.clone().into()),
        documented_code: failure.code.unwrap_or_default().to_owned(),
        related_command: has_related.then(|| state::RelatedCommand {
            index: related.index,
            name: related.name.clone().unwrap_or_default(),
            ty: related.ty.map(Into::into),
        }),
    }
}

fn shorten(text: &mut String, bytes_max: usize) {
    if bytes_max < text.len() {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.shrink_to_fit();
    }
}
