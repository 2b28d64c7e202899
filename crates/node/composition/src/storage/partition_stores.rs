//! Opens the partition stores. Damaged files are moved aside and the stores start empty.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_partition_store::{OpenError, PartitionStores, StoreOptions};
use abide_types::{Timestamp, error_chain};

const DAMAGED: &str = "damaged-";

/// Opens the stores in `path`.
///
/// If the files that all partitions share are damaged, the directory is moved aside. The state is rebuilt from other
/// replicas, snapshots or the log. Only an operator deletes such a directory: it may be the last copy, and the stores
/// that took its place may still be empty when they are damaged in turn.
pub(crate) fn open(path: &Path, options: StoreOptions) -> Result<Arc<PartitionStores>, OpenError> {
    match PartitionStores::open(path, options) {
        Err(damage) if damage.is_damage() => {
            let reason = error_chain(&damage);
            let aside = move_aside(path).map_err(|_| damage)?;
            tracing::error!(
                directory = %path.display(),
                aside = %aside.display(),
                reason,
                "partition store is damaged: moved its files aside, with those of all partitions, and rebuilding them"
            );
            PartitionStores::open(path, options)
        }
        opened => opened,
    }
}

fn move_aside(path: &Path) -> io::Result<PathBuf> {
    let mut now = Timestamp::from_system(abide_clock::time_of_day()).0;
    let aside = |at| path.with_extension(format!("{DAMAGED}{at}"));
    while aside(now).exists() {
        now += 1;
    }
    std::fs::rename(path, aside(now))?;
    Ok(aside(now))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn damaged_files_are_moved_aside_and_never_displace_an_earlier_copy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("partitions");
        for copies in 1..=2 {
            drop(open(&path, StoreOptions::default()).unwrap());
            std::fs::write(path.join("CURRENT"), "nonsense").unwrap();
            drop(open(&path, StoreOptions::default()).unwrap());
            let names = names(dir.path());
            assert_eq!(names.len(), 1 + copies, "{names:?}");
            assert_eq!(names[0], "partitions");
            assert!(names[copies].starts_with("partitions.damaged-"), "{names:?}");
        }
    }

    #[test]
    fn stores_that_are_in_use_are_not_moved_aside() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("partitions");
        let _in_use = open(&path, StoreOptions::default()).unwrap();
        assert!(open(&path, StoreOptions::default()).is_err());
        assert_eq!(names(dir.path()), ["partitions"]);
    }
}
