//! Cancels and kills invocations: see `docs/reference/service-protocol.md`, "Cancel and kill".
//!
//! A handler reacts to a cancellation by undoing its work, which is called its *compensation*. A second cancellation
//! signal would interrupt that. An invocation therefore gets a second signal only if it was cancelled directly before,
//! and an operator or a handler now cancels it by its id. Start at [`Transaction::cancel`].
//!
//! A compensation can span several invocations that were not cancelled themselves. For example, a cancelled booking
//! calls a refund, or a trip calls a refund because its booking was cancelled. The rows of these invocations record
//! that they are part of a compensation. A bulk cancellation spares them, even if it reaches them through a caller. A
//! kill ends them like all others.

use abide_service_protocol::{MessageType, Notification, NotificationResult, RawEntry, legacy};
use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;

use crate::action::OperateOutcome;
use crate::apply::Transaction;
use crate::invocations::continuation::is_run;
use crate::invocations::names::is_name;
use crate::invocations::repeats::{has_request, remember_request};
use crate::invocations::retention::is_forgotten;
use crate::journal::reads::{later_rows, visit_journal};
use crate::keys::{TimerKey, TimerKind};
use crate::proto::{self, Interruption, Invocation, Operation, Status};
use crate::store::StoreError;

/// Where a cancellation comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Canceller<'a> {
    /// An operator has cancelled the invocation by its id.
    Operator,
    /// A handler that is not cancelled itself has cancelled the invocation by its id.
    Handler,
    /// An operator has cancelled many invocations at once, or a schedule replaces its previous run.
    Bulk,
    /// A cancelled handler passes its cancellation on.
    Inherited,
    /// Like `Inherited`, but the sender's own cancellation goes back to a bulk one. Contains the id of the sender.
    InheritedFromBulk(&'a [u8]),
}

impl<'a> Canceller<'a> {
    /// The canceller of a cancellation signal.
    pub(crate) fn of(signal: &'a proto::Signal) -> Self {
        match (signal.is_inherited, &signal.bulk_sender[..]) {
            (false, _) => Self::Handler,
            (true, []) => Self::Inherited,
            (true, sender) => Self::InheritedFromBulk(sender),
        }
    }

    /// Whether the cancellation names the invocation by its id.
    pub(crate) fn is_named(self) -> bool {
        matches!(self, Self::Operator | Self::Handler)
    }

    /// Whether a cancellation with this canceller skips the invocation, which has not been cancelled before.
    fn spares(self, invocation: &Invocation) -> bool {
        match self {
            Self::Operator | Self::Handler | Self::Inherited => false,
            Self::Bulk => is_compensation(invocation),
            // A handler can make calls after its cancellation has arrived, but before it notices that. These calls are
            // marked as a compensation although they are ordinary work. If that same handler cancels them, the mark is
            // therefore ignored.
            Self::InheritedFromBulk(sender) if sender == &invocation.compensating_caller[..] => {
                invocation.has_interrupted_callee
            }
            Self::InheritedFromBulk(_) => is_compensation(invocation),
        }
    }

    fn interruption(self) -> Interruption {
        match self {
            Self::Operator => Interruption::ById,
            Self::Handler | Self::Inherited => Interruption::NoOperator,
            Self::Bulk | Self::InheritedFromBulk(_) => Interruption::InBulk,
        }
    }
}

impl Transaction<'_> {
    /// Sends the cancellation signal to the handler. An invocation that has not started completes immediately. A
    /// repeated request changes nothing and gets the same answer again.
    pub(crate) fn cancel(
        &mut self,
        id: &InvocationId,
        canceller: Canceller<'_>,
        waits: bool,
        request: Bytes,
    ) -> Result<OperateOutcome, StoreError> {
        if !self.has(Feature::Compensations) {
            return self.cancel_without_sparing(id, canceller, waits, request);
        }
        let Some(mut invocation) = self.load(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        let is_completed = invocation.status() == Status::Completed;
        let was_cancelled = invocation.cancelled;
        // In a bulk cancellation, the invocation may have ended already, because its caller passed the cancellation on.
        if has_request(&invocation, &request) || is_completed && was_cancelled && canceller == Canceller::Bulk {
            return Ok(if is_completed { OperateOutcome::Done } else { OperateOutcome::Appended });
        }
        if is_forgotten(&invocation, self.expiry_cutoff()) {
            return Ok(OperateOutcome::NotFound);
        }
        if is_completed {
            if canceller.is_named() {
                self.cancel_late(*id, invocation, canceller)?;
            }
            return Ok(OperateOutcome::AlreadyCompleted);
        }
        if !was_cancelled && canceller.spares(&invocation) {
            return Ok(OperateOutcome::Spared);
        }
        remember_request(&mut invocation, request);
        let is_delivered = !was_cancelled || canceller.is_named() && invocation.cancelled_directly;
        if is_delivered {
            invocation.set_interruption(canceller.interruption());
        }
        if self.has_not_started(&invocation, waits) {
            return self.end_unstarted(id, invocation);
        }
        invocation.cancelled_directly |= canceller.is_named() || canceller == Canceller::Bulk;
        if is_delivered {
            invocation.cancelled = true;
            self.deliver_cancellation(id, &mut invocation)?;
        } else if invocation.status() == Status::Paused {
            // No second signal is sent, but the invocation resumes as if one were, so that it can finish.
            self.start(id, &mut invocation);
        }
        self.save(id, &mut invocation)?;
        Ok(OperateOutcome::Appended)
    }

    /// Appends the cancellation signal, and ends any wait for the next attempt. The caller saves the invocation.
    pub(crate) fn deliver_cancellation(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<(), StoreError> {
        if let Some(retry) = &mut invocation.retry {
            retry.delay_ms = 0;
        }
        self.recall(id, invocation)?;
        self.notify(id, invocation, Notification::cancel())
    }

    /// Dismisses a failed invocation that is cancelled too late. An application knows only the first id, so that
    /// applies to the last restart. If that still runs, a handler cancels it, while an operator is told that it is late.
    fn cancel_late(
        &mut self,
        mut id: InvocationId,
        mut row: Invocation,
        canceller: Canceller<'_>,
    ) -> Result<(), StoreError> {
        if !self.has(Feature::Dismissals) {
            return Ok(());
        }
        while let Some(proto::outcome::Outcome::Failure(_)) =
            row.outcome.as_ref().and_then(|stored| stored.outcome.as_ref())
            && let Some(next) = InvocationId::from_bytes(&row.restarted_as)
            && let Some(successor) = self.load(&next)?
        {
            id = next;
            row = successor;
        }
        if row.status() == Status::Completed {
            self.dismiss(&id)?;
        } else if canceller == Canceller::Handler {
            self.cancel(&id, canceller, false, Bytes::new())?;
        }
        Ok(())
    }

    /// Completes a cancelled invocation that waits for its first attempt.
    pub(crate) fn end_cancelled(&mut self, id: &InvocationId) -> Result<OperateOutcome, StoreError> {
        match self.load_retained(id)? {
            Some(invocation) if self.has_not_started(&invocation, true) => self.end_unstarted(id, invocation),
            _ => Ok(OperateOutcome::WrongState),
        }
    }

    pub(crate) fn end_unstarted(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
    ) -> Result<OperateOutcome, StoreError> {
        if self.has(Feature::SingleCancellation) {
            invocation.cancelled = true;
        }
        self.limit_retention(&mut invocation);
        let (code, message) = legacy::CANCELED;
        self.complete(id, invocation, proto::Outcome::failed(code, message))?;
        Ok(OperateOutcome::Done)
    }

    /// Sets both retentions of an invocation that ends before its start to zero, unless a client can repeat its request
    /// by a key. A delayed invocation is never retained, so that it can be sent again for another time.
    fn limit_retention(&self, invocation: &mut Invocation) {
        let has_key = is_run(invocation) || invocation.idempotency_key.as_deref().is_some_and(is_name);
        let is_kept = has_key && invocation.status() != Status::Scheduled && self.has(Feature::KeptCancellations);
        if !is_kept {
            invocation.completion_retention_ms = 0;
            invocation.journal_retention_ms = 0;
        }
    }

    /// Completes the invocation with a failure and kills its callees, without notifying the handlers. If the invocation
    /// is killed as a callee, `caller` is the id of its killed caller. Otherwise `caller` is empty.
    pub(crate) fn kill(
        &mut self,
        id: &InvocationId,
        waits: bool,
        caller: &Bytes,
    ) -> Result<OperateOutcome, StoreError> {
        // The id in the caller's journal may have been reused by a later run, which must not be killed.
        let is_meant = |row: &Invocation| caller.is_empty() || works_for(row, caller);
        let Some(mut invocation) = self.load_retained(id)?.filter(is_meant) else {
            return Ok(OperateOutcome::NotFound);
        };
        if invocation.status() == Status::Completed {
            return Ok(OperateOutcome::AlreadyCompleted);
        }
        if self.has_not_started(&invocation, waits) {
            self.limit_retention(&mut invocation);
        }
        // The first entry is the input.
        invocation.next_callee = 1;
        self.continue_kill(id, &mut invocation, self.at)?;
        if self.has(Feature::Compensations) {
            invocation.set_interruption(Interruption::ById);
        }
        let (code, message) = legacy::KILLED;
        self.complete(id, invocation, proto::Outcome::failed(code, message))?;
        Ok(OperateOutcome::Done)
    }

    /// Kills as many callees as the record's budget of journal rows allows, and sets a timer for the others. The caller
    /// saves the invocation.
    pub(crate) fn continue_kill(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        killed_at: Timestamp,
    ) -> Result<(), StoreError> {
        self.with_journal_rows(|this, rows| this.kill_callees(id, invocation, rows))?;
        if invocation.next_callee > 0 {
            self.arm_timer(kill_timer(id, killed_at), invocation);
        }
        Ok(())
    }

    /// Kills the callees in the next `rows` rows of a killed invocation's journal. The caller saves the invocation.
    pub(crate) fn kill_callees(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        let from = invocation.next_callee;
        let later = later_rows(invocation);
        if from == 0 || *rows == 0 {
            return Ok(());
        }
        let first_row = from.max(later.start);
        let count = (first_row..later.end).len().min(*rows);
        let to = first_row + count as u32;
        *rows -= count.max(1);
        invocation.next_callee = if to < later.end { to } else { 0 };
        let mut callees = Vec::new();
        visit_journal(self.store, id, invocation, from..to, &mut |entry| {
            callees.extend(callee_in(&entry.rest));
        })?;
        for callee in callees {
            let kill = proto::Operate {
                id: Bytes::from(callee),
                operation: Operation::Kill as i32,
                caller: Bytes::from(id),
                ..Default::default()
            };
            self.send(&callee, proto::message::Kind::Operate(kill));
        }
        Ok(())
    }
}

/// The timer that continues the kill of an invocation.
pub(crate) fn kill_timer(id: &InvocationId, killed_at: Timestamp) -> TimerKey {
    TimerKey { due: killed_at, kind: TimerKind::Kill, invocation: *id, completion_id: 0 }
}

/// The invocation that an entry names as the callee of a call.
fn callee_in(entry: &RawEntry) -> Option<InvocationId> {
    let is_id = entry.ty == MessageType::CallInvocationIdCompletion.code();
    match is_id.then(|| Notification::decode(entry))?.ok()?.result {
        NotificationResult::InvocationId(text) => text.parse().ok(),
        _ => None,
    }
}

/// Whether a call that `caller` makes now is part of a compensation. That is so if the caller is cancelled, is part of
/// a compensation, or has a callee that an operator interrupted.
///
/// The last case does not apply if the caller calls its own handler again. Such a loop has tolerated the failure of its
/// callee and continues its work. Otherwise one killed callee would protect all later rounds from bulk cancellations.
pub(crate) fn calls_compensation(caller: &Invocation, callee: Option<&proto::Target>) -> bool {
    let is_next_round = caller
        .target
        .as_ref()
        .zip(callee)
        .is_some_and(|(own, to)| own.service == to.service && own.handler == to.handler);
    caller.cancelled || !caller.compensating_caller.is_empty() || caller.has_interrupted_callee && !is_next_round
}

/// Whether the invocation is part of a compensation.
fn is_compensation(invocation: &Invocation) -> bool {
    invocation.cancelled || invocation.has_interrupted_callee || !invocation.compensating_caller.is_empty()
}

/// Whether `caller` has created the invocation or waits for its result. Only the waiters in the row of the invocation
/// are checked.
fn works_for(invocation: &Invocation, caller: &Bytes) -> bool {
    invocation.invoked_by == caller || invocation.sinks.iter().any(|sink| sink.invocation == caller)
}
