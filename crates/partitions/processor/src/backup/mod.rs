//! Backups of whole clusters, which any node can create and restore.

mod create;
mod restore;

pub use create::{BackupError, Order, Progress, back_up, notify, recoveries};
pub use restore::{plan_restore, summary};
