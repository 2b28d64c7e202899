//! Backups that the cluster creates by itself. [`schedule`] is their document, and [`runner`] creates them.

mod key;
pub(crate) mod runner;
pub(crate) mod schedule;

pub(crate) use key::read_key;
