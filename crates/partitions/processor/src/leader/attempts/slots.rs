//! Takes the slots of the node for the attempts of one leader.
//!
//! While slots are free, a leader simply takes one. Otherwise it joins the [`SlotQueue`], and only the first leader in
//! that queue waits for the invoker. A leader stays in the queue until it has used its slot, so that its priority also
//! counts for the next slot. Start at [`Slots::take`].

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
    queue: Arc<SlotQueue>,
    invoker: Arc<dyn RunAttempts>,
    is_queued: bool,
    /// The pending request for a slot. Set only while this leader is the first in the queue.
    awaited: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
    /// A slot that [`Self::poll`] has received. It is kept only until an attempt starts in the same pass.
    received: Option<OwnedSemaphorePermit>,
}

impl Slots {
    pub(crate) fn new(partition: PartitionId, queue: Arc<SlotQueue>, invoker: Arc<dyn RunAttempts>) -> Self {
        Self { partition, queue, invoker, is_queued: false, awaited: None, received: None }
    }

    /// Takes a slot if one is free and no other leader comes first. Otherwise returns `None`, and this leader waits in
    /// the queue. `claim` describes the party that needs the slot, which determines the leader's position.
    pub(crate) fn take(&mut self, claim: impl FnOnce(Instant) -> Claim) -> Option<OwnedSemaphorePermit> {
        if self.queue.is_empty()
            && let Some(slot) = self.invoker.try_slot()
        {
            return Some(slot);
        }
        probe::reached(Probe::WaitedForSlot);
        let own = self.partition;
        let now = now();
        self.is_queued = true;
        let has_turn = self.queue.join(own, claim(now), now);
        let slot = self.received.take().or_else(|| has_turn.then(|| self.invoker.try_slot())?)?;
        self.queue.served(own, now);
        Some(slot)
    }

    /// Leaves the queue and returns any unused slot, because this leader needs none now.
    pub(crate) fn leave(&mut self) {
        if std::mem::take(&mut self.is_queued) {
            self.awaited = None;
            self.received = None;
            self.queue.leave(self.partition);
        }
    }

    /// Polls for a slot while this leader waits in the queue. After `Ready`, [`Self::take`] returns the slot.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        if !self.is_queued {
            return Poll::Pending;
        }
        if !self.queue.poll_first(self.partition, cx.waker()) {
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
