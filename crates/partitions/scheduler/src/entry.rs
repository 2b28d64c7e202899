//! What the scheduler knows about one invocation in memory.

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_types::{ConcurrencyScope, InvocationId};

use crate::congestion_window::Period;
use crate::fair_queue::Party;
use crate::handlers::HandlerId;
use crate::lane::Age;

/// An invocation that needs attempts, as the leader passes it to [`Scheduler::add`](crate::Scheduler::add).
#[derive(Debug, Clone)]
pub struct NewEntry {
    /// The id of the invocation.
    pub id: InvocationId,
    /// Orders the invocation in its lane. Invocations that were accepted earlier have lower values.
    pub age: u64,
    /// The handler, as returned by [`Scheduler::handler`](crate::Scheduler::handler).
    pub handler: HandlerId,
    /// The scope and limit key of the invocation, if it has a scope.
    pub concurrency_scope: Option<ConcurrencyScope>,
    /// Without a scope: the scope whose turns the invocation takes, or empty.
    pub tenant: String,
    /// The subjects with a rule, other than its scope, to which the invocation is known to belong. An example is
    /// `service:S`.
    pub subjects: Vec<String>,
    /// Whether the handler has to react to a cancellation. A cancelled invocation ignores pauses and starts before
    /// others.
    pub is_cancelled: bool,
    /// Whether a client waits for the result.
    pub is_awaited: bool,
    /// Whether the invocation may have had an attempt. If so, it counts as older than the backlog of its lane, and need
    /// not wait behind it.
    pub has_run: bool,
}

/// An invocation in memory. [`NewEntry`] explains the fields that both have.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) age: Age,
    pub(crate) handler: HandlerId,
    pub(crate) concurrency_scope: Option<Box<ConcurrencyScope>>,
    pub(crate) tenant: String,
    pub(crate) subjects: Vec<String>,
    pub(crate) is_cancelled: bool,
    pub(crate) is_awaited: bool,
    /// The object or workflow key, if this is a call to a shared handler. Such calls have one lane for each key.
    pub(crate) shared_key: Option<Party>,
    pub(crate) has_run: bool,
    /// Whether the next or running attempt follows a failure and has made no progress yet.
    pub(crate) is_retry: bool,
    /// The number of the invocation's commands that are proposed but not applied. The next attempt waits for them,
    /// because otherwise it would not find their effects in the journal and would repeat them.
    pub(crate) holds: u32,
    /// The lane of the invocation and its state there. `None` while it needs no attempt, because the last one has
    /// ended. Only `Scheduler::move_to_lane` changes this field.
    pub(crate) in_lane: Option<(LaneId, EntryState)>,
    /// The lane in which the invocation has a row on disk, although it is also in memory.
    pub(crate) stored: Option<LaneId>,
}

/// The state of an invocation in its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryState {
    /// The invocation can start. It is in the head of the lane, sorted by this age.
    Ready(Age),
    /// The invocation waits until its commands are applied. It then enters the head with this age.
    Held(Age),
    /// An attempt is running. It started in this period of the congestion window.
    Running(Period),
    /// The invocation waits for its next attempt, which is due at this time.
    BackingOff(Instant),
    /// The invocation is moving to the backlog on disk. For a retry, the time is when the next attempt is due.
    Deferring(Option<Instant>),
}

impl Entry {
    pub(crate) fn new(new: NewEntry, number: u64) -> Self {
        Self {
            age: (new.age, number),
            handler: new.handler,
            concurrency_scope: new.concurrency_scope.map(Box::new),
            tenant: new.tenant,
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

    /// The state in which the invocation waits for its turn: `Ready`, or `Held` while it has commands that are not
    /// applied.
    pub(crate) fn ready(&self, age: Age) -> EntryState {
        match self.holds {
            0 => EntryState::Ready(age),
            _ => EntryState::Held(age),
        }
    }
}
