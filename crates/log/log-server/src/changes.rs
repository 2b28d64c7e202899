//! Decodes the payload of a frame of the write-ahead log, which is a write batch of RocksDB.
//!
//! RocksDB's own iterator over a batch reports neither range deletions nor the positions of values. Start at
//! [`decode`].

use std::ops::Range;

use prost::encoding::decode_varint;

/// The size of a batch's header: sequence number (8), count (4).
const BATCH_HEAD: usize = 12;
const DELETE: u8 = 0;
const PUT: u8 = 1;
const DELETE_RANGE: u8 = 15;

/// One write of a frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    /// A key, and the position of its value in the payload.
    Put(&'a [u8], Range<usize>),
    Delete(&'a [u8]),
    DeleteRange(&'a [u8], &'a [u8]),
}

/// The changes in the order in which they were made; `None` if the payload is invalid.
pub(crate) fn decode(payload: &[u8]) -> Option<Vec<Change<'_>>> {
    let mut rest = payload.get(BATCH_HEAD..)?;
    let mut changes = Vec::new();
    while let Some(kind) = rest.split_off_first() {
        let key = field(&mut rest)?;
        changes.push(match *kind {
            PUT => {
                let length = field(&mut rest)?.len();
                let end = payload.len() - rest.len();
                Change::Put(key, end - length..end)
            }
            DELETE => Change::Delete(key),
            DELETE_RANGE => Change::DeleteRange(key, field(&mut rest)?),
            _ => return None,
        });
    }
    Some(changes)
}

/// Takes a length-prefixed field from the front of `rest`; `None` if the field is invalid or incomplete.
fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}
