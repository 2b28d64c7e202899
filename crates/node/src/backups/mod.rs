//! Backups that the cluster creates by itself. [`schedule`] is their document, and [`runner`] creates them.
//! [`verify`] checks backups for operators.

mod key;
pub(crate) mod runner;
pub(crate) mod schedule;
pub(crate) mod verify;

pub(crate) use key::read_key;
