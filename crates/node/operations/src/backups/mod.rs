//! Backups that the cluster creates by itself. [`runner`] begins a `run` under a `lease` when the schedule says so.
//! [`list`] records all backups of the cluster in the metadata, and [`verify`] checks backups for operators.

mod destinations;
mod key;
mod lease;
pub(crate) mod list;
mod run;
pub mod runner;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
pub(crate) mod verify;

pub(crate) use destinations::check_destination;
pub(crate) use key::current_key;
pub use key::follow_key;
