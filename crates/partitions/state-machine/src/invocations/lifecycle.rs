//! Creates, starts and completes invocations. Start at [`Transaction::invoke`].
//!
//! A new invocation waits for its start time and for [its key](super::locks), if it has them, and is then *invoked*:
//! the leader runs attempts until it completes, is suspended or is paused. Its completion answers its
//! [waiters](super::waiters), and begins its [retention](super::retention).

use abide_service_protocol::legacy::is_interruption_message;
use abide_service_protocol::{MessageType, RawEntry};
use abide_types::{Feature, InvocationId, InvocationTarget, Lsn, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use super::code_version;
use super::ended::Ended;
use super::retention::{counted_until, is_forgotten, is_key_free, key_expires_at, listed_status, retain_failure};
use crate::action::{Action, Finished, Invoked, Queue, Reply};
use crate::apply::Transaction;
use crate::journal::reads::StoredEntry;
use crate::keys::{self, TimerKey, TimerKind};
use crate::proto::{self, Interruption, Invocation, Status};
use crate::store::{StoreError, decode_row};
use crate::values::outcomes::StoredOutcome;

/// The failure of a second call to the same workflow. Clients compare its text.
const WORKFLOW_ALREADY_INVOKED: (u32, &str) = (409, "the workflow method was already invoked");

impl Transaction<'_> {
    pub(crate) fn load(&self, id: &InvocationId) -> Result<Option<Invocation>, StoreError> {
        let Some(value) = self.store.get(&keys::invocation(id))? else {
            return Ok(None);
        };
        let invocation = decode_row("decode invocation", id, value)?;
        self.note_row(id, &invocation);
        Ok(Some(invocation))
    }

    /// Like [`Self::load`], but returns `None` for a completed invocation whose retention has passed; see
    /// [`is_forgotten`].
    pub(crate) fn load_retained(&self, id: &InvocationId) -> Result<Option<Invocation>, StoreError> {
        let row = self.load(id)?;
        Ok(row.filter(|invocation| !is_forgotten(invocation, self.expiry_cutoff())))
    }

    pub(crate) fn save(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        self.modify(id, invocation);
        self.save_unmodified(id, invocation)
    }

    /// Saves the invocation without updating `modified_at`. This is for changes that users do not see.
    pub(crate) fn save_unmodified(&mut self, id: &InvocationId, invocation: &Invocation) -> Result<(), StoreError> {
        self.discard_row_list(id, invocation)?;
        self.write_row(id, invocation);
        Ok(())
    }

    /// Like [`Self::save`], but keeps the [row list](crate::deletion::row_lists). The invocation must have gained no row
    /// since that list was written.
    pub(crate) fn save_with_row_list(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        self.modify(id, invocation);
        self.write_row(id, invocation);
    }

    fn modify(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        invocation.modified_at = self.at.0;
        self.actions.extend(Ended::of(*id, invocation).map(Action::EndedChanged));
    }

    fn write_row(&mut self, id: &InvocationId, invocation: &Invocation) {
        self.report_row(id, Some(invocation));
        self.store.put(keys::invocation(id), invocation.encode_to_vec().into());
    }

    pub(super) fn set_status(&mut self, id: &InvocationId, invocation: &mut Invocation, status: Status) {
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
            let restarts = self.restarts_that_share_key(&existing)?;
            let cutoff = self.expiry_cutoff();
            let is_free = is_key_free(&existing, cutoff) && restarts.iter().all(|(_, row)| is_key_free(row, cutoff));
            if !is_free || is_same_request(&existing, &invoke) {
                return self.join(&id, existing, invoke);
            }
            self.delete_invocation(&id, existing)?;
            for (id, row) in restarts {
                self.delete_invocation(&id, row)?;
            }
        }
        let mut invocation = Invocation {
            target: Some(target.clone()),
            compensating_caller: compensating_caller(&invoke).unwrap_or_default(),
            schedule: self.schedule_of_workflow(&invoke).unwrap_or_default(),
            incarnation: self.incarnation(),
            created_at: self.at.0,
            execute_at: invoke.execute_at,
            idempotency_key: invoke.idempotency_key,
            is_sent: invoke.sink.is_none() && !invoke.invoked_by.is_empty(),
            invoked_by: invoke.invoked_by,
            sinks: invoke.sink.into_iter().collect(),
            completion_retention_ms: invoke.completion_retention_ms,
            journal_retention_ms: invoke.journal_retention_ms,
            failure_retention_ms: self.failure_retention(invoke.failure_retention_ms),
            request_id: invoke.request_id,
            invoked_by_target: invoke.invoked_by_target,
            standby: invoke.standby,
            subscription: invoke.producer.map(|producer| producer.subscription),
            concurrency_scope: invoke.concurrency_scope,
            tenant: invoke.tenant,
            trace: invoke.trace,
            client: invoke.client,
            ..Default::default()
        };
        if !self.has(Feature::Repairs) {
            invocation.is_sent = false;
        }
        self.identify(&id, &mut invocation);
        self.index_creation(&id);
        self.append_input(&id, &mut invocation, invoke.input, shared)?;
        invocation.command_count = 1;
        self.trace_start(&id, &mut invocation);
        let mut execute_at = None;
        if invoke.execute_at > self.at.0 {
            execute_at = Some(Timestamp(invoke.execute_at));
            self.schedule(&id, &mut invocation);
        } else {
            self.start_or_queue(&id, &mut invocation)?;
        }
        self.save(&id, &mut invocation)?;
        Ok(Reply::Invoked(Invoked { new: true, is_created: true, execute_at, finished: None }))
    }

    /// The restart of a failure that outlasts its key, the restart of that one, and so on. They continue the work of the
    /// key, so a request replaces all of them or none.
    fn restarts_that_share_key(&self, failed: &Invocation) -> Result<Vec<(InvocationId, Invocation)>, StoreError> {
        let mut restarts = Vec::new();
        let mut next = failed.ordinary.and_then(|_| InvocationId::from_bytes(&failed.restarted_as));
        while let Some(id) = next
            && let Some(row) = self.load(&id)?
        {
            next = InvocationId::from_bytes(&row.restarted_as);
            restarts.push((id, row));
        }
        Ok(restarts)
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
        let mut input = StoredEntry { rest: RawEntry { ty, payload }, shared };
        code_version::remove_header(self.term, &mut input);
        if input.shared.is_none() {
            self.add_names(id, invocation, &input.rest.payload);
            return self.append(id, invocation, input.rest).map(drop);
        }
        self.add_names(id, invocation, &input.outline().payload);
        self.append_shared(id, invocation, &input, &[]).map(drop)
    }

    /// The retention for failures to store, if a command has this one.
    pub(crate) fn failure_retention(&self, proposed_ms: u64) -> u64 {
        if self.has(Feature::FailureRetention) { proposed_ms } else { 0 }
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

    /// Answers a request for an invocation that exists already. A caller gets the result, now or when it is known. The
    /// exception is a second call of a workflow, which fails.
    fn join(
        &mut self,
        id: &InvocationId,
        mut existing: Invocation,
        invoke: proto::Invoke,
    ) -> Result<Reply, StoreError> {
        let same_request = is_same_request(&existing, &invoke);
        let is_taken = self
            .schedule_of_workflow(&invoke)
            .is_some_and(|schedule| !existing.schedule.is_empty() && existing.schedule != schedule);
        let completed = existing.status() == Status::Completed;
        let outcome = if completed { self.retained_outcome(id, &mut existing)? } else { None };
        if let Some(caller) = compensating_caller(&invoke).filter(|_| !completed) {
            existing.compensating_caller = caller;
            self.save_unmodified(id, &existing)?;
        }
        if let Some(sink) = invoke.sink {
            let is_run = invoke.target.as_ref().is_some_and(|target| target.handler_kind() == proto::HandlerKind::Run);
            // A schedule needs the result for its nominal time, even if the workflow for that time was started before.
            let mut may_join_run = sink.kind() == proto::SinkKind::Schedule;
            if !self.has(Feature::DistinctRuns) {
                may_join_run = false;
            }
            if is_run && !may_join_run {
                let (code, message) = WORKFLOW_ALREADY_INVOKED;
                self.respond(sink, Some(proto::Outcome::failed(code, message).into()))?;
            } else if is_taken {
                self.report_taken_run(sink)?;
            } else if completed {
                self.respond(sink, outcome.clone())?;
            } else {
                self.add_sink(id, &mut existing, sink);
                self.save(id, &mut existing)?;
            }
        }
        let finished =
            completed.then(|| Finished { expires_at: key_expires_at(&existing), outcome: outcome.unwrap_or_default() });
        let scheduled = existing.status() == Status::Scheduled;
        Ok(Reply::Invoked(Invoked {
            new: same_request,
            is_created: false,
            execute_at: scheduled.then_some(Timestamp(existing.execute_at)),
            finished,
        }))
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
        // The steps that a restart has copied have reached a deployment.
        let is_first = invocation.running_at == 0 && invocation.command_count <= 1;
        let is_unreached = std::mem::take(&mut invocation.is_unreached) || is_first;
        if invocation.running_at == 0 {
            invocation.running_at = self.at.0;
        }
        self.ask_for_attempt(id, invocation, Vec::new(), is_unreached.then_some(self.lsn));
    }

    /// Asks the leader for an attempt, without counting a new start. `subjects` are the subjects whose rules are known
    /// to apply to the invocation.
    pub(crate) fn ask_for_attempt(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        subjects: Vec<String>,
        unreached_until: Option<Lsn>,
    ) {
        self.actions.push(Action::Start {
            id: *id,
            incarnation: invocation.incarnation,
            start: invocation.starts,
            handler: invocation.target.as_ref().map_or_else(String::new, proto::Target::name),
            queue: Queue::of(invocation, subjects).map(Box::new),
            is_cancelled: invocation.cancelled,
            unreached_until,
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
        let is_interruption = match &outcome.inline.outcome {
            Some(proto::outcome::Outcome::Failure(failure)) => is_interruption(&invocation, failure),
            _ => false,
        };
        if outcome.is_failure() && !is_interruption {
            retain_failure(&mut invocation);
        }
        self.actions.push(Action::Completed {
            id: *id,
            target: InvocationTarget::from(invocation.target.as_ref().unwrap_or(&proto::Target::default())),
            outcome,
            is_interruption,
            trace: invocation.trace.clone(),
            deployment: invocation.pinned.as_ref().map(|pinned| pinned.deployment.clone()),
            took: self.at.since(Timestamp(invocation.created_at.max(invocation.execute_at))),
        });
        if invocation.journal_retention_ms == 0 {
            self.delete_journal(id, &mut invocation)?;
        }
        self.store_completed(id, invocation)
    }

    /// Saves an invocation that has its outcome as completed, and registers it for expiry.
    pub(super) fn store_completed(&mut self, id: &InvocationId, mut invocation: Invocation) -> Result<(), StoreError> {
        self.set_status(id, &mut invocation, Status::Completed);
        invocation.awaiting = Bytes::new();
        invocation.last_failure = None;
        invocation.paused_by = None;
        self.choose_tally(&mut invocation)?;
        self.expire_workflow_later(id, &mut invocation);
        self.index_completion(id, &mut invocation)?;
        self.save_with_row_list(id, &mut invocation);
        Ok(())
    }

    fn disarm_start(&mut self, id: &InvocationId, invocation: &Invocation) {
        self.disarm_timer(&TimerKey {
            due: Timestamp(invocation.execute_at),
            kind: TimerKind::Start,
            invocation: *id,
            completion_id: 0,
        });
    }
}

/// Whether the failure is the result of a cancellation or a kill.
pub fn is_interruption(row: &Invocation, failure: &proto::Failure) -> bool {
    failure.code == 409 && (row.cancelled || is_interruption_message(&failure.message))
}

/// All stored statuses, in the order of their numbers.
pub const STATUSES: [Status; 6] =
    [Status::Scheduled, Status::Inboxed, Status::Invoked, Status::Suspended, Status::Paused, Status::Completed];

/// Returns the id of the caller if the call is part of a compensation.
fn compensating_caller(invoke: &proto::Invoke) -> Option<Bytes> {
    invoke.is_compensation.then(|| invoke.invoked_by.clone())
}

/// Whether `invoke` is the request that has created the invocation, which its ingress has repeated after a failover.
fn is_same_request(existing: &Invocation, invoke: &proto::Invoke) -> bool {
    !invoke.request_id.is_empty() && invoke.request_id == existing.request_id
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
