//! Fires the stored timers: those of sleeps, delayed invocations, expired workflows and schedules. Start at [`timers`].

pub(crate) mod jumps;
mod overdue;
pub(crate) mod rewind;
mod schedules;
pub(super) mod timers;
