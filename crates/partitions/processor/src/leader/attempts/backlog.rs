//! The lanes of the backlog, and how far each is read.
//!
//! An invocation that is read stays in the store until an attempt has an effect. Start at [`Backlog::next_to_read`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_clock::Instant;
use abide_invoker::api::Demand;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use bytes::Bytes;

use super::handlers::HandlerId;
use crate::leader::admission::concurrency::Queue;

/// Invocations of one handler that wait on disk for the same thing.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) description: state::Lane,
    pub(super) handler: HandlerId,
    /// The queue of the rules in which they wait.
    pub(super) queue: Option<Arc<Queue>>,
    /// The number of its rows, and the latest time at which one was added.
    pub(super) length: u64,
    pub(super) deferred_at: u64,
    /// The number of its rows whose invocations are in memory.
    pub(super) in_memory: u64,
    /// Those of them that are [next](super::running::Stored::is_next).
    pub(super) next: usize,
    /// More are read when no more than these are next.
    pub(super) next_min: usize,
    /// The number of invocations on their way into the lane.
    pub(super) arriving: usize,
    pub(super) unread: Option<Unread>,
    /// It is not read before this time, because other partitions have their turn.
    pub(super) rests_until: Option<Instant>,
    /// Keeps an unreachable deployment in the status while its invocations are not in memory.
    pub(super) demand: Option<Demand>,
}

/// The rest of a lane.
///
/// Invariant: the invocations of all rows before `from` are in memory.
#[derive(Debug)]
pub(super) struct Unread {
    pub(super) from: Bytes,
    /// None of them is due earlier.
    pub(super) due: Instant,
}

impl Lane {
    /// The number of invocations that are only on disk.
    pub(super) fn on_disk(&self) -> u64 {
        self.length.saturating_sub(self.in_memory)
    }

    fn read_at(&self) -> Option<Instant> {
        let unread = self.unread.as_ref().filter(|_| self.next <= self.next_min);
        unread.map(|unread| unread.due.max(self.rests_until.unwrap_or(unread.due)))
    }
}

/// The lanes that are not empty.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    lanes: BTreeMap<LaneId, Lane>,
    /// Those that have room in memory, by the time when they can be read.
    to_read: BTreeSet<(Instant, LaneId)>,
    /// The invocations that are only on disk: those that wait for a slot or a limit, and the retries.
    on_disk: [u64; 2],
}

impl Backlog {
    /// Adds a lane unless it exists. [`Self::change`] must follow.
    pub(super) fn open(&mut self, description: state::Lane, handler: HandlerId) -> LaneId {
        let id = description.id();
        self.lanes.entry(id).or_insert_with(|| Lane {
            queue: description.has_queue().then(|| {
                let flow = description.flow.clone().map(Into::into);
                let (service, subjects) = (&description.service, &description.subjects);
                let queue = Queue::new(service.clone(), flow, subjects.clone());
                Arc::new(queue.with_cancelled(description.cancelled))
            }),
            description,
            handler,
            length: 0,
            deferred_at: 0,
            in_memory: 0,
            next: 0,
            next_min: 0,
            arriving: 0,
            unread: None,
            rests_until: None,
            demand: None,
        });
        id
    }

    /// Changes a lane, and forgets it if it is empty.
    pub(super) fn change(&mut self, id: LaneId, change: impl FnOnce(&mut Lane)) {
        let Some(lane) = self.lanes.get_mut(&id) else {
            return;
        };
        let on_disk = &mut self.on_disk[usize::from(lane.description.retries)];
        let read_at = lane.read_at();
        *on_disk -= lane.on_disk();
        change(lane);
        *on_disk += lane.on_disk();
        if lane.length == 0 {
            lane.unread = None;
        }
        if read_at != lane.read_at() {
            if let Some(at) = read_at {
                self.to_read.remove(&(at, id));
            }
            self.to_read.extend(lane.read_at().map(|at| (at, id)));
        }
        if lane.length == 0 && lane.arriving == 0 {
            self.lanes.remove(&id);
        }
    }

    pub(super) fn get(&self, id: LaneId) -> Option<&Lane> {
        self.lanes.get(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LaneId, &Lane)> {
        self.lanes.iter().map(|(id, lane)| (*id, lane))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    /// Whether invocations of a lane wait on disk, or soon will.
    pub(super) fn has_waiting(&self, id: LaneId) -> bool {
        self.get(id)
            .is_some_and(|lane| lane.on_disk() > 0 || lane.arriving > 0)
    }

    /// The lane to read next, and when.
    pub(super) fn next_to_read(&self) -> Option<(Instant, LaneId)> {
        self.to_read.first().copied()
    }

    /// The number of invocations that are only on disk.
    pub(super) fn len(&self) -> u64 {
        self.on_disk.iter().sum()
    }

    /// Those of them that wait for a retry.
    pub(super) fn retries(&self) -> u64 {
        self.on_disk[1]
    }
}
