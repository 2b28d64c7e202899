//! The format of blob files, as in `db/blob/blob_log_format.h` of RocksDB.
//!
//! A header is followed by records and a footer. A record is
//! `key-size(8) value-size(8) expiration(8) header-crc(4) crc(4)`, the key and the value. Numbers are little endian.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use bytes::Buf as _;

use super::encoding::{READ_BYTES, damaged};

/// The header begins with the magic number and the version.
const HEADER_START: [u8; 8] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0];
const HEADER_BYTES: usize = 30;
const RECORD_HEADER_BYTES: usize = 32;
const FOOTER_BYTES: usize = 32;

/// Verifies the checksums of all records in a blob file, including records that no row refers to any more.
pub(super) fn check(path: &Path, throttle: &mut dyn FnMut(u64)) -> io::Result<()> {
    let file = File::open(path)?;
    let records_end = file.metadata()?.len().saturating_sub(FOOTER_BYTES as u64);
    let mut file = BufReader::with_capacity(READ_BYTES, file);
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header)?;
    if !header.starts_with(&HEADER_START) {
        return Err(damaged("the header", 0));
    }
    let mut offset = HEADER_BYTES as u64;
    while offset < records_end {
        let mut header = [0; RECORD_HEADER_BYTES];
        file.read_exact(&mut header)?;
        let (sizes, mut checksums) = header.split_at(24);
        if checksums.get_u32_le() != masked(crc32c::crc32c(sizes)) {
            return Err(damaged("the record", offset));
        }
        let size = (&sizes[..8]).get_u64_le() + (&sizes[8..]).get_u64_le();
        if checksums.get_u32_le() != masked(checksum(&mut file, size, throttle)?) {
            return Err(damaged("the record", offset));
        }
        offset += RECORD_HEADER_BYTES as u64 + size;
    }
    let mut footer = [0; FOOTER_BYTES];
    file.read_exact(&mut footer)?;
    let (fields, mut stored) = footer.split_at(FOOTER_BYTES - 4);
    if stored.get_u32_le() == masked(crc32c::crc32c(fields)) { Ok(()) } else { Err(damaged("the footer", offset)) }
}

/// The CRC of the next `size` bytes. They are read in parts, because a value can have many megabytes.
fn checksum(file: &mut BufReader<File>, size: u64, throttle: &mut dyn FnMut(u64)) -> io::Result<u32> {
    let mut rest = file.take(size);
    let mut crc = 0;
    while rest.limit() > 0 {
        let part = rest.fill_buf()?;
        if part.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        crc = crc32c::crc32c_append(crc, part);
        let length = part.len();
        rest.consume(length);
        throttle(length as u64);
    }
    Ok(crc)
}

/// Masks a CRC in the way that RocksDB does before storing it.
fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}
