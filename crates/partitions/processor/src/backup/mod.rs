//! Backups of whole clusters, which any node can create and restore.

mod contacts;
mod create;
mod restore;
mod secret_headers;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;

pub use contacts::contacts;
pub use create::{BackupError, Order, Progress, back_up, notify, recoveries};
pub use restore::{plan_restore, summary};
pub use secret_headers::count_secret_headers;

pub use crate::snapshots::addresses;
