//! Computes when schedules run. Start at [`Calendar::next`].
//!
//! The leader of a schedule's partition evaluates its calendar and writes the results to the log. Replicas therefore do
//! not depend on this crate or on its time zone data. That data is compiled into the program, because the time zone
//! files can differ between the machines of a cluster.
//!
//! **Invariant:** no I/O, clock or randomness.

mod calendar;
mod local_time;

pub use calendar::{Calendar, CalendarError, HORIZON_YEARS, has_time_soon, text_of};
