//! Lanes, the queues in which invocations wait for an attempt.
//!
//! A lane has the invocations of one handler that wait for the same things. Its *head* is in memory and has the
//! invocations that can start next. The rest are *rows* of the backlog on disk, which the lane reads with a cursor.
//!
//! A lane has the same description (`state::Lane`) on disk and in memory, and its id is derived from that description.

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

/// The prefix of the subjects that stand for runners. No rule has such a subject.
pub const RUNNERS: &str = "runners:";
/// The prefix of the subjects that are routes. No rule has such a subject.
pub(crate) const ROUTE: &str = "route:";

/// The sort key in the head of a lane; the lowest starts first. The second number distinguishes invocations that were
/// accepted in the same record.
pub(crate) type Age = (u64, u64);

/// Where a lane waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LaneState {
    /// The lane is not queued anywhere, because its head is empty or an operator has paused its queue.
    Aside,
    /// The lane is in the scheduler's fair queue, and takes turns with the others there.
    InTurn(QueuedLane),
    /// The lane waits at a closed gate of its handler.
    AtGate(QueuedLane, Gate),
    /// The lane has been waiting at this level of the rules since this time.
    AtLevel(QueuedLane, String, Instant),
    /// The lane waits for a slot of the runners with this subject.
    AtRunners(QueuedLane, String),
}

/// Whether clients wait for the invocations of a lane. A lane with clients never moves invocations to the disk, because
/// each waiting client needs more memory than that would save.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    None,
    Any,
    /// Clients wait for calls to a shared handler of this key. Without a lane for each key, a flood on one key would
    /// delay the calls of the others.
    OfKey(Party),
}

/// The cursor of a lane in the backlog: where its unread rows begin, and when they are due.
///
/// Invariant: the invocations of all rows before `from` are in memory.
#[derive(Debug, Clone)]
pub struct Unread {
    /// The key from which to read.
    pub from: Bytes,
    /// No unread row is due before this time.
    pub due: Instant,
}

/// The part of a lane that is in the backlog on disk. An invocation that is read into memory keeps its row until one of
/// its attempts has an effect.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    /// The number of rows.
    pub(crate) length: u64,
    /// The latest time of day at which a row was added.
    pub(crate) deferred_at: u64,
    /// The number of rows whose invocations are also in memory.
    pub(crate) in_memory: u64,
    pub(crate) unread: Option<Unread>,
    /// More rows are read when the head has at most this many invocations.
    pub(crate) head_min: usize,
    /// No rows are read while more than this many invocations of the lane back off in memory. That can happen after a
    /// wrong clock, when rows are read before they are due.
    pub(crate) backing_off_max: usize,
}

/// Invocations that wait for the same things, the oldest first.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) description: state::Lane,
    /// The id of `description`, under which rows are stored. Lanes that differ only in `clients` have the same one.
    pub(crate) stored: LaneId,
    pub(crate) clients: Clients,
    pub(crate) handler: HandlerId,
    pub(crate) party: Party,
    /// The scope, or else the key of a shared handler, toward which running attempts count for the reserve of slots. A
    /// scope or key lives in one partition, so this leader sees all its attempts.
    pub(crate) holder: Option<Party>,
    /// The queue that an operator can pause to stop this lane. `None` without a scope, and for retries.
    pub(crate) queue: Option<QueueId>,
    /// The names of the levels that count the lane's attempts: first the subjects of its description, then
    /// [`levels_of`] its scope.
    pub(crate) levels: Vec<String>,
    /// The subject of the runners whose slots the lane's attempts need. It has no level.
    pub(crate) runners: Option<String>,
    /// The invocations in memory that can start, the oldest first.
    pub(crate) head: BTreeMap<Age, InvocationId>,
    /// Whether the next start has already passed [`Gate::Sends`]. That gate is checked before the rules, so that a
    /// start which the keeper has granted never waits at the gate.
    pub(crate) has_pass: bool,
    pub(crate) lane_state: LaneState,
    /// The number of the rank counter at the lane's last turn. A debug assertion uses it to check fairness.
    pub(crate) served: u64,
    /// The number of the lane's invocations in memory, including the running ones.
    pub(crate) members: usize,
    pub(crate) backing_off: usize,
    /// The number of invocations that are moving to the backlog.
    pub(crate) deferring: usize,
    pub(crate) rows: Rows,
}

/// The levels of a scope with its limit key, the deepest first: `scope/level1/level2`, `scope/level1`, `scope`.
pub(crate) fn levels_of(concurrency_scope: &ConcurrencyScope) -> impl Iterator<Item = String> {
    let scope = &concurrency_scope.scope;
    let (first, second) = concurrency_scope.levels();
    let deepest = first.zip(second).map(|(first, second)| format!("{scope}/{first}/{second}"));
    let middle = first.map(|first| format!("{scope}/{first}"));
    [deepest, middle, Some(scope.clone())].into_iter().flatten()
}

/// The id of a lane in memory. Without clients, it equals the `stored` id. Lanes with clients get a variant of it.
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
            None if !description.tenant.is_empty() => identify(&description.tenant),
            None => identify((&description.service, &description.handler)),
        });
        let holder = match clients {
            _ if concurrency_scope.is_some() => Some(party),
            Clients::OfKey(key) => Some(key),
            Clients::None | Clients::Any => None,
        };
        // A retry meets the rules in its next lane.
        let concurrency_scope = concurrency_scope.filter(|_| !description.retries);
        let subjects = description.subjects.iter().filter(|subject| !subject.starts_with(ROUTE));
        let (mut runners, subjects): (Vec<_>, Vec<_>) =
            subjects.cloned().partition(|subject| subject.starts_with(RUNNERS));
        Self {
            runners: runners.pop(),
            queue: concurrency_scope.as_ref().map(|scoped| scoped.queue(&description.service)),
            levels: subjects.into_iter().chain(concurrency_scope.iter().flat_map(levels_of)).collect(),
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

    /// Whether the lane's invocations have to pass this gate of their handler.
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

    /// The number of invocations in the head, on disk, or on their way to the disk.
    pub(crate) fn waiting(&self) -> u64 {
        (self.head.len() + self.deferring) as u64 + self.on_disk()
    }

    /// Whether the lane is empty and can be deleted. An empty lane without a scope, a key or a rule is kept, because
    /// each handler has only a few of these.
    pub(crate) fn can_be_forgotten(&self) -> bool {
        let rows = self.rows.length + self.rows.in_memory;
        self.members == 0 && rows == 0 && (self.description.has_queue() || self.holder.is_some())
    }

    /// When the next unread row is due. `None` if there is none, or if the lane has no room in memory.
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
    /// The lanes that have unread rows and room for them in memory, ordered by the time when the rows are due.
    to_read: BTreeSet<(Instant, LaneId)>,
    /// The number of invocations that are only on disk. Index 0 counts those that wait for their turn, and index 1 the
    /// retries.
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

    /// Changes a lane, if it exists, and keeps `to_read` and `on_disk` up to date.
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

    /// The lane whose rows have to be read next, and the time when they are due.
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
