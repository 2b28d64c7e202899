//! Combines the reads of records that are close to each other in a file of the write-ahead log.
//!
//! The records of all logs are interleaved, so one read for each small record would be slow. Start at [`Span::split`].

use std::ops::Range;

use abide_log::Record;

use crate::index::Location;
use crate::keys::read_shared_record;

/// The maximum size of one read, unless a single record is larger.
const SPAN_BYTES_MAX: u64 = 1 << 20;
/// Two records are read together only if at most this many bytes lie between them.
const GAP_BYTES_MAX: u64 = 64 << 10;

/// Records that are read together. Invariant: there is at least one, and they are in ascending order in one file.
#[derive(Clone, Copy)]
pub(crate) struct Span<'a>(&'a [Location]);

impl<'a> Span<'a> {
    /// Divides `records` into spans, and keeps their order.
    pub(crate) fn split(mut records: &'a [Location]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let start = records.first()?.bytes.start;
            let is_near = |pair: &&[Location]| {
                let gap = pair[1].bytes.start.checked_sub(pair[0].bytes.end);
                pair[0].file == pair[1].file
                    && gap.is_some_and(|gap| gap <= GAP_BYTES_MAX)
                    && pair[1].bytes.end - start <= SPAN_BYTES_MAX
            };
            let count = 1 + records.windows(2).take_while(is_near).count();
            records.split_off(..count).map(Self)
        })
    }

    pub(crate) fn file(self) -> u32 {
        self.0[0].file
    }

    /// The number of records.
    pub(crate) fn len(self) -> usize {
        self.0.len()
    }

    /// The part of the file to read.
    pub(crate) fn bytes(self) -> Range<u64> {
        self.0[0].bytes.start..self.0[self.0.len() - 1].bytes.end
    }

    pub(crate) fn locations(self) -> &'a [Location] {
        self.0
    }

    /// Splits the span into two halves; `None` if it has only one record.
    pub(crate) fn halves(self) -> Option<[Self; 2]> {
        let (first, second) = self.0.split_at(self.0.len() / 2);
        (!first.is_empty()).then_some([Self(first), Self(second)])
    }

    /// The value of each record in `content`, which was read from [`Self::bytes`].
    pub(crate) fn values(self, content: &[u8]) -> impl Iterator<Item = (&'a Location, &[u8])> {
        let offset = move |position| (position - self.0[0].bytes.start) as usize;
        self.0
            .iter()
            .map(move |location| (location, &content[offset(location.bytes.start)..offset(location.bytes.end)]))
    }

    /// The records in `content` before the first damaged one.
    pub(crate) fn records(self, content: Vec<u8>) -> Vec<Record> {
        // A large record is alone in its span, and a copy would double its memory. The others are copied, because they
        // would keep the records of other logs between them in memory.
        if let [Location { segment: (partition, epoch), lsn, .. }] = *self.0 {
            return read_shared_record(partition, epoch, lsn, &content.into())
                .into_iter()
                .map(|(record, _)| record)
                .collect();
        }
        self.values(&content).map_while(|(location, value)| location.record(value)).collect()
    }
}
