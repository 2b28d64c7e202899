//! Computes when schedules run: [`Calendar::next`]. Start there.
//!
//! The leader of a schedule evaluates its calendar and writes the results to the log, so that
//! replicas do not depend on this crate or on its time zone data. The data is part of the program,
//! because the files of the machines of a cluster can differ.
//!
//! **Invariant:** no I/O, clock or randomness.

mod calendar;
mod local_time;

pub use calendar::{Calendar, CalendarError, text_of};
