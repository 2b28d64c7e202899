//! Backups of whole clusters.
//!
//! ```text
//! <root>/backups/<id>/manifest.json
//! <root>/backup-data/<cluster>/<partition>/...
//! <root>/backup-marks/...
//! ```
//!
//! The manifest is written last; without it the backup does not exist. `backup-data` has the snapshots of partitions
//! and the files that backups share. An object that cannot be read affects only the backups that need it. Start at
//! [`Backups`].
//!
//! Copies of a cluster can write to one destination. [`OwnBackups`] tells their backups apart.

mod backups;
mod census;
mod check;
mod history;
mod known;
mod layout;
mod listed;
mod markers;
mod own;
mod rivals;
mod sweep;

pub use backups::Backups;
pub use census::{Census, Fork};
pub use check::Check;
pub use history::{History, Retention};
pub use known::{Author, ForkCause, KnownBackups};
pub use listed::ListedBackup;
pub use markers::{MADE_WITHIN, Marker};
pub use own::OwnBackups;
pub use rivals::Rivals;
