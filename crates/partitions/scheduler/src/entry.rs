//! What the scheduler knows about one invocation in memory.

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_types::{ConcurrencyScope, InvocationId};

use crate::congestion_window::Period;
use crate::fair_queue::Party;
use crate::handlers::HandlerId;
use crate::lane::Age;

/// An invocation that needs attempts.
#[derive(Debug, Clone)]
pub struct NewEntry {
    /// Its id.
    pub id: InvocationId,
    /// Lower for invocations that were accepted earlier.
    pub age: u64,
    /// From [`Scheduler::handler`](crate::Scheduler::handler).
    pub handler: HandlerId,
    /// Its scope and limit key.
    pub concurrency_scope: Option<ConcurrencyScope>,
    /// The subjects of rules that it is known to belong to.
    pub subjects: Vec<String>,
    /// Whether it has to react to a cancellation. Then pauses do not apply, and it starts before others.
    pub is_cancelled: bool,
    /// Whether a client waits for its result.
    pub is_awaited: bool,
    /// Whether it may have had an attempt. It is then older than those that wait on disk.
    pub has_run: bool,
}

/// An invocation in memory.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) age: Age,
    pub(crate) handler: HandlerId,
    pub(crate) concurrency_scope: Option<Box<ConcurrencyScope>>,
    pub(crate) subjects: Vec<String>,
    pub(crate) is_cancelled: bool,
    pub(crate) is_awaited: bool,
    /// The key of a call to a shared handler.
    pub(crate) shared_key: Option<Party>,
    pub(crate) has_run: bool,
    /// Whether its next or running attempt follows a failure, and has made no progress yet.
    pub(crate) is_retry: bool,
    /// Its commands that are not applied. The next attempt waits for them: otherwise it would not find their effects in
    /// the journal, and repeat them.
    pub(crate) holds: u32,
    /// Only `Scheduler::move_to_lane` changes it. `None` while it needs no attempt, because its last one has ended.
    pub(crate) in_lane: Option<(LaneId, EntryState)>,
    /// The lane in which it is stored as well.
    pub(crate) stored: Option<LaneId>,
}

/// What an invocation does in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryState {
    /// It is at this place in the head.
    Ready(Age),
    /// It goes to this place when its commands are applied.
    Held(Age),
    /// An attempt runs, which has started in this period.
    Running(Period),
    /// Its next attempt is due at this time.
    BackingOff(Instant),
    /// It moves to the disk. In a lane of retries, its next attempt is due at this time.
    Deferring(Option<Instant>),
}

impl Entry {
    pub(crate) fn new(new: NewEntry, number: u64) -> Self {
        Self {
            age: (new.age, number),
            handler: new.handler,
            concurrency_scope: new.concurrency_scope.map(Box::new),
            subjects: new.subjects,
            is_cancelled: new.is_cancelled,
            is_awaited: new.is_awaited,
            shared_key: None,
            has_run: new.has_run,
            is_retry: false,
            holds: 0,
            in_lane: None,
            stored: None,
        }
    }

    /// The stage in which it waits for its turn at this place.
    pub(crate) fn ready(&self, age: Age) -> EntryState {
        match self.holds {
            0 => EntryState::Ready(age),
            _ => EntryState::Held(age),
        }
    }
}
