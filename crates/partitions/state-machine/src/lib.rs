//! The deterministic state machine of a partition: invocations, journals, state and timers.
//!
//! [`StateMachine::apply`] takes the commands of one committed record, changes rows in a [`Store`],
//! and returns [`Action`]s for the leader. Start there.
//!
//! - `record`: the bytes of a record
//! - `lifecycle`: how an invocation is created, queued, started and completed
//! - `identity`: the random seed and the tag of a run
//! - `retries`: failed attempts, for the next leader
//! - `backlog`: invoked invocations that wait on disk
//! - `journal_rows`: how entries are stored
//! - `journal`: notifications, and resuming suspended handlers
//! - `waits`, `notification_index`: whether a suspended handler has what it awaits
//! - `journal_commands`: the effects of each command of a handler
//! - `outbox`: messages between invocations
//! - `names`: the index by idempotency keys
//! - `promises`: the promises of workflows
//! - `operations`, `cancellation`, `restart`, `mutations`: the commands of operators
//! - `awakeables`: how answers reach the restarts of an invocation
//! - `object_state`: the state of objects and its limits
//! - `state_rows`: how the entries of a state are stored
//! - `values`, `sharing`, `outcomes`: large values and results, which are stored once
//! - `history`, `indexed`: the ids of unfinished invocations, and the counts of completed ones
//! - `expiry`, `retention`: which completed invocations expire next, and their deletion
//! - `upkeep`, `heads`: what each record deletes beside its commands
//! - `schedules`: when the leader starts invocations by itself
//! - `instances`: which instances of services clients discover by name
//! - [`streams`]: sequences of messages that clients follow
//! - `events`: failures, pauses and suspensions, stored beside the journal
//! - `trouble`, `cause`: which invocations are stuck or have failed, and why
//! - `trace`: the trace context of invocations
//! - `term`: versions of the behaviour, and the term of the leader
//! - `invariants`: what holds for the rows after every command
//! - `salvage`: makes the rows consistent again after damage has destroyed some
//! - [`keys`]: the layout of the rows
//!
//! **Invariant:** no I/O, clock or randomness. Replicas that apply the same log have the same rows.
//!
//! **Invariant:** independent of HTTP, leaders and nodes. Followers run it and discard the actions.

mod action;
mod apply;
mod awakeables;
mod backlog;
mod cancellation;
mod cause;
mod convert;
mod events;
mod expiry;
mod heads;
mod history;
mod identity;
mod indexed;
mod instances;
mod invariants;
mod journal;
mod journal_commands;
mod journal_reads;
mod journal_rows;
pub mod keys;
mod lane;
mod lifecycle;
mod mutations;
mod names;
mod notification_index;
mod object_state;
mod operations;
mod outbox;
mod outcome_rows;
mod outcomes;
mod pieces;
mod position;
mod promises;
mod record;
mod repeats;
mod restart;
mod retention;
mod retries;
mod salvage;
mod schedules;
mod sharing;
mod state_rows;
mod store;
pub mod streams;
mod term;
mod trace;
mod trouble;
mod upkeep;
mod values;
mod waits;

#[allow(missing_docs, reason = "generated; documented in the .proto file")]
pub mod proto {
    //! Commands and stored values.
    include!(concat!(env!("OUT_DIR"), "/abide.state.rs"));
}

pub use action::{
    Action, Finished, Invoked, OperateOutcome, Queue, Reply, RestartOutcome, ScheduleOutcome, Trouble, TroubleKind,
};
pub use apply::{Applied, ApplyError, Expired, JOURNAL_ROWS_MAX, StateMachine, Upkeep};
pub use awakeables::awakeable_owner;
pub use backlog::read_lanes;
pub use cause::{CAUSE_CHARS_MAX, cause_of};
pub use convert::{outcome_from_stored, outcome_to_stored};
pub use events::EVENTS_MAX;
pub use expiry::read_page;
pub use history::{CAUSES_MAX, decode_tally};
pub use indexed::is_indexed;
pub use invariants::{CheckError, check_invariants};
pub use journal::is_notification;
pub use journal_commands::attach_target_id;
pub use journal_reads::{StoredEntry, read_journal, unpack_entries};
pub use journal_rows::PACKED_ENTRIES_MAX;
pub use lane::LaneId;
pub use lifecycle::{STATUSES, counted_until, expires_at, is_forgotten, listed_status};
pub use mutations::{StateVersion, entry_version, state_version};
pub use names::{NAMES_COMPLETE, NAMES_INCOMPLETE, is_name};
pub use object_state::{has_expired_state, last_state_use};
pub use outbox::{value_of_message, whole_message};
pub use outcomes::{HasOutcome, MESSAGE_BYTES_KEPT, StoredOutcome};
pub use pieces::{LEAF_BYTES_MAX, ValueReader};
pub use position::OutboxPosition;
pub use record::{RecordError, batch_bytes, encode_record};
pub use retention::journal_expires_at;
pub use salvage::{Loss, LossKind, Salvage, salvage};
pub use schedules::schedule_id;
pub use sharing::Sharer;
pub use state_rows::{StateValue, VisitState, read_state, visit_state};
pub use store::{Contradiction, Lookup, Store, StoreError};
pub use term::VERSION;
pub use trace::context_of;
