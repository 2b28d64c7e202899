//! Fires the stored timers: those of sleeps, delayed invocations, expired workflows and schedules. Start at [`timers`].

mod expiries;
pub(crate) mod jumps;
pub(crate) mod lost_headers;
mod overdue;
mod queue;
pub(crate) mod rewind;
mod schedules;
pub(super) mod timers;
