//! The bytes of a record: a batch of commands, which can be compressed.
//!
//! The commands of a busy partition repeat the same names and headers, so compression halves what its log writes and
//! sends. A compressed record is a zero byte, the size of the batch (4 bytes, little endian) and a block of LZ4. No
//! protobuf message begins with a zero byte, so the two forms cannot be confused. Start at [`encode_record`].

use bytes::Bytes;
use prost::Message as _;

use crate::proto::Batch;

const COMPRESSED: u8 = 0;
const HEAD_BYTES: usize = 5;
/// A smaller batch is not compressed. It usually has only one call, so little in it repeats.
const BATCH_BYTES_MIN: usize = 256;
/// A larger batch is not compressed. This limits the memory that a small record can need.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// Why a record is not a batch of commands.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The record begins like a compressed one, but its size or its block is invalid.
    #[error("its compressed content is invalid")]
    Compression,
    /// The content of the record is not a valid protobuf message.
    #[error(transparent)]
    Message(#[from] prost::DecodeError),
}

/// Encodes a batch as a record. Compresses it if that saves at least an eighth.
pub fn encode_record(batch: &Batch) -> Bytes {
    let plain = batch.encode_to_vec();
    if !(BATCH_BYTES_MIN..=BATCH_BYTES_MAX).contains(&plain.len()) {
        return plain.into();
    }
    let block = lz4_flex::block::compress(&plain);
    // A small gain is not worth a copy on each replica.
    if plain.len() / 8 * 7 < HEAD_BYTES + block.len() {
        return plain.into();
    }
    let size = (plain.len() as u32).to_le_bytes();
    [&[COMPRESSED], &size[..], &block].concat().into()
}

/// Returns the uncompressed size of the batch in a record.
pub fn batch_bytes(record: &[u8]) -> usize {
    compressed(record).map_or(record.len(), |(size, _)| size)
}

pub(crate) fn decode_record(record: Bytes) -> Result<Batch, RecordError> {
    let Some((size, block)) = compressed(&record) else {
        return Ok(Batch::decode(record)?);
    };
    let plain = (size <= BATCH_BYTES_MAX).then(|| lz4_flex::block::decompress(block, size).ok());
    let plain = plain.flatten().filter(|plain| plain.len() == size);
    Ok(Batch::decode(Bytes::from(plain.ok_or(RecordError::Compression)?))?)
}

/// Splits a compressed record into the size of its batch and its LZ4 block. Returns `None` for other records.
fn compressed(record: &[u8]) -> Option<(usize, &[u8])> {
    let (size, block) = record.strip_prefix(&[COMPRESSED])?.split_first_chunk()?;
    Some((u32::from_le_bytes(*size) as usize, block))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::proto::{Command, Fail, command::Kind};

    fn batch(id: impl Into<Bytes>) -> Batch {
        let fail = Fail { id: id.into(), ..Fail::default() };
        let commands = vec![Command { kind: Some(Kind::Fail(fail)) }];
        Batch { at: 1, commands, ..Batch::default() }
    }

    #[test]
    fn a_compressed_record_has_pinned_bytes_and_is_no_protobuf_message() {
        let record = Bytes::from_static(b"\0\x37\x01\0\0\xcf\x08\x01\x12\xb2\x02\x52\xaf\x02\x0a\xac\x02\x07\x01\0\xff\x13\x60\x07\x07\x07\x07\x07\x07");
        assert_eq!(encode_record(&batch(vec![7; 300])), record);
        assert!(Batch::decode(record.clone()).is_err());
        assert_eq!(batch_bytes(&record), batch(vec![7; 300]).encoded_len());
        assert_eq!(decode_record(record).unwrap(), batch(vec![7; 300]));
    }

    #[test]
    fn a_record_is_plain_if_it_is_tiny_large_or_random() {
        let random = (0..1000_u64).flat_map(|number| xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes()).to_le_bytes());
        for id in [vec![7; 200], vec![7; BATCH_BYTES_MAX], random.collect()] {
            let batch = batch(id);
            assert_eq!(encode_record(&batch), batch.encode_to_vec());
        }
    }

    #[test]
    fn a_wrong_size_is_an_error() {
        let record = encode_record(&batch(vec![7; 300]));
        let size = batch_bytes(&record) as u32;
        for wrong in [0, size - 1, size + 1, u32::MAX] {
            let changed = [&[COMPRESSED], &wrong.to_le_bytes()[..], &record[HEAD_BYTES..]].concat();
            assert!(matches!(decode_record(changed.into()), Err(RecordError::Compression)), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn each_batch_is_decoded_as_it_was(id in prop::collection::vec(0..3_u8, 0..3000)) {
            let batch = batch(id);
            prop_assert_eq!(decode_record(encode_record(&batch)).unwrap(), batch);
        }
    }
}
