//! The deterministic state machine of a partition: invocations, journals, state and timers.
//!
//! [`StateMachine::apply`] takes the commands of one committed record, changes rows in a [`Store`],
//! and returns [`Action`]s for the leader. Start there.
//!
//! | module | subject |
//! | --- | --- |
//! | `record`, `apply`, `action` | the bytes of a record, how it is applied, and what the leader does afterwards |
//! | `store`, [`keys`], `prefixes`, `convert` | the interface to the rows, their layout, and their types |
//! | `term` | the version of the behaviour, and the term of the current leader |
//! | [`lineage`] | which leaders have written the log, to tell two histories apart |
//! | `invocations` | an invocation from its creation to its completion |
//! | `journal` | the commands of a handler, and their notifications |
//! | `state` | the state of objects and workflows |
//! | `messages` | calls and results between invocations |
//! | `values` | large values and results, which are stored once |
//! | `deletion` | the counts of completed invocations, and their deletion after the retention |
//! | `schedules` | invocations that the leader starts by itself |
//! | `instances` | the instances of services that clients discover by name |
//! | [`streams`] | sequences of messages that clients follow |
//! | `invariants` | what holds for the rows after every command |
//! | `salvage` | how the rows become consistent again after damage has destroyed some |
//! | `legacy` | the logs and rows of earlier releases |
//!
//! **Invariant:** no I/O, clock or randomness. Replicas that apply the same log have the same rows.
//!
//! **Invariant:** independent of HTTP, leaders and nodes. Followers run it and discard the actions.

mod action;
mod apply;
mod convert;
mod deletion;
mod fields;
mod instances;
mod invariants;
mod invocations;
mod journal;
pub mod keys;
mod legacy;
pub mod lineage;
mod messages;
mod prefixes;
mod record;
mod salvage;
mod schedules;
mod state;
mod store;
pub mod streams;
mod term;
mod values;

#[allow(missing_docs, reason = "generated; documented in the .proto file")]
pub mod proto {
    //! Commands and stored values.
    include!(concat!(env!("OUT_DIR"), "/abide.state.rs"));
}

pub use abide_service_protocol::cause::{CAUSE_CHARS_MAX, cause_of};
pub use action::{
    Action, Finished, Invoked, OperateOutcome, Queue, Reply, RestartOutcome, ScheduleOutcome, Trouble, TroubleKind,
};
pub use apply::{Applied, ApplyError, Expired, JOURNAL_ROWS_MAX, StateMachine, Upkeep};
pub use convert::{outcome_from_stored, outcome_to_stored, tag_to_stored};
pub use deletion::dry_run::{Deletion, DuePage, DuePages, due_pages};
pub use deletion::expiry::read_page;
pub use deletion::retention::journal_expires_at;
pub use deletion::tallies::{CAUSES_MAX, decode_tally};
pub use fields::InvalidRow;
pub use invariants::{CheckError, check_invariants};
pub use invocations::awakeables::{awakeable_owner, run_tag};
pub use invocations::backlog::read_lanes;
pub use invocations::brief::{Brief, Ending, status_in};
pub use invocations::ended::Ended;
pub use invocations::events::EVENTS_MAX;
pub use invocations::failures::has_all_failures;
pub use invocations::lane::LaneId;
pub use invocations::lifecycle::{STATUSES, is_interruption};
pub use invocations::names::{NAMES_COMPLETE, NAMES_INCOMPLETE, is_name};
pub use invocations::resting::{Destination, Resting};
pub use invocations::retention::{counted_until, expires_at, is_forgotten, key_expires_at, listed_status};
pub use invocations::trace::context_of;
pub use journal::commands::attach_target_id;
pub use journal::notifications::is_notification;
pub use journal::reads::{BriefEntry, StoredEntry, read_journal, split_entries, unpack_entries};
pub use journal::rows::PACKED_ENTRIES_MAX;
pub use legacy::indexed::is_indexed;
pub use messages::outbox::{value_of_message, whole_message};
pub use messages::position::OutboxPosition;
pub use prefixes::{OWNER_PREFIX_NAME, owner_prefix};
pub use record::{RecordError, batch_bytes, encode_record};
pub use salvage::{Loss, LossKind, Salvage, salvage};
pub use schedules::schedule_id;
pub use state::access::run_id;
pub use state::mutations::{StateVersion, entry_version, state_version};
pub use state::objects::{has_expired_state, last_state_use};
pub use state::rows::{StateValue, VisitState, read_state, visit_state};
pub use store::{Contradiction, Lookup, Store, StoreError};
pub use term::{SecretKey, VERSION};
pub use values::outcomes::{HasOutcome, MESSAGE_BYTES_KEPT, StoredOutcome};
pub use values::pieces::{LEAF_BYTES_MAX, ValueReader};
pub use values::sharing::{Sharer, Unshared};
