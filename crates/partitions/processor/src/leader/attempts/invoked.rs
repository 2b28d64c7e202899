//! The invoked invocations of a partition that are in memory, with their attempts.
//!
//! This only keeps track, and tells the [`Scheduler`] what happens. `start` starts what that chooses, and `effects`
//! reports how an attempt ended. [`backlog`] moves invocations to the disk and back.

mod backlog;
mod describe;
mod invariants;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_invoker::api::{AttemptHandle, AttemptId, OutageWaiter, ToAttempt};
use abide_partition_store::PartitionStore;
use abide_probe::{self as probe, Probe};
use abide_scheduler::{NewEntry, NodeLoad, Scheduler};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto as state;
use abide_state_machine::{LaneId, Queue, StoreError};
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;

pub(crate) use self::describe::Retried;
use super::active::{ActiveInvocation, Phase, Start};
use super::answers::Answers;
use crate::leader::rows::{invoked_ids, read_invocation};
use crate::limits::ProcessorOptions;

/// An invocation that the state machine has started.
pub(crate) struct Started<'a> {
    pub(crate) id: InvocationId,
    pub(crate) start: Start,
    /// As `service/handler`.
    pub(crate) handler: &'a str,
    pub(crate) queue: Option<Queue>,
    /// Whether it has to react to a cancellation.
    pub(crate) is_cancelled: bool,
    /// Whether a client waits for its result.
    pub(crate) is_awaited: bool,
}

/// The invoked invocations of a partition.
pub(crate) struct Attempts {
    /// Invariant: the scheduler has the same ones in memory.
    pub(super) active: HashMap<InvocationId, ActiveInvocation>,
    pub(crate) scheduler: Scheduler,
    pub(super) answers: Answers,
    /// Keeps an unreachable deployment in the status while its invocations are only in this lane on disk.
    outage_waiters: HashMap<LaneId, OutageWaiter>,
    /// Those for which clients have begun or stopped to wait since the last pass.
    awaited_changes: Vec<InvocationId>,
    next_attempt: u64,
}

impl Attempts {
    /// The state of a new leader, in a cluster with this number of `partitions`.
    pub(crate) fn new(options: &ProcessorOptions, partitions: u16, load: &Arc<NodeLoad>, now: Instant) -> Self {
        Self {
            active: HashMap::default(),
            scheduler: Scheduler::new(options.scheduler, partitions, load, now),
            answers: Answers::default(),
            outage_waiters: HashMap::default(),
            awaited_changes: Vec::new(),
            next_attempt: 0,
        }
    }

    /// Loads what the former leader left: the paused queues, the lanes, and the invocations that it had in memory.
    pub(crate) fn load(&mut self, store: &PartitionStore, time: Timestamp) -> Result<(), StoreError> {
        let now = abide_clock::now();
        store.scan(&keys::table_start(Table::Queue), &keys::table_end(Table::Queue), &mut |key, _| {
            if let Some(id) = keys::parse_queue(key) {
                self.scheduler.pause_queue(id, true);
            }
            ControlFlow::Continue(())
        })?;
        self.load_lanes(store, now)?;
        for id in invoked_ids(store)? {
            if let Some(row) = read_invocation(store, &id)? {
                self.inherit(id, row, now, time);
            }
        }
        Ok(())
    }

    /// Continues the attempts and the back-off of the former leader. `now` and `time` are the same moment.
    fn inherit(&mut self, id: InvocationId, mut row: state::Invocation, now: Instant, time: Timestamp) {
        let retry = row.retry.take().map(|retry| *retry).unwrap_or_default();
        let active = self.insert_row(id, &row, true, now);
        if let Some(past) = retry.attempts {
            active.restore(past, now, time);
        }
        // A wrong clock cannot make it longer than the whole delay.
        let rest = Duration::from_millis(retry.delay_ms).saturating_sub(time.since(Timestamp(retry.at)));
        if rest.is_zero() { self.scheduler.enqueue(&id) } else { self.scheduler.resume_retry(&id, now + rest) }
    }

    pub(crate) fn get(&self, id: &InvocationId) -> Option<&ActiveInvocation> {
        self.active.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &InvocationId) -> Option<&mut ActiveInvocation> {
        self.active.get_mut(id)
    }

    /// Lets an invocation react to its cancellation: its back-off ends, and pauses no longer apply to it.
    pub(crate) fn cancel(&mut self, id: &InvocationId) {
        if let Some(active) = self.active.get_mut(id) {
            active.is_cancelled = true;
            active.awaiting = Bytes::new();
            active.missed_cancellation |= !matches!(active.phase, Phase::Waiting);
            self.scheduler.cancel(id);
        }
    }

    /// Queues an invocation for its first attempt, with the full number of retries.
    pub(crate) fn start(&mut self, started: Started<'_>, now: Instant) {
        let (id, start) = (started.id, started.start);
        let mut holds = 0;
        if let Some(former) = self.active.get(&id) {
            // Before version 3 of the state machine, starts have no numbers. Since then, the effects of former starts
            // change nothing, and only the backlog repeats a start.
            if former.start == start && start.number != 0 {
                return;
            } else if former.start == start {
                holds = self.scheduler.holds(&id);
            }
            self.remove(&id);
        }
        self.insert(started, 1 < start.number, now);
        (0..holds).for_each(|_| self.scheduler.hold(&id));
        self.scheduler.enqueue(&id);
    }

    fn insert(&mut self, started: Started<'_>, has_run: bool, now: Instant) -> &mut ActiveInvocation {
        let handler = self.scheduler.handler(started.handler);
        let (concurrency_scope, subjects) =
            started.queue.map_or((None, Vec::new()), |it| (it.concurrency_scope, it.subjects));
        self.scheduler.add(NewEntry {
            id: started.id,
            age: started.start.incarnation,
            handler,
            concurrency_scope,
            subjects,
            is_cancelled: started.is_cancelled,
            is_awaited: started.is_awaited,
            has_run,
        });
        self.active.entry(started.id).or_insert(ActiveInvocation {
            is_cancelled: started.is_cancelled,
            ..ActiveInvocation::new(started.start, handler, now)
        })
    }

    fn insert_row(
        &mut self,
        id: InvocationId,
        row: &state::Invocation,
        has_run: bool,
        now: Instant,
    ) -> &mut ActiveInvocation {
        let started = Started {
            id,
            start: Start::of(row),
            handler: &row.target.as_ref().map_or_else(String::new, state::Target::name),
            queue: row
                .concurrency_scope
                .as_deref()
                .map(|it| Queue { concurrency_scope: Some(it.clone().into()), subjects: Vec::new() }),
            is_cancelled: row.cancelled,
            is_awaited: false,
        };
        let active = self.insert(started, has_run, now);
        active.created_at = Timestamp(row.created_at);
        active
    }

    /// The invocations whose attempts run now.
    pub(crate) fn attempted(&self) -> Vec<InvocationId> {
        let active = self.active.iter();
        let attempted = active.filter(|(_, it)| matches!(it.phase, Phase::Running { .. }));
        attempted.map(|(id, _)| *id).collect()
    }

    /// Removes an invocation from memory and aborts its attempt.
    pub(crate) fn remove(&mut self, id: &InvocationId) {
        self.active.remove(id);
        self.scheduler.remove(id);
    }

    /// Removes an invocation. If its handler is running a step, that can finish.
    pub(crate) fn pause(&mut self, id: &InvocationId) {
        self.ended(id);
        self.remove(id);
    }

    /// The invocation, if `attempt` is its running attempt.
    pub(crate) fn of_attempt(&mut self, id: &InvocationId, attempt: AttemptId) -> Option<&mut ActiveInvocation> {
        self.active
            .get_mut(id)
            .filter(|active| matches!(&active.phase, Phase::Running { attempt: current, .. } if *current == attempt))
    }

    /// An attempt that the scheduler has chosen has started.
    pub(crate) fn began(&mut self, id: &InvocationId, attempt: AttemptId, handle: AttemptHandle) {
        self.set_phase(id, Phase::Running { attempt, handle });
        self.offer_place(id);
    }

    /// Asks an attempt to give up its place under a rule whenever it only waits for others.
    pub(crate) fn offer_place(&mut self, id: &InvocationId) {
        if self.scheduler.has_limited_place(id) {
            self.notify(id, ToAttempt::YieldPlace);
        }
    }

    /// The attempt closes its stream itself: it has sent its last effect, or no more effects count.
    pub(crate) fn ended(&mut self, id: &InvocationId) {
        if let Some(Phase::Running { handle, .. }) = self.set_phase(id, Phase::Ending) {
            handle.guard.disarm();
        }
        self.scheduler.ended(id);
    }

    /// The next attempt starts after `delay`.
    pub(crate) fn back_off(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        self.set_phase(id, Phase::Waiting);
        self.scheduler.delay(id, now + delay);
    }

    /// Like [`Self::back_off`] after a failure. The next attempt counts toward the handler's budget of retries.
    pub(crate) fn retry(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        self.set_phase(id, Phase::Waiting);
        self.scheduler.retry(id, now + delay);
    }

    /// Ends a back-off early, with the full number of retries.
    pub(crate) fn retry_now(&mut self, id: &InvocationId) {
        if let (Some(active), Some(_)) = (self.active.get_mut(id), self.scheduler.retry_at(id)) {
            (active.failures, active.not_started) = (0, 0);
            self.scheduler.enqueue(id);
        }
    }

    /// Returns the former phase: dropping the handle of a running attempt aborts it.
    fn set_phase(&mut self, id: &InvocationId, phase: Phase) -> Option<Phase> {
        Some(std::mem::replace(&mut self.active.get_mut(id)?.phase, phase))
    }

    /// Passes a message to the running attempt. Without one, the next attempt finds it in the journal. An attempt that
    /// does not keep up is asked to suspend: aborting it would repeat its step.
    pub(crate) fn notify(&mut self, id: &InvocationId, mut message: ToAttempt) {
        let Some(active) = self.active.get_mut(id) else {
            return;
        };
        if let ToAttempt::Notification { entry, large_value, .. } = &message {
            let more = large_value.as_ref().map_or(0, |it| it.added_bytes());
            active.usage.journal_bytes += (entry.payload.len() + more) as u64;
        }
        if let Phase::Running { handle, .. } = &active.phase {
            if handle.sender.capacity() == 1 {
                probe::reached(Probe::NotificationQueueFull);
                message = ToAttempt::Overflow;
            }
            // Fails if the attempt has ended, or if the queue ends with an overflow.
            let _ = handle.sender.try_send(message);
        }
    }

    /// An id that no other attempt of this term has.
    pub(crate) fn next_attempt(&mut self) -> AttemptId {
        self.next_attempt += 1;
        AttemptId(self.next_attempt)
    }
}
