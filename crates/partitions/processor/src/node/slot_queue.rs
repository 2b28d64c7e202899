//! The leaders of a node that wait for a slot, in the order of their parties. Start at [`SlotQueue::join`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_scheduler::{Claim, LeaderQueue};
use abide_types::PartitionId;
use parking_lot::Mutex;

/// If the first leader has taken no slot for this long, the others can take free ones. It may be waiting for its disk.
const STUCK_AFTER: Duration = Duration::from_millis(100);

/// A [`LeaderQueue`] that wakes its first leader.
#[derive(Default)]
pub(crate) struct SlotQueue {
    /// Not under the lock, because each start reads it.
    is_in_use: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    line: LeaderQueue<()>,
    /// The first leader, and when it became the first or last took a slot.
    first: Option<(PartitionId, Instant)>,
    wakers: BTreeMap<PartitionId, Waker>,
}

impl SlotQueue {
    /// Changes the line, and wakes the leaders that begin or stop to be the first.
    fn change(&self, change: impl FnOnce(&mut State)) -> Option<(PartitionId, Instant)> {
        let mut state = self.state.lock();
        change(&mut state);
        let (former, first) = (state.first.map(|(leader, _)| leader), state.line.first());
        if former != first {
            state.first = first.map(|leader| (leader, now()));
            self.is_in_use.store(first.is_some(), Ordering::Relaxed);
            let changed = former.iter().chain(&first);
            changed.filter_map(|it| state.wakers.remove(it)).for_each(Waker::wake);
        }
        state.first
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_in_use.load(Ordering::Relaxed)
    }

    /// Lets a leader wait, or updates its claim. Returns whether it may take a free slot.
    pub(crate) fn join(&self, leader: PartitionId, claim: Claim, now: Instant) -> bool {
        let first = self.change(|state| state.line.join(leader, claim, (), now));
        first.is_some_and(|(first, since)| first == leader || since + STUCK_AFTER <= now)
    }

    /// A leader has taken a slot.
    pub(crate) fn served(&self, leader: PartitionId, now: Instant) {
        self.change(|state| {
            state.line.served(leader, now);
            if let Some((_, since)) = state.first.as_mut().filter(|it| it.0 == leader) {
                *since = now;
            }
        });
    }

    pub(crate) fn leave(&self, leader: PartitionId) {
        self.change(|state| {
            state.line.leave(leader);
            state.wakers.remove(&leader);
        });
    }

    /// Whether a leader is the first. `waker` learns when that changes.
    pub(crate) fn poll_first(&self, leader: PartitionId, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        state.wakers.insert(leader, waker.clone());
        state.first.is_some_and(|(first, _)| first == leader)
    }
}
