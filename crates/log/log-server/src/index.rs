//! The index of the write-ahead log: where records are in its files, and how the database stores that.
//!
//! A [`Run`] lists the positions of consecutive records of one segment in one file, in about four bytes per record. The
//! runs of sealed files stay in the database until a reader needs them. An [`Extent`] summarizes a run, and stays in
//! memory.
//!
//! The value of each row is a checksum (4 bytes) over its key and its content, followed by the content as varints.

use std::ops::Range;

use abide_log::Record;
use abide_types::{Epoch, Lsn, PartitionId};
use prost::encoding::{decode_varint, encode_varint};

use crate::keys::{Key, read_record};

/// The maximum number of records in one row of the index. Rows must be short, because a reader decodes a whole row to
/// find one record.
pub(crate) const ROW_RECORDS_MAX: usize = 1024;

/// A segment of a log.
pub(crate) type SegmentId = (PartitionId, Epoch);

/// Consecutive records of one segment in one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub segment: SegmentId,
    pub file: u32,
    pub first: Lsn,
    /// The commit position that was stored with the last record.
    pub committed: Lsn,
    /// For each record, the byte range of its value in the file, in ascending order.
    pub values: Vec<Range<u64>>,
}

/// The file and the byte range that contain the value of one record.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    pub segment: SegmentId,
    pub lsn: Lsn,
    pub file: u32,
    pub bytes: Range<u64>,
}

/// Consecutive records of one segment, wherever they are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordRange {
    pub segment: SegmentId,
    pub records: Range<Lsn>,
}

/// The records of one segment in a sealed file, and their size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Extent {
    pub segment: SegmentId,
    pub records: Range<Lsn>,
    pub bytes: u64,
}

impl Run {
    /// The position after the last record.
    pub(crate) fn end(&self) -> Lsn {
        self.first.advance(self.values.len() as u64)
    }

    pub(crate) fn contains(&self, lsn: Lsn) -> bool {
        (self.first..self.end()).contains(&lsn)
    }

    /// Forgets the records before `first`.
    pub(crate) fn trim(&mut self, first: Lsn) {
        let count = self.count_before(first);
        self.values.drain(..count);
        self.first = self.first.advance(count as u64);
    }

    /// The locations of the records that are in `wanted`.
    pub(crate) fn locations(&self, wanted: Range<Lsn>) -> impl Iterator<Item = Location> {
        (self.count_before(wanted.start)..self.count_before(wanted.end)).map(|index| Location {
            segment: self.segment,
            lsn: self.first.advance(index as u64),
            file: self.file,
            bytes: self.values[index].clone(),
        })
    }

    pub(crate) fn extent(&self) -> Extent {
        Extent {
            segment: self.segment,
            records: self.first..self.end(),
            bytes: self.values.iter().map(|value| value.end - value.start).sum(),
        }
    }

    /// Encodes the run as rows of [`Key::Run`], each with at most [`ROW_RECORDS_MAX`] records. A row contains the file
    /// number and the commit position. For each record, it then has the distance from the end of the previous record,
    /// and the size.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Key, Vec<u8>)> {
        let mut end = self.first;
        self.values.chunks(ROW_RECORDS_MAX).map(move |values| {
            end = end.advance(values.len() as u64);
            let mut numbers = vec![self.file.into(), self.committed.0];
            let mut position = 0;
            for value in values {
                numbers.extend([value.start - position, value.end - value.start]);
                position = value.end;
            }
            let key = Key::Run(self.segment.0, self.segment.1, end.previous());
            (key, encode(key, numbers))
        })
    }

    /// Decodes one of [`Self::rows`]; `None` if it is damaged.
    pub(crate) fn from_row(key: Key, value: &[u8]) -> Option<Self> {
        let Key::Run(partition, epoch, last) = key else {
            return None;
        };
        let numbers = decode(key, value)?;
        let ([file, committed], rest) = numbers.split_first_chunk()?;
        let (pairs @ [_, ..], []) = rest.as_chunks() else {
            return None;
        };
        let mut position = 0_u64;
        let values = pairs.iter().map(|[distance, size]| {
            let start = position.checked_add(*distance)?;
            position = start.checked_add(*size)?;
            Some(start..position)
        });
        Some(Self {
            segment: (partition, epoch),
            file: u32::try_from(*file).ok()?,
            first: Lsn(last.0.checked_add(1)?.checked_sub(pairs.len() as u64)?),
            committed: Lsn(*committed),
            values: values.collect::<Option<_>>()?,
        })
    }

    fn count_before(&self, lsn: Lsn) -> usize {
        let count = lsn.0.saturating_sub(self.first.0);
        count.min(self.values.len() as u64) as usize
    }
}

impl Location {
    pub(crate) fn size(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    /// Decodes and verifies the `value` that was read from this location; `None` if it is damaged.
    pub(crate) fn record(&self, value: &[u8]) -> Option<Record> {
        Some(read_record(self.segment.0, self.segment.1, self.lsn, value)?.0)
    }
}

impl RecordRange {
    /// The range that consists of one record.
    pub(crate) fn of(segment: SegmentId, lsn: Lsn) -> Self {
        let records = lsn..lsn.next();
        Self { segment, records }
    }

    pub(crate) fn len(&self) -> u64 {
        self.records.end.0.saturating_sub(self.records.start.0)
    }

    /// Returns the parts of this range that lie outside all `covered` ranges. The ranges must be sorted by their
    /// start.
    pub(crate) fn without(&self, covered: impl IntoIterator<Item = Range<Lsn>>) -> Vec<Self> {
        let segment = self.segment;
        let Range { mut start, end } = self.records.clone();
        let mut parts = Vec::new();
        for range in covered.into_iter().chain(std::iter::once(end..end)) {
            let records = start..range.start.min(end);
            if !records.is_empty() {
                parts.push(Self { segment, records });
            }
            start = start.max(range.end);
        }
        parts
    }

    /// Sorts ranges, and joins those that touch or overlap.
    pub(crate) fn merge(ranges: &mut Vec<Self>) {
        ranges.sort_unstable_by_key(|range| (range.segment, range.records.start));
        ranges.dedup_by(|next, last| {
            let joins = next.segment == last.segment && next.records.start <= last.records.end;
            if joins {
                last.records.end = last.records.end.max(next.records.end);
            }
            joins
        });
    }
}

impl Extent {
    /// The approximate size of the records that are in `wanted`. It is zero only if there are none.
    pub(crate) fn bytes_in(&self, wanted: &Range<Lsn>) -> u64 {
        let Range { start, end } = self.records;
        let count = end.min(wanted.end).0.saturating_sub(start.max(wanted.start).0);
        count.saturating_mul(self.bytes.div_ceil(end.0 - start.0))
    }

    /// The value of [`Key::Sealed`]: partition, epoch, first record, end and size of each extent.
    pub(crate) fn encode_all(file: u32, extents: &[Self]) -> Vec<u8> {
        let numbers = extents.iter().flat_map(|extent| {
            let (partition, epoch) = extent.segment;
            let Range { start, end } = &extent.records;
            [partition.0.into(), epoch.0, start.0, end.0, extent.bytes]
        });
        encode(Key::Sealed(file), numbers)
    }

    /// Decodes the result of [`Self::encode_all`]; `None` if it is damaged.
    pub(crate) fn decode_all(file: u32, value: &[u8]) -> Option<Vec<Self>> {
        let numbers = decode(Key::Sealed(file), value)?;
        let (extents, []) = numbers.as_chunks() else {
            return None;
        };
        let extent = |&[partition, epoch, start, end, bytes]: &[u64; 5]| {
            let partition = PartitionId(partition.try_into().ok()?);
            (start < end && bytes > 0).then_some(Self {
                segment: (partition, Epoch(epoch)),
                records: Lsn(start)..Lsn(end),
                bytes,
            })
        };
        extents.iter().map(extent).collect()
    }
}

fn encode(key: Key, numbers: impl IntoIterator<Item = u64>) -> Vec<u8> {
    let mut value = vec![0; 4];
    for number in numbers {
        encode_varint(number, &mut value);
    }
    let checksum = checksum(key, &value[4..]);
    value[..4].copy_from_slice(&checksum);
    value
}

fn decode(key: Key, value: &[u8]) -> Option<Vec<u64>> {
    let (stored, mut rest) = value.split_first_chunk()?;
    if *stored != checksum(key, rest) {
        return None;
    }
    std::iter::from_fn(|| (!rest.is_empty()).then(|| decode_varint(&mut rest).ok())).collect()
}

fn checksum(key: Key, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(key.encode().as_ref()), content).to_le_bytes()
}

#[cfg(test)]
#[path = "index_tests.rs"]
mod tests;
