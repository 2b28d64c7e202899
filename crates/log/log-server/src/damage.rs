//! What a log server knows about damage on its disk. Readers and the scrubber report damage here, and the status of
//! each log shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_types::{Lsn, PartitionId};
use parking_lot::Mutex;

use crate::index::{RecordRange, SegmentId};

/// The maximum number of failed reads that are remembered. A few suffice, because each one makes the scrubber check the
/// whole file.
const SUSPECTS_MAX: usize = 64;
/// How long the status reports a repair. Operators should see it, because a disk that has lost data can be about to
/// fail.
const RESTORED_SHOWN_FOR: Duration = Duration::from_secs(60 * 60);

/// The damage of all logs.
#[derive(Default)]
pub(crate) struct Damage(Mutex<State>);

#[derive(Default)]
struct State {
    suspects: BTreeSet<(SegmentId, Lsn)>,
    damaged: BTreeMap<PartitionId, u64>,
    /// For each log, the time of its last repair, and the number of records that recent repairs have restored.
    restored: BTreeMap<PartitionId, (Instant, u64)>,
}

impl Damage {
    /// Notes a *suspect*: a record that a reader could not read. The scrubber checks it later.
    pub(crate) fn suspect(&self, segment: SegmentId, lsn: Lsn) {
        let suspects = &mut self.0.lock().suspects;
        if suspects.len() < SUSPECTS_MAX {
            suspects.insert((segment, lsn));
        }
    }

    /// The records that readers could not read since the last call.
    pub(crate) fn take_suspects(&self) -> BTreeSet<(SegmentId, Lsn)> {
        std::mem::take(&mut self.0.lock().suspects)
    }

    /// Replaces the number of damaged records of each log with the number in `ranges`.
    pub(crate) fn set_damaged(&self, ranges: &[RecordRange]) {
        let mut damaged = BTreeMap::new();
        for range in ranges {
            *damaged.entry(range.segment.0).or_default() += range.len();
        }
        self.0.lock().damaged = damaged;
    }

    /// The number of damaged records of a log that are not restored yet.
    pub(crate) fn damaged(&self, log: PartitionId) -> u64 {
        self.0.lock().damaged.get(&log).copied().unwrap_or(0)
    }

    pub(crate) fn add_restored(&self, log: PartitionId, records: u64) {
        let records = self.restored_recently(log) + records;
        self.0.lock().restored.insert(log, (now(), records));
    }

    /// The number of restored records of a log; 0 if the last repair was more than an hour ago.
    pub(crate) fn restored_recently(&self, log: PartitionId) -> u64 {
        let restored = self.0.lock().restored.get(&log).copied();
        let recent = restored.filter(|(at, _)| now() < *at + RESTORED_SHOWN_FOR);
        recent.map_or(0, |(_, records)| records)
    }
}
