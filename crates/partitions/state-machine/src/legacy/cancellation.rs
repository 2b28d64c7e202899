//! Cancels an invocation as the versions before 8 do, which know no compensations.

use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::OperateOutcome;
use crate::apply::Transaction;
use crate::invocations::cancellation::Canceller;
use crate::invocations::repeats::{has_request, remember_request};
use crate::invocations::retention::is_forgotten;
use crate::proto::Status;
use crate::store::StoreError;

impl Transaction<'_> {
    /// Like [`Self::cancel`], but spares no invocation. Before version 7, each cancellation sends another signal.
    pub(crate) fn cancel_without_sparing(
        &mut self,
        id: &InvocationId,
        canceller: Canceller<'_>,
        waits: bool,
        request: Bytes,
    ) -> Result<OperateOutcome, StoreError> {
        let Some(mut invocation) = self.load(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        let is_single = self.has(Feature::SingleCancellation);
        let is_completed = invocation.status() == Status::Completed;
        let was_cancelled = is_single && invocation.cancelled;
        if has_request(&invocation, &request) || is_completed && was_cancelled && canceller == Canceller::Bulk {
            return Ok(if is_completed { OperateOutcome::Done } else { OperateOutcome::Appended });
        }
        if is_forgotten(&invocation, self.expiry_cutoff()) {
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
        let is_delivered = !was_cancelled || canceller.is_named() && invocation.cancelled_directly;
        invocation.cancelled_directly |= is_single && (canceller.is_named() || canceller == Canceller::Bulk);
        if is_delivered {
            invocation.cancelled = self.has(Feature::Rules);
            self.deliver_cancellation(id, &mut invocation)?;
        } else if invocation.status() == Status::Paused {
            self.start(id, &mut invocation);
        }
        self.save(id, &mut invocation)?;
        Ok(OperateOutcome::Appended)
    }
}
