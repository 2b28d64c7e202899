//! Verifies all checksums of one table or blob file.

use std::io;
use std::path::Path;

use super::blob;
use super::table::TableFile;

/// The error number with which Unix reports an unreadable sector.
const EIO: i32 = 5;

/// Reads a whole table or blob file. `throttle` receives the size of each read, and can sleep to slow the check down.
///
/// # Errors
/// The file cannot be read. [`is_damaged_file`] tells whether the file is at fault.
pub(crate) fn check(path: &Path, throttle: &mut dyn FnMut(u64)) -> io::Result<()> {
    // The page cache can have an intact copy of a file that is damaged on the disk. The check fills the cache again.
    #[cfg(target_os = "linux")]
    rustix::fs::fadvise(std::fs::File::open(path)?, 0, None, rustix::fs::Advice::DontNeed)?;
    if path.extension().is_some_and(|extension| extension == "blob") {
        return blob::check(path, throttle);
    }
    match TableFile::open(path) {
        Ok(mut table) => table.check(throttle),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether an error means that a file is damaged, truncated or missing. A shortage of file descriptors, for example,
/// does not.
pub(crate) fn is_damaged_file(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || error.raw_os_error() == Some(EIO)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// The bytes that this thread has fetched from disks.
    fn fetched() -> u64 {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap().parse().unwrap()
    }

    #[test]
    fn a_cached_file_is_read_from_the_disk() {
        // The usual folder for temporary files can be in memory.
        let folder = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let path = folder.path().join("1.sst");
        let options = rocksdb::Options::default();
        let mut table = rocksdb::SstFileWriter::create(&options);
        table.open(&path).unwrap();
        (0..50_000_u32).for_each(|row| table.put(row.to_be_bytes(), row.to_string()).unwrap());
        table.finish().unwrap();
        check(&path, &mut drop).unwrap();
        let size = std::fs::read(&path).unwrap().len() as u64;
        let before = fetched();
        check(&path, &mut drop).unwrap();
        assert!(size / 2 < fetched() - before, "{} of {size} bytes", fetched() - before);
    }
}
