//! Decides which calls a partition's leader admits, which invocation it starts next, and why an invocation waits.
//!
//! The scheduler has no I/O and no clock. The leader tells it what has happened and what time it is, and carries out
//! its decisions. `docs/reference/scheduling.md` has the rules, and `docs/internals/scheduling.md` the design.
//!
//! | question | start at | module |
//! | --- | --- | --- |
//! | Is a call refused? | [`Scheduler::admit`] | `refusals`, `callers` |
//! | What starts next? | [`Scheduler::next`] | `next`, `desertions`, `routes` |
//! | Why does an invocation wait? | [`Scheduler::why`] | `why` |
//! | What waits on disk? | [`Scheduler::next_read`] | `backlog` |
//!
//! Each invocation in memory has an `entry`, and waits in a `lane`. Lanes take turns in a `fair_queue`. To start an
//! attempt, a lane has to pass three checks:
//!
//! - the `congestion_window` of the partition;
//! - the gates of its handler (`handlers`);
//! - the `rules` of operators. The [`keeper`] counts those that span partitions.
//!
//! The congestion window and the gate for a slow service adapt their limits with `pressure`. Leaders that wait for the
//! keeper or for the slots of a node form a `leader_queue`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests need a first instant"))]

mod backlog;
mod callers;
mod congestion_window;
mod desertions;
mod entry;
mod fair_queue;
mod handlers;
mod invariants;
pub mod keeper;
mod lane;
mod leader_queue;
mod limits;
mod next;
mod pressure;
mod quickest_commits;
mod refusals;
mod report;
mod routes;
mod rule_bucket;
mod rule_changes;
mod rules;
mod runner_gates;
mod runner_waits;
mod scheduler;
mod shared;
mod why;

pub use self::backlog::{Deferral, Read};
pub use self::callers::Admitted;
pub use self::entry::NewEntry;
pub use self::handlers::HandlerId;
pub use self::lane::{RUNNERS, Unread};
pub use self::leader_queue::{Claim, LeaderQueue};
pub use self::limits::Limits;
pub use self::quickest_commits::CommitPath;
pub use self::refusals::Call;
pub use self::rule_bucket::RateOrigin;
pub use self::runner_waits::WaitingForRunner;
pub use self::scheduler::Scheduler;
pub use self::shared::NodeLoad;
pub use self::why::{Backlog, Waiting};
pub use abide_types::{Blocked, Refusal};
