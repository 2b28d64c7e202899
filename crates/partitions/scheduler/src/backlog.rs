//! Decides which invocations wait on disk, and when they are read again.
//!
//! The head of each lane has a window. An invocation that does not fit is deferred: a command appends it to the rows of
//! its lane. Start at [`Scheduler::take_deferrals`] and [`Scheduler::next_read`].

use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;

use crate::entry::{Entry, EntryState};
use crate::lane::{Clients, Lane, Unread};
use crate::scheduler::Scheduler;

/// Invocations that are older than the rows of their lane can use this many windows.
const OLDER_WINDOWS: usize = 4;
/// Retries have a window that is smaller by this factor, because a new leader has to read all of them before it serves.
const RETRIES_DIVISOR: usize = 4;
/// Windows shrink by [`SCARCE_DIVISOR`] while this many of them are full, for example with many scopes.
const WINDOWS_MAX: usize = 16;
const SCARCE_DIVISOR: usize = 64;

/// An invocation that has to be appended to the rows of a lane.
#[derive(Debug)]
pub struct Deferral {
    /// The invocation. It is [held](Scheduler::hold) for the command.
    pub id: InvocationId,
    /// The lane.
    pub description: state::Lane,
    /// In a lane of retries, when the next attempt is due.
    pub due: Option<Instant>,
}

/// Rows of a lane that have to be read.
#[derive(Debug)]
pub struct Read {
    /// The lane.
    pub lane: LaneId,
    /// The key from which to read.
    pub from: Bytes,
    /// The number of invocations that have room, apart from those that are in memory.
    pub count: usize,
    /// In a lane of retries, whose keys are due times: the latest time at which a row was added.
    pub retries_deferred_at: Option<Timestamp>,
}

impl Scheduler {
    fn window(&self, lane: &Lane) -> usize {
        let window = self.limits.window;
        if WINDOWS_MAX * window <= self.entries.len() - self.running {
            window.div_ceil(SCARCE_DIVISOR)
        } else if lane.description.retries {
            window.div_ceil(RETRIES_DIVISOR)
        } else {
            window
        }
    }

    /// Whether an invocation that joins a lane has to go to the disk.
    pub(crate) fn overflows(&self, entry: &Entry, lane: &Lane) -> bool {
        if !self.can_defer || lane.clients != Clients::None {
            return false;
        }
        let in_memory = lane.head.len() + lane.backing_off;
        if entry.has_run && !lane.description.retries {
            return OLDER_WINDOWS * self.window(lane) <= in_memory;
        }
        // Where no rule counts, it may pass those that are a commit ahead. Otherwise a steady stream would never leave
        // the disk.
        let follows = 0 < lane.on_disk() || 0 < lane.deferring && !lane.levels.is_empty();
        follows || self.window(lane) <= in_memory
    }

    /// The invocations that need a command to move to the disk.
    pub fn take_deferrals(&mut self) -> Vec<Deferral> {
        let mut deferrals = Vec::new();
        for id in std::mem::take(&mut self.deferring) {
            let in_lane = self.entries.get(&id).and_then(|entry| entry.in_lane);
            if let Some((lane, EntryState::Deferring(due))) = in_lane {
                self.hold(&id);
                let description = self.lanes[lane].description.clone();
                deferrals.push(Deferral { id, description, due });
            }
        }
        deferrals
    }

    /// A lane has rows that are not read.
    pub fn add_rows(&mut self, stored: state::StoredLane, new: Unread) -> LaneId {
        let id = self.open(stored.lane.unwrap_or_default(), Clients::None);
        self.lanes.change(id, |Lane { rows, .. }| {
            rows.backing_off_max = self.limits.window;
            (rows.length, rows.deferred_at) = (stored.length, stored.deferred_at);
            let known = rows.unread.take().unwrap_or_else(|| new.clone());
            rows.unread = Some(Unread { from: new.from.min(known.from), due: new.due.min(known.due) });
        });
        id
    }

    /// An invocation has become a row of a lane. Returns whether it has left the memory.
    pub fn on_deferred(&mut self, id: &InvocationId, lane: LaneId) -> bool {
        // An operation can have made it ready again, or have moved it to another lane.
        let has_arrived = self.entries.get(id).is_some_and(
            |entry| matches!(entry.in_lane, Some((to, EntryState::Deferring(_))) if to == lane && entry.holds == 0),
        );
        if has_arrived {
            self.remove(id)
        } else {
            self.set_stored(id, Some(lane))
        }
        has_arrived
    }

    /// The row of an invocation is deleted.
    pub fn on_undeferred(&mut self, id: &InvocationId, lane: LaneId) {
        self.set_stored(id, None);
        self.lanes.change(lane, |it| it.rows.length = it.rows.length.saturating_sub(1));
        self.settle(lane);
    }

    /// Whether a lane has rows.
    pub fn has_rows(&self, lane: LaneId) -> bool {
        self.lanes.get(lane).is_some_and(|lane| 0 < lane.rows.length)
    }

    /// Rows that are due and have room in memory. [`Self::recall`] follows for each, and then [`Self::on_read`].
    pub fn next_read(&self, now: Instant) -> Option<Read> {
        let (_, id) = self.lanes.next_to_read().filter(|(at, _)| *at <= now)?;
        let lane = &self.lanes[id];
        Some(Read {
            lane: id,
            from: lane.rows.unread.as_ref()?.from.clone(),
            count: self.window(lane).saturating_sub(lane.head.len()),
            retries_deferred_at: lane.description.retries.then_some(Timestamp(lane.rows.deferred_at)),
        })
    }

    /// A lane was read up to `unread`.
    pub fn on_read(&mut self, id: LaneId, unread: Option<Unread>) {
        let head_min = self.window(&self.lanes[id]) / 2;
        self.lanes.change(id, |it| (it.rows.unread, it.rows.head_min) = (unread, head_min));
    }

    /// Takes an [added](Self::add) invocation from the rows of its lane. If it is a retry, it has to `wait` this long.
    pub fn recall(&mut self, id: &InvocationId, lane: LaneId, wait: Duration) {
        let (Some(entry), Some(found)) = (self.entries.get_mut(id), self.lanes.get(lane)) else {
            return;
        };
        entry.subjects.clone_from(&found.description.subjects);
        entry.is_retry = found.description.retries;
        let entry_state = match entry.is_retry {
            true if !wait.is_zero() => EntryState::BackingOff(self.ranks.now + wait),
            true => EntryState::Ready((0, self.ranks.number())),
            false => EntryState::Ready(entry.age),
        };
        self.set_stored(id, Some(lane));
        self.move_to_lane(id, Some((lane, entry_state)));
    }

    /// Whether the rows of a lane have to start in their order, also if a client waits for one of them.
    pub fn keeps_order(&self, lane: LaneId) -> bool {
        let description = self.lanes.get(lane).map(|lane| &lane.description);
        description.is_some_and(|it| {
            let concurrency_scope = it.concurrency_scope.clone().filter(|_| !it.retries);
            concurrency_scope
                .is_some_and(|concurrency_scope| self.rules.restricts_scope(&it.service, &concurrency_scope.into()))
        })
    }

    /// Changes where an invocation in memory is stored as well.
    pub(crate) fn set_stored(&mut self, id: &InvocationId, stored: Option<LaneId>) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let former = std::mem::replace(&mut entry.stored, stored);
        if let Some(lane) = stored {
            self.lanes.change(lane, |lane| lane.rows.in_memory += 1);
        }
        if let Some(lane) = former {
            self.lanes.change(lane, |lane| lane.rows.in_memory -= 1);
            self.settle(lane);
        }
    }

    /// The number of invocations that are only on disk.
    pub fn on_disk(&self) -> u64 {
        self.lanes.on_disk.iter().sum()
    }

    /// The number of retries that are only on disk, for each lane with its service.
    pub fn retries_on_disk(&self) -> impl Iterator<Item = (&str, u64)> {
        let lanes = self.lanes.iter().filter(|(_, it)| it.description.retries);
        lanes.map(|(_, lane)| (lane.description.service.as_str(), lane.on_disk()))
    }

    /// The number of invocations that wait for a retry.
    pub fn retrying(&self) -> u64 {
        let in_memory = self.handlers.iter().map(|(_, handler)| handler.retrying);
        in_memory.sum::<usize>() as u64 + self.lanes.on_disk[1]
    }
}
