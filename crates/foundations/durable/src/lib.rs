//! Changes of files and directories that survive a power failure. All functions block.
//!
//! The sync of a file stores its content, but not its name. That needs a sync of its directory, whose own name needs a
//! sync of the parent. A new `log/wal` could otherwise disappear with all records in it. Start at [`create_directory`].

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{self, Path};

/// Creates a directory and its parents, unless they exist.
///
/// An empty directory may come from a writer that has crashed before its sync, or has not reached it yet, so its name
/// is synced again. A directory with entries needs nothing, because writers add entries only after this call.
///
/// # Errors
/// A directory cannot be created or synced.
pub fn create_directory(directory: &Path) -> io::Result<()> {
    let has_entries = fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some());
    if has_entries {
        return Ok(());
    }
    let directory = path::absolute(directory)?;
    let Some(parent) = directory.parent() else {
        return Ok(());
    };
    // If the parent is a file, the next step has the clearer error.
    if !parent.is_file() {
        create_directory(parent)?;
    }
    fs::create_dir_all(&directory)?;
    match sync_directory(parent) {
        Err(error) if is_refusal(&error) => Ok(()),
        synced => synced,
    }
}

/// Whether this process can never sync a directory. For example, the parent of an empty volume can belong to another
/// user, or to the read-only image of a container.
fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::InvalidInput | ErrorKind::Unsupported
    )
}

/// Writes or replaces the file at `path`. A crash never leaves half of it, because `fill` writes the content under the
/// name `unfinished`.
///
/// # Errors
/// The file cannot be written. `path` then has either its former content or all of the new one.
pub fn write(path: &Path, unfinished: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let mut file = File::create(unfinished)?;
    let finish = || {
        fill(&mut file)?;
        file.sync_all()?;
        rename(unfinished, path)
    };
    finish().inspect_err(|_| {
        // The file may already have its final name.
        let _ = fs::remove_file(unfinished);
    })
}

/// Renames a file or a directory.
///
/// # Errors
/// The rename or a sync has failed.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // The new name comes first, so that the disk always has one of the two.
    sync_name(to)?;
    if from.parent() != to.parent() {
        sync_name(from)?;
    }
    Ok(())
}

/// Stores the creation or deletion of `path`.
///
/// # Errors
/// The directory that contains `path` cannot be synced.
pub fn sync_name(path: &Path) -> io::Result<()> {
    path::absolute(path)?.parent().map_or(Ok(()), sync_directory)
}

/// Stores the names in a directory.
///
/// # Errors
/// The directory cannot be opened or synced.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod syncs;
