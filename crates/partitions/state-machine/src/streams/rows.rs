//! The keys and rows of the tables of streams, which [`Table`] describes.

use bytes::Bytes;

use super::StreamId;
use crate::keys::{self, Table};
use crate::proto::{Stream, StreamOffset, StreamRequest};
use crate::store::{Store, StoreError, decode_row};

/// The kinds of rows in [`Table::StreamPart`].
const CHUNK: u8 = 0;
const PRODUCER: u8 = 1;
/// The length of a key of [`Table::StreamPart`] up to the byte with its kind.
const PARTS_PREFIX_BYTES: usize = 1 + StreamId::LENGTH + 8;

/// Identifies one of the successive streams with the same path, and builds the keys of its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Incarnation {
    pub(super) id: StreamId,
    pub(super) number: u64,
}

impl Incarnation {
    pub(super) fn of(id: &StreamId, stream: &Stream) -> Self {
        Self { id: *id, number: stream.end.unwrap_or_default().incarnation }
    }

    /// Reads a key of [`Table::StreamPart`] or [`Table::StreamData`].
    pub(super) fn of_part(key: &[u8]) -> Option<Self> {
        Self::from_bytes(key.get(1..PARTS_PREFIX_BYTES)?)
    }

    /// Reads a key of [`Table::StreamExpiry`].
    pub(super) fn of_expiry(key: &[u8]) -> Option<Self> {
        Self::from_bytes(key.get(1 + 8..)?)
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (id, number) = bytes.split_last_chunk()?;
        Some(Self { id: StreamId::from_bytes(id)?, number: u64::from_be_bytes(*number) })
    }

    fn key(self, start: &[u8], kind: &[u8], end: &[u8]) -> Bytes {
        [start, &self.id.to_bytes(), &self.number.to_be_bytes(), kind, end].concat().into()
    }

    /// The prefix of the keys of the stream's chunks and producers.
    pub(super) fn parts(self) -> Bytes {
        self.key(&[Table::StreamPart as u8], &[], &[])
    }

    /// The key of the chunk that ends after this number of messages.
    pub(super) fn chunk(self, messages: u64) -> Bytes {
        self.key(&[Table::StreamPart as u8], &[CHUNK], &messages.to_be_bytes())
    }

    /// The key of a producer. With an empty `id`, it is the first key after all chunks.
    pub(super) fn producer(self, id: &str) -> Bytes {
        self.key(&[Table::StreamPart as u8], &[PRODUCER], id.as_bytes())
    }

    pub(super) fn expiry(self, due: u64) -> Bytes {
        self.key(&[&[Table::StreamExpiry as u8][..], &due.to_be_bytes()].concat(), &[], &[])
    }
}

pub(super) fn is_chunk(part: &[u8]) -> bool {
    part.get(PARTS_PREFIX_BYTES) == Some(&CHUNK)
}

/// The key of the large data of the chunk that has this key.
pub(super) fn data_of(chunk: &[u8]) -> Bytes {
    [&[Table::StreamData as u8], &chunk[1..]].concat().into()
}

/// The key of the large data of the chunk that ends at `end`.
pub fn data_key(id: &StreamId, end: StreamOffset) -> Bytes {
    let id = *id;
    let number = end.incarnation;
    data_of(&Incarnation { id, number }.chunk(end.messages))
}

pub(super) fn stream_key(id: &StreamId) -> Bytes {
    keys::rows_of(Table::Stream, id)
}

pub(super) fn request_key(request: &StreamRequest) -> Bytes {
    [&[Table::StreamRequest as u8][..], &request.deadline.to_be_bytes(), &request.id].concat().into()
}

/// Loads the row of a stream, even if the stream has expired.
pub(super) fn load(store: &dyn Store, id: &StreamId) -> Result<Option<Stream>, StoreError> {
    store.get(&stream_key(id))?.map(|row| decode_stream(id, row)).transpose()
}

/// Decodes a row of [`Table::Stream`].
///
/// # Errors
/// The row is damaged.
pub fn decode_stream(id: &StreamId, row: Bytes) -> Result<Stream, StoreError> {
    decode_row("decode a stream", id, row)
}

#[cfg(test)]
mod tests {
    use abide_types::PartitionKey;

    use super::*;

    #[test]
    fn keys_have_pinned_bytes() {
        let id = StreamId::new(PartitionKey(1), [2; 16]);
        let stream = Incarnation { id, number: 3 };
        let name = [&[0, 0, 0, 0, 0, 0, 0, 1][..], &[2; 16], &[0, 0, 0, 0, 0, 0, 0, 3]].concat();
        assert_eq!(stream.chunk(4), [&[31], &name[..], &[0; 8], &[4]].concat());
        assert_eq!(stream.producer("p"), [&[31], &name[..], b"\x01p"].concat());
        assert_eq!(stream.expiry(5), [&[34, 0, 0, 0, 0, 0, 0, 0, 5], &name[..]].concat());
        assert_eq!(Incarnation::of_expiry(&stream.expiry(5)), Some(stream));
        assert_eq!(Incarnation::of_part(&data_of(&stream.chunk(4))), Some(stream));
    }
}
