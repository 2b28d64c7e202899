//! Fires the stored timers: those of sleeps, delayed invocations, expired workflows and schedules. Start at [`timers`].

mod schedules;
pub(super) mod timers;
