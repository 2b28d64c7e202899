//! Files whose writes are on the disk when they return.
//!
//! Linux has flags for that, and can bypass the page cache. On macOS, only `F_FULLFSYNC` empties the cache of the drive, and
//! [`File::sync_data`] uses it.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
use rustix::fs::{Advice, OFlags, fadvise};

/// Whether each write to a file from [`open`] needs [`File::sync_data`].
pub(crate) const WRITES_NEED_SYNC: bool = !cfg!(target_os = "linux");

/// Opens a file for aligned, durable writes.
#[cfg(target_os = "linux")]
pub(crate) fn open(path: &Path) -> io::Result<File> {
    open_direct(path, OFlags::DSYNC)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

/// Creates an empty file for aligned writes, which are durable only after a sync.
#[cfg(target_os = "linux")]
pub(crate) fn create(path: &Path) -> io::Result<File> {
    open_direct(path, OFlags::CREATE | OFlags::TRUNC)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn create(path: &Path) -> io::Result<File> {
    File::create(path)
}

/// Uses direct I/O if the file system supports it, otherwise the page cache.
#[cfg(target_os = "linux")]
fn open_direct(path: &Path, flags: OFlags) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let open = |flags: OFlags| {
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .custom_flags(flags.bits().cast_signed())
            .open(path)
    };
    match open(flags | OFlags::DIRECT) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(flags),
        opened => opened,
    }
}

/// Runs `read` on what the disk has, and leaves nothing in the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn uncached(file: &File, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    // Pages that were read during a direct write can be outdated.
    fadvise(file, 0, None, Advice::DontNeed)?;
    fadvise(file, 0, None, Advice::Random)?;
    read()?;
    // Cached pages slow down direct writes.
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn uncached(_: &File, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    read()
}
