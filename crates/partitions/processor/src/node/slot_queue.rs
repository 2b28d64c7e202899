//! The queue of the leaders of a node that wait for a slot.
//!
//! A [`LeaderQueue`] orders the leaders by the parties for which they wait, and normally only the first one may take a
//! free slot. Start at [`SlotQueue::join`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_scheduler::{Claim, LeaderQueue};
use abide_types::PartitionId;
use parking_lot::Mutex;

/// If the first leader has taken no slot for this long, the others may take free slots too. The first one may be stuck,
/// for example waiting for its disk.
const STUCK_AFTER: Duration = Duration::from_millis(100);

/// A [`LeaderQueue`] that wakes its first leader.
#[derive(Default)]
pub(crate) struct SlotQueue {
    /// Whether any leader waits. The flag is outside of the lock, because each start of an attempt reads it.
    is_in_use: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: LeaderQueue<()>,
    /// The first leader, and when it became the first or last took a slot.
    first: Option<(PartitionId, Instant)>,
    wakers: BTreeMap<PartitionId, Waker>,
}

impl SlotQueue {
    /// Applies `change` to the queue. If that changes the first leader, wakes both the old and the new one. Returns
    /// [`State::first`].
    fn change(&self, change: impl FnOnce(&mut State)) -> Option<(PartitionId, Instant)> {
        let mut state = self.state.lock();
        change(&mut state);
        let former = state.first.map(|(leader, _)| leader);
        let first = state.queue.first();
        if former != first {
            state.first = first.map(|leader| (leader, now()));
            self.is_in_use.store(first.is_some(), Ordering::Relaxed);
            let changed = former.iter().chain(&first);
            changed.filter_map(|partition| state.wakers.remove(partition)).for_each(Waker::wake);
        }
        state.first
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_in_use.load(Ordering::Relaxed)
    }

    /// Adds a leader to the queue, or updates the claim of one that already waits. Returns `true` if it may take a free
    /// slot, because it is the first or the first is stuck.
    pub(crate) fn join(&self, leader: PartitionId, claim: Claim, now: Instant) -> bool {
        let first = self.change(|state| state.queue.join(leader, claim, (), now));
        first.is_some_and(|(first, since)| first == leader || since + STUCK_AFTER <= now)
    }

    /// Records that a leader has taken a slot.
    pub(crate) fn served(&self, leader: PartitionId, now: Instant) {
        self.change(|state| {
            state.queue.served(leader, now);
            if let Some((_, since)) = state.first.as_mut().filter(|first| first.0 == leader) {
                *since = now;
            }
        });
    }

    pub(crate) fn leave(&self, leader: PartitionId) {
        self.change(|state| {
            state.queue.leave(leader);
            state.wakers.remove(&leader);
        });
    }

    /// Returns whether a leader is the first in the queue. `waker` is woken when that changes.
    pub(crate) fn poll_first(&self, leader: PartitionId, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        state.wakers.insert(leader, waker.clone());
        state.first.is_some_and(|(first, _)| first == leader)
    }
}
