//! Takes the slots of the node for the attempts of one leader.
//!
//! While slots are free, a leader just takes one. Otherwise it joins the [`SlotQueue`], and only the first in the line
//! waits for the invoker. A leader stays in the line until it has used its slot, so that its priority also counts for
//! the next one. Start at [`Slots::take`].

use std::sync::Arc;
use std::task::{self, Poll};

use abide_clock::{Instant, now};
use abide_log::BoxFuture;
use abide_probe::{self as probe, Probe};
use abide_scheduler::Claim;
use abide_types::PartitionId;
use tokio::sync::OwnedSemaphorePermit;

use crate::node::context::RunAttempts;
use crate::node::slot_queue::SlotQueue;

/// The access of one leader to the slots.
pub(crate) struct Slots {
    partition: PartitionId,
    line: Arc<SlotQueue>,
    invoker: Arc<dyn RunAttempts>,
    is_in_line: bool,
    /// Set while it is the first.
    awaited: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
    /// The slot that it has received, until an attempt starts in the same pass.
    received: Option<OwnedSemaphorePermit>,
}

impl Slots {
    pub(crate) fn new(partition: PartitionId, line: Arc<SlotQueue>, invoker: Arc<dyn RunAttempts>) -> Self {
        Self { partition, line, invoker, is_in_line: false, awaited: None, received: None }
    }

    /// A slot for the party of `claim`, if one is free and no other leader comes first. Otherwise this leader waits in
    /// the line.
    pub(crate) fn take(&mut self, claim: impl FnOnce(Instant) -> Claim) -> Option<OwnedSemaphorePermit> {
        if self.line.is_empty()
            && let Some(slot) = self.invoker.try_slot()
        {
            return Some(slot);
        }
        probe::reached(Probe::WaitedForSlot);
        let (own, now) = (self.partition, now());
        self.is_in_line = true;
        let has_turn = self.line.join(own, claim(now), now);
        let slot = self.received.take().or_else(|| has_turn.then(|| self.invoker.try_slot())?)?;
        self.line.served(own, now);
        Some(slot)
    }

    /// This leader needs no slot now.
    pub(crate) fn leave(&mut self) {
        if std::mem::take(&mut self.is_in_line) {
            (self.awaited, self.received) = (None, None);
            self.line.leave(self.partition);
        }
    }

    /// Ready when [`Self::take`] has a slot for this leader, which waits in the line.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        if !self.is_in_line {
            return Poll::Pending;
        }
        if !self.line.poll_first(self.partition, cx.waker()) {
            self.awaited = None;
            return Poll::Pending;
        }
        let awaited = self.awaited.get_or_insert_with(|| self.invoker.slot());
        self.received = task::ready!(awaited.as_mut().poll(cx));
        self.awaited = None;
        Poll::Ready(())
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        self.leave();
    }
}
