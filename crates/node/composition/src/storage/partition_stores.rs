//! Opens the partition stores. Damaged files are moved aside and the stores start empty.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_partition_store::{OpenError, PartitionStores, StoreOptions};
use abide_types::{Timestamp, error_chain};

const DAMAGED: &str = "damaged-";

/// Opens the stores in `path`.
///
/// Damaged files are moved aside, not deleted. The state is rebuilt from the log, or from another replica if the log
/// has been trimmed; without another replica, an operator may need the files. Only the latest copy is kept, because a
/// failing disk would otherwise fill up with copies.
pub(crate) fn open(path: &Path, options: StoreOptions) -> Result<Arc<PartitionStores>, OpenError> {
    match PartitionStores::open(path, options) {
        Err(damage) if damage.is_damage() => {
            let reason = error_chain(&damage);
            let aside = move_aside(path).map_err(|_| damage)?;
            tracing::error!(
                directory = %path.display(),
                aside = %aside.display(),
                reason,
                "partition store is damaged: moved its files aside and rebuilding it"
            );
            PartitionStores::open(path, options)
        }
        opened => opened,
    }
}

fn move_aside(path: &Path) -> io::Result<PathBuf> {
    for old in earlier_copies(path)? {
        std::fs::remove_dir_all(old)?;
    }
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let aside = path.with_extension(format!("{DAMAGED}{}", now.0));
    std::fs::rename(path, &aside)?;
    Ok(aside)
}

fn earlier_copies(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(stem), Some(parent)) = (path.file_name(), path.parent()) else {
        return Ok(Vec::new());
    };
    let start = format!("{}.{DAMAGED}", stem.to_string_lossy());
    let mut found = Vec::new();
    for entry in std::fs::read_dir(parent)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(&start) {
            found.push(entry.path());
        }
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn damaged_files_are_moved_aside_and_only_the_latest_copy_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("partitions");
        for _ in 0..2 {
            drop(open(&path, StoreOptions::default()).unwrap());
            std::fs::write(path.join("CURRENT"), "nonsense").unwrap();
            drop(open(&path, StoreOptions::default()).unwrap());
            let names = names(dir.path());
            assert_eq!(names.len(), 2, "{names:?}");
            assert_eq!(names[0], "partitions");
            assert!(names[1].starts_with("partitions.damaged-"), "{names:?}");
        }
    }
}
