//! A log record and its checksum.

use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;

/// An entry of a log, written under one epoch.
///
/// Invariant: the checksum matches (partition, epoch, LSN, payload). Code that receives a `Record`
/// does not need to check it again, because bytes from a disk or a peer become a `Record` only
/// through [`Record::verified`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Record {
    epoch: Epoch,
    lsn: Lsn,
    checksum: u32,
    payload: Bytes,
}

/// A record whose checksum does not match.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("record {lsn} of log {partition} under {epoch} is corrupt: checksum mismatch")]
pub struct CorruptRecord {
    /// The log.
    pub partition: PartitionId,
    /// The epoch of the record.
    pub epoch: Epoch,
    /// The LSN of the record.
    pub lsn: Lsn,
}

impl Record {
    /// Creates a record of `partition`.
    pub fn new(partition: PartitionId, epoch: Epoch, lsn: Lsn, payload: Bytes) -> Self {
        let checksum = checksum(partition, epoch, lsn, &payload);
        Self { epoch, lsn, checksum, payload }
    }

    /// Checks a record that was read from a disk or received from a peer.
    pub fn verified(
        partition: PartitionId,
        epoch: Epoch,
        lsn: Lsn,
        stored_checksum: u32,
        payload: Bytes,
    ) -> Result<Self, CorruptRecord> {
        let record = Self::new(partition, epoch, lsn, payload);
        if record.checksum != stored_checksum {
            return Err(CorruptRecord { partition, epoch, lsn });
        }
        Ok(record)
    }

    /// The same record under another epoch. A takeover uses it to copy a suffix.
    #[must_use]
    pub fn under(&self, partition: PartitionId, epoch: Epoch) -> Self {
        Self::new(partition, epoch, self.lsn, self.payload.clone())
    }

    /// The epoch under which the record was written.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The position of the record in its log.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// CRC-32C over (partition, epoch, LSN, payload).
    pub fn checksum(&self) -> u32 {
        self.checksum
    }

    /// The payload that the leader appended.
    pub fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Returns the payload.
    pub fn into_payload(self) -> Bytes {
        self.payload
    }

    /// The size that counts toward byte limits: the payload and its overhead.
    pub fn weight(&self) -> usize {
        self.payload.len() + 64
    }
}

fn checksum(partition: PartitionId, epoch: Epoch, lsn: Lsn, payload: &[u8]) -> u32 {
    let mut head = [0; 18];
    head[..2].copy_from_slice(&partition.0.to_be_bytes());
    head[2..10].copy_from_slice(&epoch.0.to_be_bytes());
    head[10..].copy_from_slice(&lsn.0.to_be_bytes());
    crc32c::crc32c_append(crc32c::crc32c(&head), payload)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_valid_only_at_its_own_position() {
        let record = Record::new(PartitionId(3), Epoch(2), Lsn(7), "pay".into());
        let read = |partition, epoch, lsn, payload: &'static str| {
            Record::verified(PartitionId(partition), Epoch(epoch), Lsn(lsn), record.checksum(), payload.into())
        };
        assert_eq!(read(3, 2, 7, "pay").unwrap(), record);
        assert!(read(4, 2, 7, "pay").is_err());
        assert!(read(3, 3, 7, "pay").is_err());
        assert!(read(3, 2, 8, "pay").is_err());
        assert!(read(3, 2, 7, "pax").is_err());
        assert_eq!(record.under(PartitionId(3), Epoch(3)), Record::new(PartitionId(3), Epoch(3), Lsn(7), "pay".into()));
    }
}
