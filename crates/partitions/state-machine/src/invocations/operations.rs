//! Operations on invocations by operators and by the leader's retry policy: pause, resume, move,
//! purge. See [`crate::invocations::cancellation`] for cancel and kill.

use abide_types::{Feature, InvocationId, QueueId};
use bytes::Bytes;

use crate::action::{Action, OperateOutcome, Reply};
use crate::apply::Transaction;
use crate::invocations::cancellation::Canceller;
use crate::invocations::code_version::next_pin;
use crate::keys;
use crate::proto::{self, Invocation, Operation, Status};
use crate::store::StoreError;

impl Transaction<'_> {
    pub(crate) fn operate(&mut self, operate: proto::Operate) -> Result<Reply, StoreError> {
        let Some(id) = InvocationId::from_bytes(&operate.id) else {
            return Ok(Reply::OperateOutcome(OperateOutcome::NotFound));
        };
        let origin = if operate.is_bulk { Canceller::Bulk } else { Canceller::Operator };
        let operated = match operate.operation() {
            Operation::Cancel => self.cancel(&id, origin, operate.waits, operate.request_id)?,
            Operation::EndCancelled => self.end_cancelled(&id)?,
            Operation::Kill if operate.as_failure => self.fail_stuck(&id, operate.last_failure)?,
            Operation::Kill => self.kill(&id, operate.waits, &operate.caller)?,
            Operation::Resume => self.resume(&id, operate.deployment, operate.waits)?,
            Operation::Dismiss => self.dismiss(&id)?,
            Operation::Pause => self.pause(&id, operate)?,
            Operation::Purge | Operation::PurgeJournal => return self.purge(&id, operate),
        };
        Ok(Reply::OperateOutcome(operated))
    }

    /// Resumes the invocation, on another deployment if one is given. An empty deployment is for
    /// invocations that are not bound yet: the next attempt selects one.
    fn resume(
        &mut self,
        id: &InvocationId,
        deployment: Option<Box<proto::Pinned>>,
        waits: bool,
    ) -> Result<OperateOutcome, StoreError> {
        let Some(mut invocation) = self.load_retained(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        if self.has_not_started(&invocation, waits) {
            return Ok(OperateOutcome::WrongState);
        }
        match invocation.status() {
            Status::Completed => return Ok(OperateOutcome::AlreadyCompleted),
            Status::Scheduled | Status::Inboxed => return Ok(OperateOutcome::WrongState),
            Status::Invoked if deployment.is_some() => return Ok(OperateOutcome::CannotMove),
            Status::Invoked => {
                if self.is_deferred_retry(&invocation)? {
                    self.recall(id, &mut invocation)?;
                }
                invocation.retry = None;
                self.save_unmodified(id, &invocation)?;
                self.actions.push(Action::RetryNow { id: *id });
            }
            Status::Suspended | Status::Paused => {
                if let Some(deployment) = deployment.filter(|pinned| !pinned.deployment.is_empty()) {
                    // An operator can have pinned the invocation before its first step, with a version that was then
                    // rolled back. Only the steps after the input depend on the version.
                    let earlier = invocation.pinned.as_ref().filter(|_| invocation.command_count > 1);
                    invocation.pinned = Some(next_pin(*deployment, earlier));
                }
                self.start(id, &mut invocation);
                self.save(id, &mut invocation)?;
            }
        }
        Ok(OperateOutcome::Done)
    }

    /// Pins the invocation to another deployment. Returns `WrongState` if the invocation has changed since the move was
    /// checked.
    pub(crate) fn move_to(&mut self, order: proto::Move) -> Result<OperateOutcome, StoreError> {
        let Some(id) = InvocationId::from_bytes(&order.id) else {
            return Ok(OperateOutcome::WrongState);
        };
        let Some(mut invocation) = self.load_retained(&id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        let status = invocation.status();
        let is_same = invocation.incarnation == order.incarnation;
        let Some(pinned) = invocation.pinned.as_mut().filter(|_| is_same) else {
            return Ok(OperateOutcome::WrongState);
        };
        // The request was repeated.
        if pinned.deployment == order.to {
            return Ok(OperateOutcome::Done);
        }
        if status == Status::Completed {
            return Ok(OperateOutcome::AlreadyCompleted);
        }
        if pinned.deployment != order.from || invocation.journal_length != order.journal_length {
            return Ok(OperateOutcome::WrongState);
        }
        if status == Status::Invoked && order.runs {
            return Ok(OperateOutcome::CannotMove);
        }
        pinned.deployment = order.to;
        if status == Status::Invoked {
            // An attempt may have begun at the old deployment since the proposal. A new start discards its effects.
            self.stop(&id, &mut invocation, Status::Paused)?;
            self.start(&id, &mut invocation);
        }
        self.save(&id, &mut invocation)?;
        Ok(OperateOutcome::Done)
    }

    fn pause(&mut self, id: &InvocationId, pause: proto::Operate) -> Result<OperateOutcome, StoreError> {
        let Some(mut invocation) = self.load_retained(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        if self.has_not_started(&invocation, pause.waits) {
            return Ok(OperateOutcome::WrongState);
        }
        match invocation.status() {
            Status::Completed => Ok(OperateOutcome::AlreadyCompleted),
            Status::Scheduled | Status::Inboxed => Ok(OperateOutcome::WrongState),
            Status::Paused => Ok(OperateOutcome::Done),
            Status::Invoked | Status::Suspended => {
                if invocation.status() == Status::Invoked {
                    invocation.awaiting = pause.awaiting;
                }
                if !self.has(Feature::StoredAwaits) {
                    invocation.awaiting = Bytes::new();
                }
                self.stop(id, &mut invocation, Status::Paused)?;
                // An attempt can have begun since the proposal.
                invocation.is_unreached =
                    pause.is_unreached && invocation.pinned.is_none() && self.has(Feature::UnreachedCalls);
                self.record_pause(id, &mut invocation, pause.last_failure.map(|failure| *failure))?;
                self.save(id, &mut invocation)?;
                Ok(OperateOutcome::Appended)
            }
        }
    }

    /// Pauses an invocation that has used up its attempts, until an operator resumes it.
    pub(crate) fn pause_by(&mut self, pause: proto::Pause) -> Result<(), StoreError> {
        if let Some((id, mut invocation)) = self.invoked(&pause.id, pause.incarnation, pause.start)? {
            self.stop(&id, &mut invocation, Status::Paused)?;
            invocation.is_unreached = pause.is_unreached && self.has(Feature::UnreachedCalls);
            let failure =
                pause.last_failure.unwrap_or(proto::AttemptFailure { failure: pause.failure, ..Default::default() });
            self.record_pause(&id, &mut invocation, Some(failure))?;
            self.save(&id, &mut invocation)?;
        }
        Ok(())
    }

    /// Stores the reason for the pause in the invocation and as an event.
    fn record_pause(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        failure: Option<proto::AttemptFailure>,
    ) -> Result<(), StoreError> {
        invocation.last_failure = failure.clone().map(Box::new);
        let event = proto::journal_event::Kind::Paused(failure.unwrap_or_default());
        self.append_event(id, invocation, event)
    }

    /// Completes an invocation with the failure that the leader found to be final.
    pub(crate) fn fail_by(&mut self, fail: proto::Fail) -> Result<(), StoreError> {
        if let Some((id, invocation)) = self.invoked(&fail.id, fail.incarnation, fail.start)? {
            let failure = fail.failure.unwrap_or_default();
            let outcome = proto::Outcome { outcome: Some(proto::outcome::Outcome::Failure(failure)) };
            self.complete(&id, *invocation, outcome)?;
        }
        Ok(())
    }

    /// Completes a paused or retrying invocation with its last error, as if its attempts were used up. Unlike a killed
    /// invocation, it stays an incident, and its callees continue so that a restart can wait for them again.
    ///
    /// Only the leader knows the error of a retrying invocation, and passes it as `retried`.
    fn fail_stuck(
        &mut self,
        id: &InvocationId,
        retried: Option<Box<proto::AttemptFailure>>,
    ) -> Result<OperateOutcome, StoreError> {
        let Some(invocation) = self.load_retained(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        let last = match invocation.status() {
            Status::Completed => return Ok(OperateOutcome::AlreadyCompleted),
            Status::Paused => invocation.last_failure.clone(),
            Status::Invoked if retried.is_some() => retried,
            Status::Invoked | Status::Scheduled | Status::Inboxed | Status::Suspended => {
                return Ok(OperateOutcome::WrongState);
            }
        };
        let outcome = match last.and_then(|last| last.failure) {
            Some(failure) => proto::Outcome { outcome: Some(proto::outcome::Outcome::Failure(failure)) },
            None => proto::Outcome::failed(500, "paused and ended by an operator"),
        };
        self.complete(id, invocation, outcome)?;
        Ok(OperateOutcome::Done)
    }

    /// Loads the invocation for a command that reports on one of its attempts. Returns `None` unless the invocation is
    /// invoked and still has this `incarnation` and `start`.
    ///
    /// An attempt of an earlier start must have no effect. The current attempt has already read the journal, and would
    /// miss its entries.
    pub(crate) fn invoked(
        &mut self,
        id: &[u8],
        incarnation: u64,
        start: u32,
    ) -> Result<Option<(InvocationId, Box<Invocation>)>, StoreError> {
        let Some(id) = InvocationId::from_bytes(id) else {
            return Ok(None);
        };
        Ok(self
            .load_running(&id)?
            .filter(|invocation| {
                invocation.incarnation == incarnation
                    && invocation.starts == start
                    && invocation.status() == Status::Invoked
            })
            .map(|invocation| (id, invocation)))
    }

    /// Deletes a completed invocation, or only its journal. If the record has no room for all rows, the reply is
    /// `Repeat`, so that the operator gets an answer only when the last row is gone.
    fn purge(&mut self, id: &InvocationId, purge: proto::Operate) -> Result<Reply, StoreError> {
        let Some(mut invocation) = self.load_retained(id)? else {
            return Ok(Reply::OperateOutcome(OperateOutcome::NotFound));
        };
        if invocation.status() != Status::Completed {
            return Ok(Reply::OperateOutcome(OperateOutcome::NotCompleted));
        }
        let is_done = if purge.operation() == Operation::PurgeJournal {
            self.delete_journal(id, &mut invocation)?;
            self.save(id, &mut invocation)?;
            invocation.journal_length == 0
        } else {
            self.with_journal_rows(|this, rows| this.delete_invocation_within(id, invocation, rows))?
        };
        Ok(if is_done {
            Reply::OperateOutcome(OperateOutcome::Done)
        } else {
            Reply::Repeat(Box::new(proto::command::Kind::Operate(purge)))
        })
    }

    /// Whether no attempt of the invocation has started yet.
    ///
    /// An invocation that waits for capacity is stored as invoked. Only the leader knows that it still waits, and
    /// passes that as `waits`. If the invocation is pinned to a deployment, an attempt has started regardless of
    /// `waits`.
    pub(crate) fn has_not_started(&self, invocation: &Invocation, waits: bool) -> bool {
        match invocation.status() {
            Status::Scheduled | Status::Inboxed => true,
            Status::Invoked if !self.has(Feature::Rules) && invocation.concurrency_scope.is_none() => false,
            Status::Invoked => waits && invocation.pinned.is_none(),
            Status::Suspended | Status::Paused | Status::Completed => false,
        }
    }

    /// Pauses or resumes a queue.
    pub(crate) fn pause_queue(&mut self, pause: &proto::PauseQueue) {
        let Some(queue) = QueueId::from_bytes(&pause.id) else {
            return;
        };
        if pause.paused {
            self.store.put(keys::queue(&queue), Bytes::new());
        } else {
            self.store.delete(keys::queue(&queue));
        }
        self.actions.push(Action::PauseQueue { queue, paused: pause.paused });
    }
}
