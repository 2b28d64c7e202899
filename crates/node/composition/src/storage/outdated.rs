//! Moves the stores of a node aside that has started from an older copy of its directory.
//!
//! A process cannot move stores that it has opened. It leaves a file ([`mark`]), and the next start moves them
//! ([`move_aside`]). Each step can be repeated after a crash.
//!
//! Only the log and the metadata move, because they have forgotten votes and acknowledgements. The partition stores can be
//! the last copies of their data, so they stay, and need a proof before a replica uses them.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

/// The stores must be moved. Contains the random number of the directory, in hexadecimal.
const OUTDATED: &str = "outdated";
/// The same file after that, until the cluster knows the new stores.
const REPLACES: &str = "replaces";
const STORES: [&str; 2] = ["log", "metadata"];

/// Orders the next start to move the stores aside.
pub(crate) fn mark(node: &Path, directory: u64) -> io::Result<()> {
    let unfinished = node.join("outdated.new");
    abide_durable::write(&node.join(OUTDATED), &unfinished, |file| write!(file, "{directory:016x}"))
}

/// Moves the stores if that was ordered. Returns the number of the directory that the new ones replace.
pub(crate) fn move_aside(node: &Path) -> io::Result<Option<u64>> {
    if let Some(directory) = read(&node.join(OUTDATED))? {
        let aside = node.join(format!("outdated-{directory:016x}"));
        abide_durable::create_directory(&aside)?;
        for store in STORES.iter().filter(|store| node.join(store).exists()) {
            // Another copy of the same directory may have been restored before. It can be the newer one, so it stays.
            let mut target = aside.join(store);
            let mut number = 1;
            while target.exists() {
                number += 1;
                target = aside.join(format!("{store}-{number}"));
            }
            fs::rename(node.join(store), target)?;
        }
        // An earlier start may have moved the stores, and crashed before these syncs.
        abide_durable::sync_directory(&aside)?;
        abide_durable::sync_directory(node)?;
        abide_durable::rename(&node.join(OUTDATED), &node.join(REPLACES))?;
        tracing::warn!(aside = %aside.display(), "moved the outdated log and metadata aside; joining with empty ones");
    }
    read(&node.join(REPLACES))
}

/// Whether the stores were moved, and [`finish`] has not been called since.
pub(crate) fn is_replacing(node: &Path) -> io::Result<bool> {
    node.join(REPLACES).try_exists()
}

/// The cluster has registered the new stores.
pub(crate) fn finish(node: &Path) -> io::Result<()> {
    match fs::remove_file(node.join(REPLACES)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn read(file: &Path) -> io::Result<Option<u64>> {
    match fs::read_to_string(file) {
        Ok(text) => u64::from_str_radix(text.trim(), 16).map(Some).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_stores_are_moved_once_and_kept() {
        let node = tempfile::tempdir().unwrap();
        let node = node.path();
        fs::create_dir(node.join("log")).unwrap();
        assert_eq!(move_aside(node).unwrap(), None);
        mark(node, 0xab).unwrap();
        assert_eq!(move_aside(node).unwrap(), Some(0xab));
        assert!(node.join("outdated-00000000000000ab/log").exists());
        fs::create_dir(node.join("log")).unwrap();
        assert_eq!(move_aside(node).unwrap(), Some(0xab));
        assert!(node.join("log").exists());
        finish(node).unwrap();
        assert_eq!(move_aside(node).unwrap(), None);
    }

    #[test]
    fn a_second_copy_of_the_same_directory_does_not_displace_the_first() {
        let node = tempfile::tempdir().unwrap();
        let node = node.path();
        for content in ["newer", "older"] {
            fs::create_dir(node.join("log")).unwrap();
            fs::write(node.join("log/file"), content).unwrap();
            mark(node, 0xab).unwrap();
            move_aside(node).unwrap();
        }
        let aside = node.join("outdated-00000000000000ab");
        let read = |store: &str| fs::read_to_string(aside.join(store).join("file")).unwrap();
        assert_eq!([read("log"), read("log-2")], ["newer", "older"]);
    }

    #[test]
    fn the_next_start_completes_a_move_that_has_failed() {
        let node = tempfile::tempdir().unwrap();
        let node = node.path();
        let stores = ["log", "metadata"];
        fs::create_dir(node.join("partitions")).unwrap();
        for name in stores {
            fs::create_dir(node.join(name)).unwrap();
        }
        mark(node, 0xab).unwrap();
        let aside = node.join("outdated-00000000000000ab");
        fs::write(&aside, "a file in place of the folder").unwrap();
        move_aside(node).unwrap_err();

        fs::remove_file(&aside).unwrap();
        assert_eq!(move_aside(node).unwrap(), Some(0xab));
        for name in stores {
            assert!(aside.join(name).exists(), "{name}");
            assert!(!node.join(name).exists(), "{name}");
        }
        assert!(node.join("partitions").exists());
    }

    #[test]
    fn the_order_outlasts_a_failed_rename() {
        let node = tempfile::tempdir().unwrap();
        let node = node.path();
        fs::create_dir(node.join("log")).unwrap();
        mark(node, 0xab).unwrap();
        let aside = node.join("outdated-00000000000000ab");
        fs::create_dir(&aside).unwrap();
        // A broken link looks like a free name, but a folder cannot replace it.
        std::os::unix::fs::symlink("missing", aside.join("log")).unwrap();
        move_aside(node).unwrap_err();
        assert!(node.join(OUTDATED).exists());
    }

    #[test]
    fn a_damaged_or_unreadable_order_stops_the_start() {
        let node = tempfile::tempdir().unwrap();
        let order = node.path().join(OUTDATED);
        fs::write(&order, "").unwrap();
        move_aside(node.path()).unwrap_err();
        fs::remove_file(&order).unwrap();
        fs::create_dir(&order).unwrap();
        move_aside(node.path()).unwrap_err();
    }
}
