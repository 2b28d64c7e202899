//! Tracks the approximate sizes of the records that one log has stored since the log server started. To save memory,
//! consecutive small records share one entry.

use std::collections::VecDeque;
use std::ops::Range;

use abide_log::Record;
use abide_types::Lsn;

/// A group takes further records until it reaches this size.
const GROUP_BYTES: u64 = 64 << 10;

/// Groups of records in the order in which they were stored: for each group, the LSN of its last record and its total
/// size.
#[derive(Default)]
pub(crate) struct RecordSizes(VecDeque<(Lsn, u64)>);

impl RecordSizes {
    pub(crate) fn add(&mut self, record: &Record) {
        let lsn = record.lsn();
        let weight = record.weight() as u64;
        match self.0.back_mut() {
            Some((last, bytes)) if *bytes < GROUP_BYTES => {
                *last = lsn;
                *bytes += weight;
            }
            _ => self.0.push_back((lsn, weight)),
        }
    }

    /// Forgets the records before `first`.
    pub(crate) fn trim(&mut self, first: Lsn) {
        self.0.retain(|(last, _)| first <= *last);
    }

    /// The size of the groups that end in `records`.
    pub(crate) fn bytes(&self, records: &Range<Lsn>) -> u64 {
        let groups = self.0.iter().filter(|(last, _)| records.contains(last));
        groups.map(|(_, bytes)| bytes).sum()
    }
}
