//! The only kind of queue: a head in memory, and a cursor into the rest on disk.
//!
//! A lane has the invocations of one handler that wait for the same things. Its stored description is also its key in
//! memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{ConcurrencyScope, InvocationId, QueueId};
use bytes::Bytes;

use crate::fair_queue::{Party, QueuedLane, identify};
use crate::handlers::{Gate, HandlerId};

/// Sorts the head of a lane. The second number distinguishes invocations of one record.
pub(crate) type Age = (u64, u64);

/// Whether the turn of a lane comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LaneState {
    /// Its head is empty, or an operator has paused its queue.
    Aside,
    /// It takes turns with the others that can start.
    InTurn(QueuedLane),
    /// It waits at a gate of its handler.
    AtGate(QueuedLane, Gate),
    /// It has been waiting for this level of the rules since this time.
    AtLevel(QueuedLane, String, Instant),
}

/// Whether clients wait for the invocations of a lane. If so, it has no rows: each client needs more memory anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    None,
    Any,
    /// They have called a shared handler of this key. Nothing else keeps a flood on one key from delaying the others.
    OfKey(Party),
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
    /// The id of that description.
    pub(crate) stored: LaneId,
    pub(crate) clients: Clients,
    pub(crate) handler: HandlerId,
    pub(crate) party: Party,
    /// The scope or the key for which its attempts hold slots. Either has only this partition.
    pub(crate) holder: Option<Party>,
    /// The queue of its scope and limit key, which operators can pause.
    pub(crate) queue: Option<QueueId>,
    /// The names of everything that counts its attempts: the subjects of rules, then [`levels_of`] its scope.
    pub(crate) levels: Vec<String>,
    /// Those that can start.
    pub(crate) head: BTreeMap<Age, InvocationId>,
    /// Whether its next start has passed [`Gate::Sends`]. The rules come later, so that no granted start waits for that
    /// gate.
    pub(crate) has_pass: bool,
    pub(crate) lane_state: LaneState,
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
pub(crate) fn levels_of(concurrency_scope: &ConcurrencyScope) -> impl Iterator<Item = String> {
    let (scope, (first, second)) = (&concurrency_scope.scope, concurrency_scope.levels());
    let deepest = first.zip(second).map(|(first, second)| format!("{scope}/{first}/{second}"));
    let middle = first.map(|first| format!("{scope}/{first}"));
    [deepest, middle, Some(scope.clone())].into_iter().flatten()
}

/// The id of a stored lane, or of one for awaited invocations beside it.
pub(crate) fn lane_id(stored: LaneId, clients: Clients) -> LaneId {
    let variant = match clients {
        Clients::None => 0,
        Clients::Any => 1,
        Clients::OfKey(key) => u128::from(key.0) << 2 | 2,
    };
    LaneId(stored.0 ^ variant)
}

impl Lane {
    pub(crate) fn new(description: state::Lane, stored: LaneId, clients: Clients, handler: HandlerId) -> Self {
        let concurrency_scope = description.concurrency_scope.clone().map(ConcurrencyScope::from);
        let party = Party(match &concurrency_scope {
            Some(concurrency_scope) => identify(&concurrency_scope.scope),
            None => identify((&description.service, &description.handler)),
        });
        let holder = match clients {
            _ if concurrency_scope.is_some() => Some(party),
            Clients::OfKey(key) => Some(key),
            Clients::None | Clients::Any => None,
        };
        // A retry meets the rules in its next lane.
        let concurrency_scope = concurrency_scope.filter(|_| !description.retries);
        let subjects = description.subjects.iter().cloned();
        Self {
            queue: concurrency_scope.as_ref().map(|it| it.queue(&description.service)),
            levels: subjects.chain(concurrency_scope.iter().flat_map(levels_of)).collect(),
            description,
            stored,
            clients,
            handler,
            party,
            holder,
            head: BTreeMap::new(),
            has_pass: false,
            lane_state: LaneState::Aside,
            served: 0,
            members: 0,
            backing_off: 0,
            deferring: 0,
            rows: Rows::default(),
        }
    }

    /// Whether its invocations have to pass a gate of their handler.
    pub(crate) fn meets(&self, gate: Gate) -> bool {
        match gate {
            Gate::Service => true,
            Gate::Retries => self.description.retries,
            Gate::Sends => self.clients == Clients::None,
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

    /// Those without a scope, a key or a rule are few, and are kept.
    pub(crate) fn can_be_forgotten(&self) -> bool {
        let rows = self.rows.length + self.rows.in_memory;
        self.members == 0 && rows == 0 && (self.description.has_queue() || self.holder.is_some())
    }

    fn read_at(&self) -> Option<Instant> {
        let rows = &self.rows;
        let has_room = self.head.len() <= rows.head_min && self.backing_off <= rows.backing_off_max;
        rows.unread.as_ref().filter(|_| has_room).map(|unread| unread.due)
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
