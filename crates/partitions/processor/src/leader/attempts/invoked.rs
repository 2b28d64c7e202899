//! Tracks the active invocations of a partition and their attempts.
//!
//! This module only keeps the state and informs the [`Scheduler`] of changes. The module `start` starts the attempts
//! that the scheduler chooses, and `effects` reports how they end. [`backlog`] moves waiting invocations to the disk
//! and back. [`unreached`] ends cancelled invocations that no deployment has seen.

mod backlog;
mod describe;
mod invariants;
mod unreached;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_invoker::api::{AttemptHandle, AttemptId, OutageWaiter, ToAttempt};
use abide_orphans::Origin;
use abide_partition_store::PartitionStore;
use abide_probe::{self as probe, Probe};
use abide_scheduler::{NewEntry, NodeLoad, Scheduler};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto as state;
use abide_state_machine::{LaneId, Queue, StoreError};
use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;

pub(crate) use self::describe::Retried;
use super::active::{ActiveInvocation, Phase, Start};
use super::answers::Answers;
use super::runners::Runners;
use crate::leader::rows::{invoked_ids, read_invocation};
use crate::limits::ProcessorOptions;

/// An invocation that the state machine has started.
pub(crate) struct Started<'a> {
    pub(crate) id: InvocationId,
    pub(crate) start: Start,
    /// The name of the handler, as `service/handler`.
    pub(crate) handler: &'a str,
    pub(crate) queue: Option<Queue>,
    /// Whether the handler has to react to a cancellation.
    pub(crate) is_cancelled: bool,
    /// Whether a client waits for the invocation's result.
    pub(crate) is_awaited: bool,
    /// The record up to which no attempt has reached a deployment. `None` if one may have.
    pub(crate) unreached_until: Option<Lsn>,
}

/// The invocations of a partition that have the status `Invoked`, and the scheduler that orders their attempts.
pub(crate) struct Attempts {
    /// The invocations in memory. Invariant: the scheduler has exactly the same invocations in memory.
    pub(super) active: HashMap<InvocationId, ActiveInvocation>,
    pub(crate) scheduler: Scheduler,
    pub(super) answers: Answers,
    pub(crate) runners: Runners,
    /// An outage waiter for each lane whose invocations moved to the backlog after they could not reach their
    /// deployment. It keeps the deployment's outage in the status while these invocations are only on disk.
    outage_waiters: HashMap<LaneId, OutageWaiter>,
    /// The invocations for which a client has begun or stopped waiting since the last pass.
    awaited_changes: Vec<InvocationId>,
    next_attempt: u64,
    /// When this leader has loaded the work of the former one.
    loaded_at: Timestamp,
    /// The last record that was applied then.
    loaded_lsn: Lsn,
}

impl Attempts {
    /// The state of a new leader, in a cluster with this number of `partitions`.
    pub(crate) fn new(options: &ProcessorOptions, partitions: u16, load: &Arc<NodeLoad>, now: Instant) -> Self {
        Self {
            active: HashMap::default(),
            scheduler: Scheduler::new(options.scheduler, partitions, load, now),
            answers: Answers::default(),
            runners: Runners::default(),
            outage_waiters: HashMap::default(),
            awaited_changes: Vec::new(),
            next_attempt: 0,
            loaded_at: Timestamp::default(),
            loaded_lsn: Lsn::ZERO,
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
        self.loaded_at = time;
        self.loaded_lsn = store.applied();
        self.load_lanes(store, now)?;
        for id in invoked_ids(store)? {
            if let Some(row) = read_invocation(store, &id)? {
                self.inherit(id, row, now, time);
            }
        }
        Ok(())
    }

    /// Takes over an invocation from the former leader, with its stored counters and the rest of its back-off. `now`
    /// and `time` are the same moment on the two clocks.
    fn inherit(&mut self, id: InvocationId, mut row: state::Invocation, now: Instant, time: Timestamp) {
        let retry = row.retry.take().map(|retry| *retry).unwrap_or_default();
        let active = self.insert_row(id, &row, true, now);
        active.may_have_orphan = true;
        if let Some(past) = retry.attempts {
            active.restore(past, now, time);
        }
        // Even with a wrong clock, the remaining back-off is never longer than the whole delay.
        let rest = Duration::from_millis(retry.delay_ms).saturating_sub(time.since(Timestamp(retry.at)));
        if rest.is_zero() { self.scheduler.enqueue(&id) } else { self.scheduler.resume_retry(&id, now + rest) }
    }

    pub(crate) fn get(&self, id: &InvocationId) -> Option<&ActiveInvocation> {
        self.active.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &InvocationId) -> Option<&mut ActiveInvocation> {
        self.active.get_mut(id)
    }

    /// Lets an invocation react to its cancellation. Its back-off ends, and a paused queue no longer holds it back.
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
        let id = started.id;
        let start = started.start;
        if let Some(former) = self.active.get(&id) {
            // Only the backlog causes the same start twice. The effects of a former start change nothing.
            if former.start == start {
                return;
            }
            self.remove(&id);
        }
        self.insert(started, start.number > 1, now);
        self.scheduler.enqueue(&id);
    }

    fn insert(&mut self, started: Started<'_>, has_run: bool, now: Instant) -> &mut ActiveInvocation {
        let handler = self.scheduler.handler(started.handler);
        let Queue { concurrency_scope, tenant, subjects } = started.queue.unwrap_or_default();
        self.scheduler.add(NewEntry {
            id: started.id,
            age: started.start.incarnation,
            handler,
            concurrency_scope,
            tenant,
            subjects,
            is_cancelled: started.is_cancelled,
            is_awaited: started.is_awaited,
            has_run,
        });
        let is_unreached = self.has_led_since(started.unreached_until);
        self.active.entry(started.id).or_insert(ActiveInvocation {
            is_cancelled: started.is_cancelled,
            is_unreached,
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
            queue: Queue::of(row, Vec::new()),
            is_cancelled: row.cancelled,
            is_awaited: false,
            unreached_until: row.deferred.as_ref().and_then(|deferred| deferred.unreached_until).map(Lsn),
        };
        let active = self.insert(started, has_run, now);
        active.created_at = Timestamp(row.created_at);
        active
    }

    /// The invocations whose attempts run now.
    pub(crate) fn attempted(&self) -> Vec<InvocationId> {
        let active = self.active.iter();
        let attempted = active.filter(|(_, active)| matches!(active.phase, Phase::Running { .. }));
        attempted.map(|(id, _)| *id).collect()
    }

    /// Removes an invocation from memory and aborts its attempt.
    pub(crate) fn remove(&mut self, id: &InvocationId) {
        self.active.remove(id);
        self.scheduler.remove(id);
    }

    /// Removes an invocation from memory without aborting its attempt, so that a running step can finish.
    pub(crate) fn pause(&mut self, id: &InvocationId) {
        self.ended(id);
        self.remove(id);
    }

    /// Returns the invocation if `attempt` is its running attempt, and `None` otherwise.
    pub(crate) fn of_attempt(&mut self, id: &InvocationId, attempt: AttemptId) -> Option<&mut ActiveInvocation> {
        self.active
            .get_mut(id)
            .filter(|active| matches!(&active.phase, Phase::Running { attempt: current, .. } if *current == attempt))
    }

    /// Records that an attempt has started.
    pub(crate) fn began(&mut self, id: &InvocationId, attempt: AttemptId, handle: AttemptHandle) {
        self.set_phase(id, Phase::Running { attempt, handle });
        self.offer_place(id);
    }

    /// Tells an attempt under a limit on concurrency how it learns that its place is needed. What it waits for may be
    /// blocked by the same limit.
    pub(crate) fn offer_place(&mut self, id: &InvocationId) {
        if let Some(place) = self.scheduler.limited_place(id) {
            self.notify(id, ToAttempt::YieldPlace(place));
        }
    }

    /// Records that an attempt has sent its last effect, or that its further effects do not count. The attempt is not
    /// aborted, and closes its stream itself.
    pub(crate) fn ended(&mut self, id: &InvocationId) {
        if let Some(Phase::Running { handle, .. }) = self.set_phase(id, Phase::Ending) {
            handle.guard.disarm();
        }
        self.scheduler.ended(id);
    }

    /// Queues an ordinary attempt after the end of a hold. That attempt finds any cancellation in the journal.
    pub(crate) fn release(&mut self, id: &InvocationId) {
        if let Some(active) = self.active.get_mut(id) {
            active.phase = Phase::Waiting;
            active.missed_cancellation = false;
            self.scheduler.enqueue(id);
        }
    }

    /// Schedules the next attempt after `delay`.
    pub(crate) fn back_off(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        self.set_phase(id, Phase::Waiting);
        self.scheduler.delay(id, now + delay);
    }

    /// Schedules the next attempt after `delay`, following a failure. Unlike with [`Self::back_off`], the attempt
    /// always counts toward the handler's budget of retries.
    pub(crate) fn retry(&mut self, id: &InvocationId, delay: Duration, now: Instant) {
        self.set_phase(id, Phase::Waiting);
        self.scheduler.retry(id, now + delay);
    }

    /// Ends the back-off of an invocation early, and resets its count of failures. Does nothing if it does not wait for
    /// a retry.
    pub(crate) fn retry_now(&mut self, id: &InvocationId) {
        if let Some(active) = self.active.get_mut(id)
            && self.scheduler.retry_at(id).is_some()
        {
            active.failures = 0;
            active.not_started = 0;
            self.scheduler.enqueue(id);
        }
    }

    /// Sets the phase of an invocation and returns the former one. Dropping a returned `Phase::Running` aborts its
    /// attempt.
    fn set_phase(&mut self, id: &InvocationId, phase: Phase) -> Option<Phase> {
        Some(std::mem::replace(&mut self.active.get_mut(id)?.phase, phase))
    }

    /// Passes a message to the running attempt. If no attempt runs, the message is dropped, and the next attempt finds
    /// any notification in the journal.
    ///
    /// If the attempt's queue is about to fill up, its last free position gets `ToAttempt::Overflow`, which asks it to
    /// suspend. Aborting the attempt instead would repeat its step.
    pub(crate) fn notify(&mut self, id: &InvocationId, mut message: ToAttempt) {
        let Some(active) = self.active.get_mut(id) else {
            return;
        };
        if let ToAttempt::Notification { entry, large_value, .. } = &message {
            let more = large_value.as_ref().map_or(0, |value| value.added_bytes());
            active.usage.journal_bytes += (entry.payload.len() + more) as u64;
        }
        if let Phase::Running { handle, .. } = &active.phase {
            if handle.sender.capacity() == 1 {
                probe::reached(Probe::NotificationQueueFull);
                message = ToAttempt::Overflow;
            }
            // Sending fails if the attempt has ended, or if an overflow has already filled its queue.
            let _ = handle.sender.try_send(message);
        }
    }

    /// Returns the ID of a new attempt. IDs repeat after two billion attempts, but only have to distinguish the
    /// attempts of one invocation that overlap.
    pub(crate) fn next_attempt(&mut self) -> AttemptId {
        self.next_attempt = (self.next_attempt + 1) % Origin::ATTEMPTS_MAX;
        AttemptId(self.next_attempt)
    }
}
