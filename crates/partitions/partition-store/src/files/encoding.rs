//! The constants and functions that the readers of table files and of blob files share.

use std::io;

/// The size of the reads from the disk.
pub(super) const READ_BYTES: usize = 256 << 10;

/// The error for a damaged part of a file, such as "the block", that begins at `offset`.
pub(super) fn damaged(part: &str, offset: u64) -> io::Error {
    let message = format!("{part} at offset {offset} is damaged");
    io::Error::new(io::ErrorKind::InvalidData, message)
}
