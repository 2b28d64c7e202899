//! File operations for a destination in a directory. Files appear atomically and survive a loss of
//! power.
//!
//! The local store of the `object_store` crate is not used, because it has no conditional writes. All functions block.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The age at which a lock is considered to be left by a process that crashed.
const LOCK_AGE_MAX: Duration = Duration::from_secs(60);
/// The delay before trying to lock again.
const LOCK_PAUSE: Duration = Duration::from_millis(20);
/// The prefix of incomplete files, which are not listed.
const UNFINISHED: char = '.';

/// Reads a file if it exists.
pub(crate) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// Writes or replaces a file.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    finish(path, |file| file.write_all(bytes))
}

/// Copies a file.
pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut from = File::open(from)?;
    finish(to, |file| io::copy(&mut from, file).map(drop))
}

fn finish(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    abide_durable::create_directory(dir)?;
    let unfinished = dir.join(format!("{UNFINISHED}{}", ulid::Ulid::generate()));
    // Log records are trimmed once the file exists, so it has to be durable.
    abide_durable::write(path, &unfinished, fill)
}

/// Writes a file if its content is `expected`, where `None` means that it does not exist. Returns
/// whether it was written.
pub(crate) fn replace(path: &Path, bytes: &[u8], expected: Option<&[u8]>) -> io::Result<bool> {
    let _lock = Lock::take(path)?;
    if read(path)?.as_deref() != expected {
        return Ok(false);
    }
    write(path, bytes).map(|()| true)
}

/// Lists all files below a directory. Empty if the directory does not exist.
pub(crate) fn list(dir: &Path, found: &mut Vec<(PathBuf, fs::Metadata)>) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            list(&entry.path(), found)?
        } else {
            match fs::metadata(entry.path()) {
                // The file was deleted meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                metadata => found.push((entry.path(), metadata?)),
            }
        }
    }
    Ok(())
}

/// Deletes a file, and its directory if that is empty afterwards.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    if let Some(dir) = path.parent() {
        // Fails if the directory is not empty.
        let _ = fs::remove_dir(dir);
    }
    Ok(())
}

/// The exclusive right to replace a file.
struct Lock(PathBuf);

impl Lock {
    fn take(path: &Path) -> io::Result<Self> {
        let dir = path.parent().unwrap_or(Path::new("/"));
        abide_durable::create_directory(dir)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let lock = dir.join(format!("{UNFINISHED}{name}.lock"));
        let mut seen = (None, Instant::now());
        loop {
            match OpenOptions::new().write(true).create_new(true).open(&lock) {
                Ok(_) => return Ok(Self(lock)),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            let made = fs::metadata(&lock).and_then(|meta| meta.modified()).ok();
            if seen.0 != made {
                seen = (made, Instant::now());
            }
            // The modification time comes from the clock of this machine or of a file server, and either can be wrong.
            // The lock therefore also expires when this loop has seen it unchanged for long enough.
            let now = SystemTime::now().min(abide_clock::time_of_day());
            let age = made.map(|made| now.duration_since(made).unwrap_or_default());
            match age.map(|age| age.max(seen.1.elapsed())) {
                Some(age) if age > LOCK_AGE_MAX => drop(fs::remove_file(&lock)),
                _ => std::thread::sleep(LOCK_PAUSE),
            }
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the lock expires.
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod syncs {
    use abide_disk_trace::trace;

    use super::*;

    #[test]
    fn each_new_file_is_synced_with_its_name_and_its_folder() {
        let calls = trace(|root| {
            write(&root.join("written/file"), b"content").unwrap();
            copy(&root.join("written/file"), &root.join("copied/file")).unwrap();
            assert!(replace(&root.join("replaced/file"), b"content", None).unwrap());
        });
        for folder in ["written", "copied", "replaced"] {
            calls.assert_order(&[
                &format!("mkdir {folder}"),
                "sync .",
                &format!("sync {folder}/.*"),
                &format!("rename * {folder}/file"),
                &format!("sync {folder}"),
            ]);
        }
    }
}
