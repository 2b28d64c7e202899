//! The only kind of queue: a head in memory, and a cursor into the rest on disk.
//!
//! A lane has the invocations of one handler that wait for the same things. Its stored description is also its key in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{ConcurrencyScope, InvocationId, QueueId};
use bytes::Bytes;

use crate::handlers::{Gate, HandlerId};
use crate::turns::{Party, Turn, identify};

/// Sorts the head of a lane. The second number distinguishes invocations of one record.
pub(crate) type Age = (u64, u64);

/// Whether the turn of a lane comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Position {
    /// Its head is empty, or an operator has paused its queue.
    Aside,
    /// It takes turns with the others that can start.
    InTurn(Turn),
    /// It waits at a gate of its handler.
    AtGate(Turn, Gate),
    /// It has been waiting for this level of the rules since this time.
    AtLevel(Turn, String, Instant),
}

/// The rest of a lane.
///
/// Invariant: the invocations of all rows before `from` are in memory.
#[derive(Debug, Clone)]
pub struct Unread {
    /// The key from which to read.
    pub from: Bytes,
    /// None of them is due earlier.
    pub due: Instant,
}

/// The rows of a lane. An invocation that is read stays among them until an attempt has an effect.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    /// Their number, and the latest time at which one was added.
    pub(crate) length: u64,
    pub(crate) deferred_at: u64,
    /// Those whose invocations are in memory.
    pub(crate) in_memory: u64,
    pub(crate) unread: Option<Unread>,
    /// More are read when the head has at most this many invocations.
    pub(crate) head_min: usize,
    /// None are read while more back off in memory. After a wrong clock, rows are read before they are due.
    pub(crate) backing_off_max: usize,
}

/// Invocations that wait for the same things, the oldest first.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) description: state::Lane,
    /// Whether clients wait for them. Such a lane has no rows: each client needs more memory anyway.
    pub(crate) is_awaited: bool,
    pub(crate) handler: HandlerId,
    pub(crate) party: Party,
    /// The queue of its scope and limit key, which operators can pause.
    pub(crate) queue: Option<QueueId>,
    /// The names of everything that counts its attempts: the subjects of rules, then [`levels_of`] its scope.
    pub(crate) levels: Vec<String>,
    /// Those that can start.
    pub(crate) head: BTreeMap<Age, InvocationId>,
    pub(crate) position: Position,
    /// The number of a ticket from its last turn.
    pub(crate) served: u64,
    /// All its invocations in memory, also those that run.
    pub(crate) members: usize,
    pub(crate) backing_off: usize,
    /// Those on their way to the disk.
    pub(crate) deferring: usize,
    pub(crate) rows: Rows,
}

/// The levels of a scope with its limit key, the deepest first: `scope/level1/level2`, `scope/level1`, `scope`.
pub(crate) fn levels_of(flow: &ConcurrencyScope) -> impl Iterator<Item = String> {
    let (scope, (first, second)) = (&flow.scope, flow.levels());
    let deepest = (first.zip(second)).map(|(first, second)| format!("{scope}/{first}/{second}"));
    let middle = first.map(|first| format!("{scope}/{first}"));
    [deepest, middle, Some(scope.clone())].into_iter().flatten()
}

/// The id of the lane for awaited invocations beside a stored one.
pub(crate) fn lane_id(stored: LaneId, is_awaited: bool) -> LaneId {
    LaneId(stored.0 ^ u128::from(is_awaited))
}

impl Lane {
    pub(crate) fn new(description: state::Lane, is_awaited: bool, handler: HandlerId) -> Self {
        let flow = description.flow.clone().map(ConcurrencyScope::from);
        let party = Party(match &flow {
            Some(flow) => identify(&flow.scope),
            None => identify((&description.service, &description.handler)),
        });
        // A retry meets the rules in its next lane.
        let flow = flow.filter(|_| !description.retries);
        let subjects = description.subjects.iter().cloned();
        Self {
            queue: flow.as_ref().map(|flow| flow.queue(&description.service)),
            levels: subjects.chain(flow.iter().flat_map(levels_of)).collect(),
            description,
            is_awaited,
            handler,
            party,
            head: BTreeMap::new(),
            position: Position::Aside,
            served: 0,
            members: 0,
            backing_off: 0,
            deferring: 0,
            rows: Rows::default(),
        }
    }

    /// The number of invocations that are only on disk.
    pub(crate) fn on_disk(&self) -> u64 {
        self.rows.length.saturating_sub(self.rows.in_memory)
    }

    /// The number of invocations that wait for nothing but their turn.
    pub(crate) fn waiting(&self) -> u64 {
        (self.head.len() + self.deferring) as u64 + self.on_disk()
    }

    /// Those without a scope or a rule are few, and are kept.
    pub(crate) fn can_be_forgotten(&self) -> bool {
        let rows = self.rows.length + self.rows.in_memory;
        self.members == 0 && rows == 0 && self.description.has_queue()
    }

    fn read_at(&self) -> Option<Instant> {
        let rows = &self.rows;
        let has_room = self.head.len() <= rows.head_min && self.backing_off <= rows.backing_off_max;
        (rows.unread.as_ref().filter(|_| has_room)).map(|unread| unread.due)
    }
}

/// The lanes of a partition.
#[derive(Debug, Default)]
pub(crate) struct Lanes {
    all: HashMap<LaneId, Lane>,
    /// Those that have room in memory, by the time when they can be read.
    to_read: BTreeSet<(Instant, LaneId)>,
    /// The invocations that are only on disk: those that wait for their turn, and the retries.
    pub(crate) on_disk: [u64; 2],
}

impl Lanes {
    pub(crate) fn get(&self, id: LaneId) -> Option<&Lane> {
        self.all.get(&id)
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LaneId, &Lane)> {
        self.all.iter().map(|(id, lane)| (*id, lane))
    }

    pub(crate) fn insert(&mut self, id: LaneId, lane: Lane) {
        self.all.insert(id, lane);
    }

    pub(crate) fn forget(&mut self, id: LaneId) {
        self.all.remove(&id);
    }

    /// Changes a lane, if it exists.
    pub(crate) fn change(&mut self, id: LaneId, change: impl FnOnce(&mut Lane)) {
        let Some(lane) = self.all.get_mut(&id) else {
            return;
        };
        let on_disk = &mut self.on_disk[usize::from(lane.description.retries)];
        let read_at = lane.read_at();
        *on_disk -= lane.on_disk();
        change(lane);
        *on_disk += lane.on_disk();
        if lane.rows.length == 0 {
            lane.rows.unread = None;
        }
        if read_at != lane.read_at() {
            if let Some(at) = read_at {
                self.to_read.remove(&(at, id));
            }
            self.to_read.extend(lane.read_at().map(|at| (at, id)));
        }
    }

    /// The lane to read next, and when.
    pub(crate) fn next_to_read(&self) -> Option<(Instant, LaneId)> {
        self.to_read.first().copied()
    }
}

impl Index<LaneId> for Lanes {
    type Output = Lane;

    fn index(&self, id: LaneId) -> &Lane {
        &self.all[&id]
    }
}
