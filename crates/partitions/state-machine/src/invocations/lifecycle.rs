//! The lifecycle of an invocation: creation, waiting for its key or start time, start and
//! completion.

use std::ops::ControlFlow;

use abide_service_protocol::{MessageType, RawEntry};
use abide_types::{Feature, HandlerKind, InvocationId, InvocationTarget, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::action::{Action, Finished, Invoked, Queue, Reply};
use crate::apply::Transaction;
use crate::journal::reads::StoredEntry;
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::proto::{self, Interruption, Invocation, Status};
use crate::store::{StoreError, decode_row};
use crate::values::outcomes::{HasOutcome as _, StoredOutcome};

/// The failure of a second call to the same workflow: see `docs/interfaces/service-protocol.md`,
/// "Effects of commands".
const WORKFLOW_ALREADY_INVOKED: (u32, &str) = (409, "the workflow method was already invoked");

/// The minimum retention of results. An ingress whose leader failed can retry within this time and
/// still receives the result.
const COMPLETION_RETENTION_MIN_MS: u64 = 60_000;

/// The most waiters that are stored in the row of an invocation. Most invocations have only one, the caller.
const SINKS_MAX: usize = 16;

impl Transaction<'_> {
    pub(crate) fn load(&self, id: &InvocationId) -> Result<Option<Invocation>, StoreError> {
        let Some(value) = self.store.get(&keys::invocation(id))? else {
            return Ok(None);
        };
        let invocation = decode_row("decode invocation", id, value)?;
        self.note_trouble(id, &invocation);
        Ok(Some(invocation))
    }

    /// Like [`Self::load`], but returns `None` for a completed invocation whose retention has passed; see
    /// [`is_forgotten`].
    pub(crate) fn load_retained(&self, id: &InvocationId) -> Result<Option<Invocation>, StoreError> {
        let row = self.load(id)?;
        Ok(row.filter(|invocation| !is_forgotten(invocation, self.expiry_cutoff())))
    }

    pub(crate) fn save(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        invocation.modified_at = self.at.0;
        self.save_unmodified(id, invocation);
    }

    /// Saves the invocation without updating `modified_at`. This is for changes that users do not see.
    pub(crate) fn save_unmodified(&mut self, id: &InvocationId, invocation: &Invocation) {
        self.report_trouble(id, Some(invocation));
        self.store.put(keys::invocation(id), invocation.encode_to_vec().into());
    }

    fn set_status(&mut self, id: &InvocationId, invocation: &mut Invocation, status: Status) {
        // A new invocation was never saved, and is not listed yet.
        let from = listed_status(invocation).filter(|_| invocation.modified_at > 0);
        invocation.set_status(status);
        // Forget the failed attempts, so that each start has the full number of attempts.
        invocation.retry = None;
        self.report_status(id, invocation, from, listed_status(invocation));
    }

    /// Tells the leader that the listed status has changed, so that it can count invocations by status without reading
    /// all rows. `None` means that the invocation is not listed.
    pub(crate) fn report_status(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        from: Option<Status>,
        to: Option<Status>,
    ) {
        if from == to {
            return;
        }
        let service = invocation.target.as_ref().map(|target| target.service.clone());
        self.actions.push(Action::StatusChanged {
            id: *id,
            service: service.unwrap_or_default(),
            created_at: Timestamp(invocation.created_at),
            counted_until: counted_until(invocation),
            from,
            to,
        });
    }

    /// Creates an invocation, or attaches to the existing one with the same id.
    pub(crate) fn invoke(&mut self, invoke: proto::Invoke) -> Result<Reply, StoreError> {
        self.invoke_with(invoke, None)
    }

    /// Like [`Self::invoke`]. `shared` is a stored value that was cut out of the input.
    pub(crate) fn invoke_with(
        &mut self,
        invoke: proto::Invoke,
        shared: Option<Box<proto::SharedValue>>,
    ) -> Result<Reply, StoreError> {
        let (Some(id), Some(target)) = (InvocationId::from_bytes(&invoke.id), &invoke.target) else {
            return Ok(Reply::None);
        };
        if let Some(producer) = &invoke.producer
            && !self.accept_position(producer)?
        {
            return Ok(Reply::Invoked(Invoked { new: false, is_created: false, execute_at: None, finished: None }));
        }
        if let Some(existing) = self.load(&id)? {
            if !is_forgotten(&existing, self.expiry_cutoff()) || is_same_request(&existing, &invoke) {
                return self.join(&id, existing, invoke);
            }
            self.delete_invocation(&id, existing)?;
        }
        let mut invocation = Invocation {
            target: Some(target.clone()),
            compensating_caller: self.compensating_caller(&invoke).unwrap_or_default(),
            incarnation: self.incarnation(),
            created_at: self.at.0,
            execute_at: invoke.execute_at,
            idempotency_key: invoke.idempotency_key,
            is_sent: invoke.sink.is_none() && !invoke.invoked_by.is_empty() && self.has(Feature::Repairs),
            invoked_by: invoke.invoked_by,
            sinks: invoke.sink.into_iter().collect(),
            completion_retention_ms: invoke.completion_retention_ms,
            journal_retention_ms: invoke.journal_retention_ms,
            request_id: invoke.request_id,
            invoked_by_target: invoke.invoked_by_target,
            subscription: invoke.producer.map(|producer| producer.subscription),
            concurrency_scope: invoke.concurrency_scope,
            tenant: if self.has(Feature::InheritedTenants) { invoke.tenant } else { String::new() },
            trace: invoke.trace,
            client: if self.has(Feature::Rules) { invoke.client } else { String::new() },
            ..Default::default()
        };
        self.identify(&id, &mut invocation);
        self.index_creation(&id);
        self.append_input(&id, &mut invocation, invoke.input, shared)?;
        invocation.command_count = 1;
        self.trace_start(&id, &invocation);
        let mut execute_at = None;
        if invoke.execute_at > self.at.0 {
            execute_at = Some(Timestamp(invoke.execute_at));
            self.schedule(&id, &mut invocation);
        } else {
            self.start_or_queue(&id, &mut invocation)?;
        }
        self.save(&id, &mut invocation);
        Ok(Reply::Invoked(Invoked { new: true, is_created: true, execute_at, finished: None }))
    }

    /// Begins the journal, and indexes the labels in the headers of the input.
    fn append_input(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        payload: Bytes,
        shared: Option<Box<proto::SharedValue>>,
    ) -> Result<(), StoreError> {
        let ty = MessageType::Input.code();
        let rest = RawEntry { ty, payload };
        if shared.is_none() {
            self.add_names(id, invocation, &rest.payload);
            return self.append(id, invocation, rest).map(drop);
        }
        let input = StoredEntry { rest, shared };
        self.add_names(id, invocation, &input.outline().payload);
        self.append_shared(id, invocation, &input, &[]).map(drop)
    }

    /// Returns the id of the caller if the call is part of a compensation.
    fn compensating_caller(&self, invoke: &proto::Invoke) -> Option<Bytes> {
        (invoke.is_compensation && self.has(Feature::Compensations)).then(|| invoke.invoked_by.clone())
    }

    /// Delays the invocation until its start time.
    fn schedule(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        self.set_status(id, invocation, Status::Scheduled);
        invocation.scheduled_at = self.at.0;
        let timer = TimerKey {
            due: Timestamp(invocation.execute_at),
            kind: TimerKind::Start,
            invocation: *id,
            completion_id: 0,
        };
        self.arm_timer(timer, invocation);
    }

    /// Stores a producer's position. Returns `false` if this or a later position was already
    /// accepted: producers send in order, so it is a duplicate.
    fn accept_position(&mut self, producer: &proto::Producer) -> Result<bool, StoreError> {
        let key = keys::producer(&producer.id);
        let last = match self.store.get(&key)? {
            Some(value) => Some(decode_position(&producer.id, &value)?),
            None => None,
        };
        if last.is_some_and(|last| producer.position <= last) {
            return Ok(false);
        }
        let mark = producer.position.to_be_bytes();
        self.store.put(key, Bytes::copy_from_slice(&mark));
        Ok(true)
    }

    fn join(
        &mut self,
        id: &InvocationId,
        mut existing: Invocation,
        invoke: proto::Invoke,
    ) -> Result<Reply, StoreError> {
        let same_request = is_same_request(&existing, &invoke);
        let completed = existing.status() == Status::Completed;
        let outcome = if completed { self.retained_outcome(id, &mut existing)? } else { None };
        if let Some(caller) = self.compensating_caller(&invoke).filter(|_| !completed) {
            existing.compensating_caller = caller;
            self.save_unmodified(id, &existing);
        }
        if let Some(sink) = invoke.sink {
            let is_run = invoke.target.as_ref().is_some_and(|target| target.handler_kind() == proto::HandlerKind::Run);
            // A schedule needs the result for its nominal time, even if the workflow for that time was started before.
            let is_schedule = sink.kind() == proto::SinkKind::Schedule && self.has(Feature::DistinctRuns);
            if is_run && !is_schedule {
                let (code, message) = WORKFLOW_ALREADY_INVOKED;
                self.respond(sink, Some(proto::Outcome::failed(code, message).into()))?;
            } else if completed {
                self.respond(sink, outcome.clone())?;
            } else {
                self.add_sink(id, &mut existing, sink);
                self.save(id, &mut existing);
            }
        }
        let finished =
            completed.then(|| Finished { expires_at: expires_at(&existing), outcome: outcome.unwrap_or_default() });
        let scheduled = existing.status() == Status::Scheduled;
        Ok(Reply::Invoked(Invoked {
            new: same_request,
            is_created: false,
            execute_at: scheduled.then_some(Timestamp(existing.execute_at)),
            finished,
        }))
    }

    /// Starts the invocation, or queues it if another one holds its key.
    pub(crate) fn start_or_queue(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        let Some((service, key)) = exclusive_object(invocation) else {
            self.start(id, invocation);
            return Ok(());
        };
        let lock = keys::lock(&service, &key);
        if self.store.get(&lock)?.is_none() {
            self.store.create(lock, Bytes::from(id));
            self.start(id, invocation);
            return Ok(());
        }
        let (lsn, index) = self.unique();
        self.store.create(keys::inbox(&service, &key, lsn, index), Bytes::from(id));
        invocation.inbox = Some(proto::OutboxPosition { lsn: lsn.0, index, term: 0 });
        self.set_status(id, invocation, Status::Inboxed);
        if invocation.inboxed_at == 0 {
            invocation.inboxed_at = self.at.0;
        }
        Ok(())
    }

    /// Marks the invocation as running and asks the leader to start it.
    pub(crate) fn start(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        match invocation.status() {
            Status::Invoked => self.store.put(keys::invoked(id), Bytes::new()),
            _ => self.store.create(keys::invoked(id), Bytes::new()),
        }
        self.set_status(id, invocation, Status::Invoked);
        invocation.awaiting = Bytes::new();
        invocation.paused_by = None;
        invocation.last_failure = None;
        if self.has(Feature::Terms) {
            invocation.starts = invocation.starts.wrapping_add(1);
        }
        if invocation.running_at == 0 {
            invocation.running_at = self.at.0;
        }
        self.ask_for_attempt(id, invocation, Vec::new());
    }

    /// Asks the leader for an attempt, without counting a new start. `subjects` are the subjects whose rules are known
    /// to apply to the invocation.
    pub(crate) fn ask_for_attempt(&mut self, id: &InvocationId, invocation: &Invocation, subjects: Vec<String>) {
        self.actions.push(Action::Start {
            id: *id,
            incarnation: invocation.incarnation,
            start: invocation.starts,
            handler: invocation.target.as_ref().map_or_else(String::new, proto::Target::name),
            queue: Queue::of(invocation, subjects).map(Box::new),
            is_cancelled: invocation.cancelled,
        });
    }

    /// Sets the status of the invocation. If it was invoked, also removes it from the invoked table or the backlog, and
    /// tells the leader to end its attempt.
    pub(crate) fn stop(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        status: Status,
    ) -> Result<(), StoreError> {
        if invocation.status() == Status::Invoked {
            self.unlist(id, invocation)?;
            self.actions.push(Action::Stop { id: *id });
        }
        self.set_status(id, invocation, status);
        Ok(())
    }

    /// Completes the invocation with `outcome` instead of the output of its handler, as after a kill.
    pub(crate) fn complete(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        outcome: proto::Outcome,
    ) -> Result<(), StoreError> {
        let outcome = self.set_outcome(&mut invocation, outcome)?;
        self.complete_with(id, invocation, outcome)
    }

    /// Completes the invocation with `outcome`, which must already be in its row. Replies to its waiters, releases its
    /// key, registers it for expiry, and saves it.
    pub(crate) fn complete_with(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        outcome: StoredOutcome,
    ) -> Result<(), StoreError> {
        let is_interrupted = outcome.is_failure()
            && (invocation.interruption() != Interruption::NoOperator || invocation.has_interrupted_callee);
        for sink in self.take_sinks(id, &mut invocation)? {
            self.respond_with(sink, Some(outcome.clone()), is_interrupted)?;
        }
        match invocation.status() {
            Status::Invoked => drop(self.unlist(id, &mut invocation)?),
            Status::Scheduled => self.disarm_start(id, &invocation),
            Status::Inboxed => self.leave_inbox(&mut invocation),
            Status::Suspended | Status::Paused | Status::Completed => {}
        }
        self.release_key(id, &mut invocation)?;
        invocation.completed_at = self.at.0;
        invocation.retained_from = self.retention_start().map_or(0, |latest| latest.0);
        self.actions.push(Action::Completed {
            id: *id,
            target: InvocationTarget::from(invocation.target.as_ref().unwrap_or(&proto::Target::default())),
            outcome,
            trace: invocation.trace.clone(),
            deployment: invocation.pinned.as_ref().map(|pinned| pinned.deployment.clone()),
            took: self.at.since(Timestamp(invocation.created_at.max(invocation.execute_at))),
        });
        if invocation.journal_retention_ms == 0 {
            self.delete_journal(id, &mut invocation)?;
        }
        self.set_status(id, &mut invocation, Status::Completed);
        invocation.awaiting = Bytes::new();
        invocation.last_failure = None;
        invocation.paused_by = None;
        self.choose_tally(&mut invocation)?;
        self.index_completion(id, &invocation)?;
        self.expire_workflow_later(id, &invocation);
        self.save(id, &mut invocation);
        Ok(())
    }

    /// The result of a completed invocation.
    fn retained_outcome(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<Option<StoredOutcome>, StoreError> {
        self.outcome_for_waiter(invocation, |this, row| this.save_unmodified(id, row))
    }

    fn disarm_start(&mut self, id: &InvocationId, invocation: &Invocation) {
        self.disarm_timer(&TimerKey {
            due: Timestamp(invocation.execute_at),
            kind: TimerKind::Start,
            invocation: *id,
            completion_id: 0,
        });
    }

    fn leave_inbox(&mut self, invocation: &mut Invocation) {
        if let (Some((service, key)), Some(place)) = (exclusive_object(invocation), invocation.inbox.take()) {
            self.store.delete(keys::inbox(&service, &key, abide_types::Lsn(place.lsn), place.index));
        }
    }

    /// Releases the key, if the invocation holds it, and passes it to the first entry of the inbox.
    fn release_key(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        if std::mem::take(&mut invocation.mutations_wait)
            && let Some(target) = &invocation.target
        {
            let key = target.key.as_deref().unwrap_or_default();
            let service = keys::service_in(invocation.concurrency_scope.as_deref(), &target.service);
            return self.next_in_inbox(&service, key, None).map(drop);
        }
        let Some((service, key)) = exclusive_object(invocation) else {
            return Ok(());
        };
        let lock = keys::lock(&service, &key);
        let holder = self.store.get(&lock)?.unwrap_or_default();
        let Some(place) = holder.strip_prefix(&id.to_bytes()) else {
            return Ok(());
        };
        let Some((next_id, place)) = self.next_in_inbox(&service, &key, Some(place))? else {
            self.store.delete(lock);
            return Ok(());
        };
        let mut holder = next_id.to_bytes().to_vec();
        if self.has(Feature::Terms) {
            // Store the new holder's position in the inbox, so that the next search begins there. Otherwise that search
            // would step over all entries that were deleted before.
            holder.extend_from_slice(&place);
        }
        self.store.put(lock, holder.into());
        if let Some(mut next) = self.load(&next_id)? {
            next.inbox = None;
            self.start(&next_id, &mut next);
            self.save(&next_id, &mut next);
        }
        Ok(())
    }

    /// Sends the outcome to the partition of the waiting invocation.
    pub(crate) fn respond(&mut self, sink: proto::Sink, outcome: Option<StoredOutcome>) -> Result<(), StoreError> {
        self.respond_with(sink, outcome, false)
    }

    fn respond_with(
        &mut self,
        sink: proto::Sink,
        outcome: Option<StoredOutcome>,
        is_interrupted: bool,
    ) -> Result<(), StoreError> {
        let Some(waiting) = InvocationId::from_bytes(&sink.invocation) else {
            return Ok(());
        };
        let is_for_schedule = sink.kind() == proto::SinkKind::Schedule;
        // A stream only needs to know that its owner has ended.
        let outcome = outcome.filter(|_| sink.kind() != proto::SinkKind::Stream);
        let mut response = proto::Response { sink: Some(sink), is_interrupted, ..Default::default() };
        match outcome {
            // A schedule only records whether its run succeeded.
            Some(outcome) if is_for_schedule => {
                response.outcome = Some(outcome.inline.without_value());
            }
            Some(outcome) => response.put_outcome(outcome),
            None => {}
        }
        if !self.has(Feature::BoundedRecords) {
            response.read_outcome(self.store)?;
        }
        self.send_response(&waiting, response)
    }

    /// Attaches another invocation to the result of this one.
    pub(crate) fn attach(&mut self, attach: proto::Attach) -> Result<(), StoreError> {
        let (Some(id), Some(sink)) = (InvocationId::from_bytes(&attach.id), attach.sink) else {
            return Ok(());
        };
        match self.load_retained(&id)? {
            None => self.respond(sink, Some(proto::Outcome::failed(404, "not found").into())),
            Some(mut invocation) if invocation.status() == Status::Completed => {
                let outcome = self.retained_outcome(&id, &mut invocation)?;
                self.respond(sink, outcome)
            }
            Some(_) if sink.kind() == proto::SinkKind::Output => self.respond(sink, None),
            Some(mut invocation) => {
                self.add_sink(&id, &mut invocation, sink);
                self.save(&id, &mut invocation);
                Ok(())
            }
        }
    }

    /// Adds a waiter for the result. The first [`SINKS_MAX`] waiters are in the row of the invocation. Later ones get
    /// their own rows, so that adding one does not rewrite all others.
    pub(crate) fn add_sink(&mut self, id: &InvocationId, invocation: &mut Invocation, sink: proto::Sink) {
        if invocation.sinks.len() < SINKS_MAX || !self.has(Feature::Terms) {
            invocation.sinks.push(sink);
            return;
        }
        invocation.has_more_sinks = true;
        let (lsn, index) = self.unique();
        self.store.put(keys::sink(id, lsn, index), sink.encode_to_vec().into());
    }

    fn take_sinks(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<Vec<proto::Sink>, StoreError> {
        let mut sinks = std::mem::take(&mut invocation.sinks);
        if std::mem::take(&mut invocation.has_more_sinks) {
            sinks.extend(self.take_sink_rows(id, &keys::rows_of(Table::Sink, id))?);
        }
        Ok(sinks)
    }

    /// Deletes the rows with this prefix, and returns the sinks that they contain. `id` is only used in errors.
    pub(crate) fn take_sink_rows(&mut self, id: &InvocationId, prefix: &Bytes) -> Result<Vec<proto::Sink>, StoreError> {
        let mut rows = Vec::new();
        self.store.scan(prefix, &keys::prefix_end(prefix), &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
        let mut sinks = Vec::with_capacity(rows.len());
        for (key, value) in rows {
            sinks.push(decode_row("decode a waiter", id, value)?);
            self.store.delete(key);
        }
        Ok(sinks)
    }

    pub(crate) fn arm_timer(&mut self, timer: TimerKey, invocation: &Invocation) {
        let key = keys::timer(&timer);
        let row = proto::Timer { incarnation: invocation.incarnation };
        self.store.put(key.clone(), row.encode_to_vec().into());
        self.actions.push(Action::ArmTimer { key, due: timer.due });
    }

    pub(crate) fn disarm_timer(&mut self, timer: &TimerKey) {
        let key = keys::timer(timer);
        self.store.delete(key.clone());
        self.actions.push(Action::DisarmTimer { key, due: timer.due });
    }

    pub(crate) fn fire_timer(&mut self, key: &Bytes) -> Result<(), StoreError> {
        let (Some(timer), Some(row)) = (keys::parse_timer(key), self.store.get(key)?) else {
            return Ok(());
        };
        if timer.kind == TimerKind::Schedule {
            // Only `StepSchedule` moves a schedule forward.
            return Ok(());
        }
        self.store.delete(key.clone());
        let row: proto::Timer = decode_row("decode timer", &timer.invocation, row)?;
        let Some(mut invocation) = self.load(&timer.invocation)? else {
            return Ok(());
        };
        if invocation.incarnation != row.incarnation {
            return Ok(());
        }
        match timer.kind {
            TimerKind::Sleep => self.complete_sleep(&timer.invocation, invocation, timer.completion_id),
            TimerKind::Start if invocation.status() == Status::Scheduled => {
                self.start_or_queue(&timer.invocation, &mut invocation)?;
                self.save(&timer.invocation, &mut invocation);
                Ok(())
            }
            TimerKind::Kill => {
                self.continue_kill(&timer.invocation, &mut invocation, timer.due)?;
                self.save_unmodified(&timer.invocation, &invocation);
                Ok(())
            }
            TimerKind::Start | TimerKind::Schedule => Ok(()),
            TimerKind::Expire => self.expire_workflow(timer, invocation),
        }
    }
}

/// Returns the status under which an invocation is counted and listed. Returns `None` for a completed invocation
/// without a retention, whose row is only kept to recognize retries of its request.
pub fn listed_status(invocation: &Invocation) -> Option<Status> {
    let status = invocation.status();
    let is_kept = status != Status::Completed || invocation.completion_retention_ms > 0;
    is_kept.then_some(status)
}

/// All stored statuses, in the order of their numbers.
pub const STATUSES: [Status; 6] =
    [Status::Scheduled, Status::Inboxed, Status::Invoked, Status::Suspended, Status::Paused, Status::Completed];

/// Returns the end of a completed invocation's retention, rounded up so that many invocations share one tally.
///
/// The time is rounded to a multiple of a thousandth of the retention, or of a second if that is more. For example, a
/// retention of one day is rounded to a multiple of 86.4 seconds.
pub fn counted_until(invocation: &Invocation) -> Timestamp {
    let retention = invocation.completion_retention_ms;
    let step = (retention / 1000).max(1000);
    let steps = retained_until(invocation, retention).0.div_ceil(step);
    Timestamp(steps.saturating_mul(step))
}

/// When the row of a completed invocation can be deleted: at the end of its retention, but at least a minute after its
/// completion.
pub fn expires_at(invocation: &Invocation) -> Timestamp {
    let retention = invocation.completion_retention_ms;
    retained_until(invocation, retention.max(COMPLETION_RETENTION_MIN_MS))
}

/// When the next rows of a completed invocation can be deleted. That is when its journal expires, if it still has one
/// that expires first, and otherwise [`expires_at`].
pub(crate) fn first_deletion_at(invocation: &Invocation) -> Timestamp {
    let journal = (0 < invocation.journal_length).then(|| retained_until(invocation, invocation.journal_retention_ms));
    let whole = expires_at(invocation);
    journal.map_or(whole, |journal| journal.min(whole))
}

/// Returns when a retention of `retention_ms` ends for a completed invocation.
///
/// A retention starts at the completion, or at the later `retained_from` if the clock was in doubt then. A retention of
/// 0 always ends at the completion, because there is nothing to protect from a wrong clock.
pub(crate) fn retained_until(invocation: &Invocation, retention_ms: u64) -> Timestamp {
    let from = match retention_ms {
        0 => invocation.completed_at,
        _ => invocation.completed_at.max(invocation.retained_from),
    };
    Timestamp(from.saturating_add(retention_ms))
}

/// Whether the invocation is completed and its retention has passed `at` this time. Its row is kept a little longer, to
/// answer retries of the request that created it. For all other requests, the invocation no longer exists.
pub fn is_forgotten(invocation: &Invocation, at: Timestamp) -> bool {
    invocation.status() == Status::Completed && retained_until(invocation, invocation.completion_retention_ms) <= at
}

fn is_same_request(existing: &Invocation, invoke: &proto::Invoke) -> bool {
    !invoke.request_id.is_empty() && invoke.request_id == existing.request_id
}

/// The service and key that the invocation locks while it runs.
pub(crate) fn exclusive_object(invocation: &Invocation) -> Option<(String, String)> {
    let target = invocation.target.as_ref()?;
    if HandlerKind::Exclusive != InvocationTarget::from(target).handler_kind {
        return None;
    }
    Some((
        keys::service_in(invocation.concurrency_scope.as_deref(), &target.service).into_owned(),
        target.key.clone().unwrap_or_default(),
    ))
}

/// Decodes a producer's position. An invalid one stops the partition: ignoring it would accept
/// records twice.
fn decode_position(producer: &[u8], value: &[u8]) -> Result<u64, StoreError> {
    let mark = value.try_into().map(u64::from_be_bytes);
    mark.map_err(|error: std::array::TryFromSliceError| StoreError {
        what: "decode the position of a producer",
        place: format!("{producer:x?}"),
        source: Some(Box::new(error)),
    })
}
