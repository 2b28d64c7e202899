//! Decides which invocations wait on disk, and when they are read again.
//!
//! Millions of invocations can wait, so each lane keeps only a limited number in memory, its *head*. An invocation that
//! does not fit is *deferred*: a command appends it to the lane's rows in the backlog. When the head is half empty, the
//! leader reads the next rows and *recalls* their invocations.
//!
//! Start at [`Scheduler::take_deferrals`] and [`Scheduler::next_read`].

use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;

use crate::entry::{Entry, EntryState};
use crate::lane::{Clients, Lane, Unread};
use crate::scheduler::Scheduler;

/// An invocation that has already run is older than the rows of its lane. It stays in memory unless the lane already
/// has this many heads of invocations there.
const OLDER_HEADS: usize = 4;
/// The head of a lane of retries is smaller by this factor. A new leader has to read all retries that are not in the
/// backlog before it serves.
const RETRIES_DIVISOR: usize = 4;
/// All heads shrink by [`SCARCE_DIVISOR`] while the invocations that wait in memory would fill this many of them.
/// That happens with many scopes, for example. With the default head of 256, each lane keeps only 4 invocations while
/// 4,096 wait in memory.
const HEADS_MAX: usize = 16;
const SCARCE_DIVISOR: usize = 64;

/// An invocation that has to be appended to the rows of a lane.
#[derive(Debug)]
pub struct Deferral {
    /// The invocation. It is [held](Scheduler::hold), so the caller must release it when the command is applied.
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
    /// The number of invocations for which the lane has room. Rows whose invocations are already in memory do not
    /// count.
    pub count: usize,
    /// Set for a lane of retries, whose keys are due times: the latest time at which a row was added. If that is far in
    /// the future, a wrong clock has chosen the due times.
    pub retries_deferred_at: Option<Timestamp>,
}

impl Scheduler {
    /// The number of waiting invocations that a lane may keep in memory at the moment.
    fn memory_capacity(&self, lane: &Lane) -> usize {
        let head = self.limits.head_max;
        if HEADS_MAX * head <= self.entries.len() - self.running {
            head.div_ceil(SCARCE_DIVISOR)
        } else if lane.description.retries {
            head.div_ceil(RETRIES_DIVISOR)
        } else {
            head
        }
    }

    /// Whether an invocation that joins a lane has to go to the disk.
    pub(crate) fn overflows(&self, entry: &Entry, lane: &Lane) -> bool {
        if lane.clients != Clients::None {
            return false;
        }
        let in_memory = lane.head.len() + lane.backing_off;
        if entry.has_run && !lane.description.retries {
            return OLDER_HEADS * self.memory_capacity(lane) <= in_memory;
        }
        // A new invocation normally follows the older ones to the disk. In a lane without levels or runners, it may
        // overtake those that are still on their way there. Otherwise a steady stream of invocations would pass through
        // the disk forever.
        let follows = lane.on_disk() > 0 || lane.deferring > 0 && (!lane.levels.is_empty() || lane.runners.is_some());
        follows || self.memory_capacity(lane) <= in_memory
    }

    /// Returns the invocations that have to move to the disk. The caller proposes a command for each.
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

    /// Notes that a lane has unread rows from `new` on, and returns its id. Creates the lane if necessary.
    pub fn add_rows(&mut self, stored: state::StoredLane, new: Unread) -> LaneId {
        let id = self.open(stored.lane.unwrap_or_default(), Clients::None);
        self.lanes.change(id, |Lane { rows, .. }| {
            rows.backing_off_max = self.limits.head_max;
            rows.length = stored.length;
            rows.deferred_at = stored.deferred_at;
            let known = rows.unread.take().unwrap_or_else(|| new.clone());
            rows.unread = Some(Unread { from: new.from.min(known.from), due: new.due.min(known.due) });
        });
        id
    }

    /// Notes that an invocation was appended to the rows of a lane. Returns true if the scheduler has removed it from
    /// memory, and false if it stays there as well.
    pub fn on_deferred(&mut self, id: &InvocationId, lane: LaneId) -> bool {
        // While the command was on its way, the invocation may have become ready again or moved to another lane.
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

    /// Notes that the row of an invocation was deleted from a lane of the backlog.
    pub fn on_undeferred(&mut self, id: &InvocationId, lane: LaneId) {
        self.set_stored(id, None);
        self.lanes.change(lane, |lane| lane.rows.length = lane.rows.length.saturating_sub(1));
        self.settle(lane);
    }

    /// Whether a lane has rows in the backlog.
    pub fn has_rows(&self, lane: LaneId) -> bool {
        self.lanes.get(lane).is_some_and(|lane| lane.rows.length > 0)
    }

    /// Returns the next rows to read, or `None` if no lane has both due rows and room in memory. The caller calls
    /// [`Self::recall`] for each invocation that it reads, and then [`Self::on_read`].
    pub fn next_read(&self, now: Instant) -> Option<Read> {
        let (_, id) = self.lanes.next_to_read().filter(|(at, _)| *at <= now)?;
        let lane = &self.lanes[id];
        Some(Read {
            lane: id,
            from: lane.rows.unread.as_ref()?.from.clone(),
            count: self.memory_capacity(lane).saturating_sub(lane.head.len()),
            retries_deferred_at: lane.description.retries.then_some(Timestamp(lane.rows.deferred_at)),
        })
    }

    /// Moves the cursor of a lane to `unread`. `None` means that all rows were read.
    pub fn on_read(&mut self, id: LaneId, unread: Option<Unread>) {
        let head_min = self.memory_capacity(&self.lanes[id]) / 2;
        self.lanes.change(id, |state| {
            state.rows.unread = unread;
            state.rows.head_min = head_min;
        });
    }

    /// Puts an invocation that was read from the backlog and [added](Self::add) into its lane in memory. A retry first
    /// backs off for `wait`.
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

    /// Whether the rows of a lane have to start in their order, even if a client waits for one of them. This holds for
    /// a scope with a rule or a paused queue, except for its retries.
    pub fn keeps_order(&self, lane: LaneId) -> bool {
        let description = self.lanes.get(lane).map(|lane| &lane.description);
        description.is_some_and(|description| {
            let concurrency_scope = description.concurrency_scope.clone().filter(|_| !description.retries);
            concurrency_scope.is_some_and(|concurrency_scope| {
                self.rules.restricts_scope(&description.service, &concurrency_scope.into())
            })
        })
    }

    /// Sets the lane in which an invocation in memory also has a row, and updates the counts of the lanes.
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

    /// For each lane of retries, its service and the number of its invocations that are only on disk.
    pub fn retries_on_disk(&self) -> impl Iterator<Item = (&str, u64)> {
        let lanes = self.lanes.iter().filter(|(_, lane)| lane.description.retries);
        lanes.map(|(_, lane)| (lane.description.service.as_str(), lane.on_disk()))
    }

    /// The number of invocations that wait for a retry.
    pub fn retrying(&self) -> u64 {
        let in_memory = self.handlers.iter().map(|(_, handler)| handler.retrying);
        in_memory.sum::<usize>() as u64 + self.lanes.on_disk[1]
    }
}
