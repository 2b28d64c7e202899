//! Files whose writes are on the disk when they return.
//!
//! On Linux, a file is opened with `O_DSYNC`, and with `O_DIRECT` to bypass the page cache. On macOS, only
//! `F_FULLFSYNC` empties the cache of the drive, so each write is followed by [`File::sync_data`], which uses it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

#[cfg(target_os = "linux")]
use rustix::fs::{Advice, OFlags, fadvise};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// Whether each write to a file from [`open`] needs [`File::sync_data`].
pub(crate) const WRITES_NEED_SYNC: bool = !cfg!(target_os = "linux");

/// Creates a file of `bytes` zeros without writing them. Reserves the space if the file system supports that.
pub(crate) fn create(path: &Path, bytes: u64) -> io::Result<File> {
    let file = File::create(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => file.set_len(bytes)?,
        reserved => reserved?,
    }
    Ok(file)
}

/// Opens a file for aligned, durable writes. Uses direct I/O if the file system supports it, otherwise the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn open(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let open = |flags: OFlags| {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(flags.bits().cast_signed()).open(path)
    };
    let file = match open(OFlags::DSYNC | OFlags::DIRECT) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(OFlags::DSYNC),
        opened => opened,
    }?;
    // Drop the cached pages of the file's previous use. Otherwise each direct write would have to evict them.
    fadvise(&file, 0, None, Advice::DontNeed)?;
    Ok(file)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

/// Reads through the page cache. Disables read-ahead, which would cache blocks that are about to be written.
pub(crate) fn read_cached(file: &File, content: &mut [u8], at: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    fadvise(file, 0, None, Advice::Random)?;
    file.read_exact_at(content, at)
}

/// Reads from the disk instead of the page cache, and leaves none of the file's pages in the cache.
pub(crate) fn read_uncached(file: &File, content: &mut [u8], at: u64) -> io::Result<()> {
    // Pages that were read during a direct write can be outdated.
    #[cfg(target_os = "linux")]
    fadvise(file, 0, None, Advice::DontNeed)?;
    read_cached(file, content, at)?;
    // Cached pages slow down direct writes.
    #[cfg(target_os = "linux")]
    fadvise(file, 0, None, Advice::DontNeed)?;
    Ok(())
}
