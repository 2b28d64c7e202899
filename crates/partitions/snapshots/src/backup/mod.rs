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

mod backups;
mod check;
mod history;
mod layout;
mod markers;
mod sweep;

pub use backups::{Backups, ListedBackup};
pub use check::Check;
pub use history::{History, Retention};
pub use markers::{MADE_WITHIN, Marker};
