//! Gives the slots of a node to its leaders in the order of their parties.
//!
//! While slots are free, a leader just takes one. Otherwise it joins a [`Line`], and only the first in the line waits for the
//! invoker. A leader stays in the line until it has used its slot, so that its priority also counts for the next one. Start at
//! [`Slots::take`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{self, Poll, Waker};
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_log::BoxFuture;
use abide_probe::{self as probe, Probe};
use abide_scheduler::{Claim, Line};
use abide_types::PartitionId;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::context::RunAttempts;

/// If the first leader has taken no slot for this long, the others can take free ones. It may be waiting for its disk.
const STUCK_AFTER: Duration = Duration::from_millis(100);

/// The leaders of a node that wait for a slot.
#[derive(Default)]
pub(crate) struct SlotLine {
    /// Not under the lock, because each start reads it.
    is_in_use: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    line: Line<()>,
    /// The first leader, and when it became the first or last took a slot.
    first: Option<(PartitionId, Instant)>,
    wakers: BTreeMap<PartitionId, Waker>,
}

impl SlotLine {
    /// Changes the line, and wakes the leaders that begin or stop to be the first.
    fn change(&self, change: impl FnOnce(&mut State)) -> Option<(PartitionId, Instant)> {
        let mut state = self.state.lock();
        change(&mut state);
        let (former, first) = (state.first.map(|(leader, _)| leader), state.line.first());
        if former != first {
            state.first = first.map(|leader| (leader, now()));
            self.is_in_use.store(first.is_some(), Ordering::Relaxed);
            let changed = former.iter().chain(&first);
            (changed.filter_map(|it| state.wakers.remove(it))).for_each(Waker::wake);
        }
        state.first
    }
}

/// The access of one leader to the slots.
pub(crate) struct Slots {
    partition: PartitionId,
    line: Arc<SlotLine>,
    invoker: Arc<dyn RunAttempts>,
    is_in_line: bool,
    /// Set while it is the first.
    awaited: Option<BoxFuture<'static, Option<OwnedSemaphorePermit>>>,
    /// The slot that it has received, until an attempt starts in the same pass.
    received: Option<OwnedSemaphorePermit>,
}

impl Slots {
    pub(crate) fn new(
        partition: PartitionId,
        line: Arc<SlotLine>,
        invoker: Arc<dyn RunAttempts>,
    ) -> Self {
        Self {
            partition,
            line,
            invoker,
            is_in_line: false,
            awaited: None,
            received: None,
        }
    }

    /// A slot for the party of `claim`, if one is free and no other leader comes first. Otherwise this leader waits in the line.
    pub(crate) fn take(
        &mut self,
        claim: impl FnOnce(Instant) -> Claim,
    ) -> Option<OwnedSemaphorePermit> {
        if !self.line.is_in_use.load(Ordering::Relaxed)
            && let Some(slot) = self.invoker.try_slot()
        {
            return Some(slot);
        }
        probe::reached(Probe::WaitedForSlot);
        let (own, now) = (self.partition, now());
        self.is_in_line = true;
        let (first, since) = (self.line).change(|it| it.line.join(own, claim(now), (), now))?;
        let has_turn = first == own || since + STUCK_AFTER <= now;
        let slot =
            (self.received.take()).or_else(|| has_turn.then(|| self.invoker.try_slot())?)?;
        self.line.change(|state| {
            state.line.served(own, now);
            if first == own {
                state.first = state.first.map(|(first, _)| (first, now));
            }
        });
        Some(slot)
    }

    /// This leader needs no slot now.
    pub(crate) fn leave(&mut self) {
        if std::mem::take(&mut self.is_in_line) {
            (self.awaited, self.received) = (None, None);
            self.line.change(|state| {
                state.line.leave(self.partition);
                state.wakers.remove(&self.partition);
            });
        }
    }

    /// Ready when [`Self::take`] has a slot for this leader, which waits in the line.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<()> {
        if !self.is_in_line {
            return Poll::Pending;
        }
        let mut state = self.line.state.lock();
        state.wakers.insert(self.partition, cx.waker().clone());
        let is_first = state.first.is_some_and(|(it, _)| it == self.partition);
        drop(state);
        if !is_first {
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
