//! Data directories, snapshots and backups with work in flight.
//!
//! [`record`] runs the programs of a release and archives what they wrote, with the script that finishes the work.
//! [`finish`] opens an archive with the current server and runs that script.

mod finish;
mod record;

pub use finish::{Course, Source, finish};
pub use record::record;

/// The data directories after SIGKILL. The work is only in the logs.
const KILLED: &str = "killed.tar.gz";
/// The snapshots, and the data directories after SIGTERM. The logs are trimmed.
const STOPPED: &str = "stopped.tar.gz";
const BACKUP: &str = "backup.tar.gz";
/// The script in each archive.
const SCRIPT: &str = "script.json";
