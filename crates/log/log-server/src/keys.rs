//! Encoding of all keys and values in the log database.
//!
//! A key consists of a number for its kind and big-endian fields, so that the records of a segment
//! are adjacent and ordered. Values are little-endian. The numbers are part of the disk format and
//! are never reused.

use abide_log::{LogChain, PublishedChain, Record, StorageId};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::{BufMut, Bytes};

/// The first version of the disk format. A directory keeps it until a file is sealed, so that earlier versions can open
/// the directory. It then changes to [`FORMAT_SEALED`]. Directories with any other version are rejected.
pub(crate) const FORMAT_PLAIN: u32 = 1;
pub(crate) const FORMAT_SEALED: u32 = 2;

/// Size of the header of a stored payload: checksum (4), commit position (8).
pub(crate) const RECORD_HEAD: usize = 12;

const KEY_BYTES_MAX: usize = 20;

/// A stored key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Key {
    /// `1` → storage id (8), format (4).
    Storage = 1,
    /// `2` → number of the last WAL frame whose records are in the database or in sealed files (8).
    Applied = 2,
    /// `3 partition(2)` → promised epoch (8).
    Promised(PartitionId) = 3,
    /// `4 partition(2) epoch(8)` → base of the segment (8).
    Segment(PartitionId, Epoch) = 4,
    /// `5 partition(2)` → trim point (8).
    Trimmed(PartitionId) = 5,
    /// `6 partition(2) epoch(8) lsn(8)` → checksum (4), commit position at that time (8), payload.
    /// The checksum continues the record's own (CRC-32C over partition, epoch, LSN, payload) over
    /// the commit position.
    Record(PartitionId, Epoch, Lsn) = 6,
    /// `7 partition(2)` → version (8), chain as JSON.
    Chain(PartitionId) = 7,
    /// `8 file(4)` → the extents of a sealed file, see [`crate::index`].
    Sealed(u32) = 8,
    /// `6 partition(2) epoch(8) lsn(8) 0` → the positions in a sealed file of a run of records that ends with `lsn`,
    /// see [`crate::index`]. These keys sort among those of [`Key::Record`], so that one scan finds both kinds, and one
    /// trim deletes both.
    Run(PartitionId, Epoch, Lsn),
}

/// The first byte of each kind of key.
pub(crate) mod kind {
    pub(crate) const PROMISED: u8 = 3;
    pub(crate) const SEGMENT: u8 = 4;
    pub(crate) const TRIMMED: u8 = 5;
    pub(crate) const RECORD: u8 = 6;
    pub(crate) const CHAIN: u8 = 7;
    pub(crate) const SEALED: u8 = 8;
}

/// An encoded key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyBytes {
    bytes: [u8; KEY_BYTES_MAX],
    length: usize,
}

impl AsRef<[u8]> for KeyBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Key {
    pub(crate) fn encode(self) -> KeyBytes {
        let mut bytes = [0; KEY_BYTES_MAX];
        let mut rest = &mut bytes[..];
        match self {
            Self::Storage => rest.put_u8(1),
            Self::Applied => rest.put_u8(2),
            Self::Promised(partition) => {
                rest.put_u8(kind::PROMISED);
                rest.put_u16(partition.0);
            }
            Self::Segment(partition, epoch) => {
                rest.put_u8(kind::SEGMENT);
                rest.put_u16(partition.0);
                rest.put_u64(epoch.0);
            }
            Self::Trimmed(partition) => {
                rest.put_u8(kind::TRIMMED);
                rest.put_u16(partition.0);
            }
            Self::Record(partition, epoch, lsn) | Self::Run(partition, epoch, lsn) => {
                rest.put_u8(kind::RECORD);
                rest.put_u16(partition.0);
                rest.put_u64(epoch.0);
                rest.put_u64(lsn.0);
                if matches!(self, Self::Run(..)) {
                    rest.put_u8(0);
                }
            }
            Self::Chain(partition) => {
                rest.put_u8(kind::CHAIN);
                rest.put_u16(partition.0);
            }
            Self::Sealed(file) => {
                rest.put_u8(kind::SEALED);
                rest.put_u32(file);
            }
        }
        let length = KEY_BYTES_MAX - rest.len();
        KeyBytes { bytes, length }
    }

    /// Decodes a key; `None` if it is invalid.
    pub(crate) fn decode(key: &[u8]) -> Option<Self> {
        let (kind, rest) = key.split_first()?;
        let partition = || Some(PartitionId(u16::from_be_bytes(*rest.first_chunk()?)));
        let number = |at: usize| Some(u64::from_be_bytes(*rest.get(at..)?.first_chunk()?));
        let key = match (*kind, rest.len()) {
            (1, 0) => Self::Storage,
            (2, 0) => Self::Applied,
            (kind::PROMISED, 2) => Self::Promised(partition()?),
            (kind::SEGMENT, 10) => Self::Segment(partition()?, Epoch(number(2)?)),
            (kind::TRIMMED, 2) => Self::Trimmed(partition()?),
            (kind::RECORD, 18) => Self::Record(partition()?, Epoch(number(2)?), Lsn(number(10)?)),
            (kind::RECORD, 19) => Self::Run(partition()?, Epoch(number(2)?), Lsn(number(10)?)),
            (kind::CHAIN, 2) => Self::Chain(partition()?),
            (kind::SEALED, 4) => Self::Sealed(u32::from_be_bytes(*rest.first_chunk()?)),
            _ => return None,
        };
        Some(key)
    }
}

/// The value of [`Key::Storage`].
pub(crate) fn storage_value(storage: StorageId, format: u32) -> [u8; 12] {
    let mut value = [0; 12];
    value[..8].copy_from_slice(&storage.0.to_le_bytes());
    value[8..].copy_from_slice(&format.to_le_bytes());
    value
}

/// Decodes the value of [`Key::Storage`]: storage ID and format.
pub(crate) fn read_storage(value: &[u8]) -> Option<(StorageId, u32)> {
    let (id, format) = value.split_first_chunk()?;
    let format = u32::from_le_bytes(format.try_into().ok()?);
    Some((StorageId(u64::from_le_bytes(*id)), format))
}

/// Decodes a value that consists of one number.
pub(crate) fn read_number(value: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(value.try_into().ok()?))
}

/// The value of [`Key::Chain`].
pub(crate) fn chain_value(published: &PublishedChain) -> Vec<u8> {
    let mut value = published.version.to_le_bytes().to_vec();
    value.extend(published.chain.to_json());
    value
}

/// Decodes the value of [`Key::Chain`].
pub(crate) fn read_chain(value: &[u8]) -> Option<PublishedChain> {
    let (version, chain) = value.split_first_chunk()?;
    Some(PublishedChain { version: u64::from_le_bytes(*version), chain: LogChain::from_json(chain).ok()? })
}

/// Appends the value of [`Key::Record`].
pub(crate) fn put_record(value: &mut Vec<u8>, record: &Record, committed: Lsn) {
    let committed = committed.0.to_le_bytes();
    value.put_u32_le(crc32c::crc32c_append(record.checksum(), &committed));
    value.put_slice(&committed);
    value.put_slice(record.payload());
}

/// The commit position in the value of [`Key::Record`], without verifying its checksum.
pub(crate) fn read_committed(value: &[u8]) -> Option<Lsn> {
    read_number(value.get(4..RECORD_HEAD)?).map(Lsn)
}

/// Decodes the value of [`Key::Record`]: the record and the commit position stored with it. `None`
/// if it is corrupt.
pub(crate) fn read_record(partition: PartitionId, epoch: Epoch, lsn: Lsn, value: &[u8]) -> Option<(Record, Lsn)> {
    read_shared_record(partition, epoch, lsn, &Bytes::copy_from_slice(value))
}

/// Like [`read_record`], but the record shares the memory of `value`.
pub(crate) fn read_shared_record(
    partition: PartitionId,
    epoch: Epoch,
    lsn: Lsn,
    value: &Bytes,
) -> Option<(Record, Lsn)> {
    let (checksum, committed) = value.get(..RECORD_HEAD)?.split_first_chunk()?;
    let record = Record::new(partition, epoch, lsn, value.slice(RECORD_HEAD..));
    let fits = crc32c::crc32c_append(record.checksum(), committed) == u32::from_le_bytes(*checksum);
    fits.then_some((record, read_committed(value)?))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn the_disk_format_is_stable() {
        let partition = PartitionId(0x0102);
        let epoch = Epoch(0x0304);
        let lsn = Lsn(0x0506);
        let record = Record::new(partition, epoch, lsn, "pay".into());
        let mut value = Vec::new();
        put_record(&mut value, &record, Lsn(0x0505));
        let keys = [
            Key::Storage,
            Key::Applied,
            Key::Promised(partition),
            Key::Segment(partition, epoch),
            Key::Trimmed(partition),
            Key::Record(partition, epoch, lsn),
            Key::Chain(partition),
            Key::Sealed(0x0708),
            Key::Run(partition, epoch, lsn),
        ];
        let mut lines: Vec<String> = keys.iter().map(|key| hex::encode(key.encode())).collect();
        lines.push(hex::encode(storage_value(StorageId(0x0708), FORMAT_PLAIN)));
        lines.push(hex::encode(&value));
        expect![[r#"
            01
            02
            030102
            0401020000000000000304
            050102
            06010200000000000003040000000000000506
            070102
            0800000708
            0601020000000000000304000000000000050600
            080700000000000001000000
            "#]]
        .assert_eq(&(lines[..10].join("\n") + "\n"));
        assert_eq!(lines[10], "66efddb90505000000000000706179");
        let published = PublishedChain { version: 0x0708, chain: LogChain::default() };
        let chain = chain_value(&published);
        assert_eq!(hex::encode(&chain[..8]), "0807000000000000");
        assert_eq!(read_chain(&chain), Some(published));
        for key in keys {
            assert_eq!(Key::decode(key.encode().as_ref()), Some(key));
        }
        assert_eq!(Key::decode(&[6, 0, 1]), None);
        assert_eq!(read_record(partition, epoch, lsn, &value).unwrap(), (record, Lsn(0x0505)));
        for index in 0..value.len() {
            let mut flipped = value.clone();
            flipped[index] ^= 1;
            assert_eq!(read_record(partition, epoch, lsn, &flipped), None);
        }
    }
}
