//! The constants and functions that the readers of table files and of blob files share.

use std::io;

/// The size of the reads from the disk.
pub(super) const READ_BYTES: usize = 256 << 10;

/// Removes a varint from the front of `bytes`: seven bits in each byte, the lowest bits first. Returns `None` if it is
/// truncated or too long.
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// The error for a damaged part of a file, such as "the block", that begins at `offset`.
pub(super) fn damaged(part: &str, offset: u64) -> io::Error {
    let message = format!("{part} at offset {offset} is damaged");
    io::Error::new(io::ErrorKind::InvalidData, message)
}
