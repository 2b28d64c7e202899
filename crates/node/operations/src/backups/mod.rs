//! Backups that the cluster creates by itself. [`runner`] creates them, as `backup_schedule` in the status says.
//! [`verify`] checks backups for operators. [`salvage`] is the last resort for damage without a backup.

mod key;
pub mod runner;
pub(crate) mod salvage;
pub(crate) mod verify;

pub use key::read_key;
