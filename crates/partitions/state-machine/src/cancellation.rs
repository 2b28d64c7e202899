//! Cancels and kills invocations: see `docs/interfaces/service-protocol.md`, "Cancel and kill".
//!
//! A second cancellation signal interrupts the compensation of the first one. An invocation therefore gets it only if it is
//! named for the second time. Start at [`Transaction::cancel`].

use abide_service_protocol::Notification;
use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::OperateOutcome;
use crate::apply::Transaction;
use crate::lifecycle::is_forgotten;
use crate::proto::{self, Invocation, Operation, Status};
use crate::repeats::{has_request, remember_request};
use crate::store::StoreError;

/// How a cancellation has selected its invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An operator or a handler has named it.
    Direct,
    /// An operator has selected many.
    Bulk,
    /// A cancelled handler passes its cancellation on.
    Inherited,
}

impl Transaction<'_> {
    /// Sends the cancellation signal to the handler. An invocation that has not started completes immediately. A repeated
    /// request only gets its answer again.
    pub(crate) fn cancel(
        &mut self,
        id: &InvocationId,
        origin: Origin,
        waits: bool,
        request: Bytes,
    ) -> Result<OperateOutcome, StoreError> {
        let Some(mut invocation) = self.load(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        let is_completed = invocation.status() == Status::Completed;
        let was_cancelled = invocation.cancelled && self.has(Feature::Safeguards);
        // In a bulk cancellation, its caller can have been faster.
        if has_request(&invocation, &request)
            || is_completed && was_cancelled && origin == Origin::Bulk
        {
            return Ok(match is_completed {
                true => OperateOutcome::Done,
                false => OperateOutcome::Appended,
            });
        }
        if is_forgotten(&invocation, self.expiry()) {
            return Ok(OperateOutcome::NotFound);
        }
        if is_completed {
            return Ok(OperateOutcome::AlreadyCompleted);
        }
        if self.has(Feature::Terms) {
            remember_request(&mut invocation, request);
        }
        if self.has_not_started(&invocation, waits) {
            return self.end_unstarted(id, invocation);
        }
        let is_named_again = origin == Origin::Direct && invocation.cancelled_directly;
        invocation.cancelled_directly |=
            origin != Origin::Inherited && self.has(Feature::Safeguards);
        if !was_cancelled || is_named_again {
            invocation.cancelled = self.has(Feature::Rules);
            if let Some(retry) = &mut invocation.retry {
                retry.delay_ms = 0;
            }
            self.recall(id, &mut invocation)?;
            self.notify(id, &mut invocation, Notification::cancel())?;
        } else if invocation.status() == Status::Paused {
            // As after a signal, it continues toward its end.
            self.start(id, &mut invocation);
        }
        self.save(id, &mut invocation);
        Ok(OperateOutcome::Appended)
    }

    /// Completes a cancelled invocation that waits for its first attempt.
    pub(crate) fn end_cancelled(
        &mut self,
        id: &InvocationId,
    ) -> Result<OperateOutcome, StoreError> {
        match self.load_retained(id)? {
            Some(invocation) if self.has_not_started(&invocation, true) => {
                self.end_unstarted(id, invocation)
            }
            _ => Ok(OperateOutcome::WrongState),
        }
    }

    fn end_unstarted(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
    ) -> Result<OperateOutcome, StoreError> {
        invocation.cancelled |= self.has(Feature::Safeguards);
        disable_retention(&mut invocation);
        self.complete(id, invocation, proto::Outcome::failed(409, "canceled"))?;
        Ok(OperateOutcome::Done)
    }

    /// Completes the invocation and its callees without notifying the handlers. `caller` is empty unless this is such a
    /// callee.
    pub(crate) fn kill(
        &mut self,
        id: &InvocationId,
        waits: bool,
        caller: &Bytes,
    ) -> Result<OperateOutcome, StoreError> {
        // The id in the caller's journal can belong to a later run by now.
        let is_meant = |row: &Invocation| {
            caller.is_empty() || !self.has(Feature::Safeguards) || works_for(row, caller)
        };
        let Some(mut invocation) = self.load_retained(id)?.filter(is_meant) else {
            return Ok(OperateOutcome::NotFound);
        };
        if invocation.status() == Status::Completed {
            return Ok(OperateOutcome::AlreadyCompleted);
        }
        if self.has_not_started(&invocation, waits) {
            disable_retention(&mut invocation);
        }
        for callee in self.callees(id, &invocation)? {
            let kill = proto::Operate {
                id: Bytes::from(callee),
                operation: Operation::Kill as i32,
                caller: match self.has(Feature::Safeguards) {
                    true => Bytes::from(id),
                    false => Bytes::new(),
                },
                ..Default::default()
            };
            self.send(&callee, proto::message::Kind::Operate(kill));
        }
        self.complete(id, invocation, proto::Outcome::failed(409, "killed"))?;
        Ok(OperateOutcome::Done)
    }
}

/// Whether `caller` has created the invocation, or is among the first that wait for its result.
fn works_for(invocation: &Invocation, caller: &Bytes) -> bool {
    invocation.invoked_by == caller
        || invocation
            .sinks
            .iter()
            .any(|sink| sink.invocation == caller)
}

/// An invocation that is ended before it started is not retained.
fn disable_retention(invocation: &mut Invocation) {
    invocation.completion_retention_ms = 0;
    invocation.journal_retention_ms = 0;
}
