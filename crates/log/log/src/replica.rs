//! The rules of a log server for one log, without I/O.
//!
//! The server keeps one [`ReplicaLog`] per log, asks it for a decision, and makes that decision
//! durable before it replies. A failed write ends the process, so that the state in memory never
//! differs from what was promised. Start at [`ReplicaLog::append`].

use std::collections::BTreeMap;

use abide_types::{Epoch, Lsn};

use crate::chain::RecoveryMark;
use crate::message::{AppendOutcome, FenceOutcome, Refusal};

/// The state of one log on one log server.
///
/// Invariant: each segment is contiguous from its base or the trim point up to its tail. Segments
/// are identified by epoch and never merged, because the takeover that wrote one may never have
/// been published.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ReplicaLog {
    promised: Epoch,
    trimmed: Lsn,
    segments: BTreeMap<Epoch, StoredSegment>,
}

/// The stored range of one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StoredSegment {
    /// The first LSN of the segment.
    pub base: Lsn,
    /// The next LSN to be stored.
    pub tail: Lsn,
    /// The commit position announced by the leader. It may be ahead of the local tail.
    pub committed: Lsn,
}

/// The decision about an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Reject the append with this outcome. Nothing changes.
    Answer(AppendOutcome),
    /// Make the records durable, then acknowledge all records below `tail`.
    Store {
        /// Number of leading records that are already stored or trimmed.
        skip: usize,
        /// The tail afterwards.
        tail: Lsn,
        /// Whether the promised epoch increases.
        promise: bool,
        /// Whether this append creates the segment.
        opens: bool,
    },
}

impl ReplicaLog {
    /// Restores the state from disk. The caller has checked that `base <= tail` for each segment.
    pub fn restored(promised: Epoch, trimmed: Lsn, segments: BTreeMap<Epoch, StoredSegment>) -> Self {
        Self { promised, trimmed, segments }
    }

    /// Appends below this epoch are rejected.
    pub fn promised(&self) -> Epoch {
        self.promised
    }

    /// All records below were committed and deleted.
    pub fn trim_point(&self) -> Lsn {
        self.trimmed
    }

    /// The segments, by epoch.
    pub fn segments(&self) -> &BTreeMap<Epoch, StoredSegment> {
        &self.segments
    }

    /// The tail of a segment. Trimmed records count as stored, because they were committed.
    pub fn tail(&self, epoch: Epoch) -> Option<Lsn> {
        let segment = self.segments.get(&epoch)?;
        Some(segment.tail.max(self.trimmed))
    }

    /// The commit position of the segment of `epoch`. The position of another epoch does not count,
    /// because its segment may contain other records at the same LSNs.
    pub fn committed(&self, epoch: Epoch) -> Lsn {
        let heard = self.segments.get(&epoch).map(|segment| segment.committed);
        heard.unwrap_or(Lsn::ZERO).max(self.trimmed)
    }

    /// Decides on an append of `count` records from `first` on.
    pub fn append(&mut self, epoch: Epoch, base: Lsn, first: Lsn, count: usize, committed: Lsn) -> Admission {
        if epoch < self.promised {
            return Admission::Answer(AppendOutcome::Fenced { promised: self.promised });
        }
        let known = self.segments.get(&epoch).copied();
        if known.is_some_and(|segment| segment.base != base) || base < Lsn::FIRST || first < base {
            return Admission::Answer(AppendOutcome::Refused(Refusal::BaseConflict));
        }
        let opens = known.is_none();
        let mut segment = known.unwrap_or(StoredSegment { base, tail: base, committed: Lsn::ZERO });
        let tail = segment.tail.max(self.trimmed);
        // A probe without records claims the position after the last sent record, so it also
        // detects losses.
        if tail < first {
            return Admission::Answer(AppendOutcome::Gap { tail });
        }
        let end = first.advance(count as u64);
        segment.committed = segment.committed.max(committed);
        segment.tail = tail.max(end);
        self.segments.insert(epoch, segment);
        let promise = self.promised < epoch;
        self.promised = epoch;
        Admission::Store {
            skip: usize::try_from(first.until(tail)).map_or(count, |held| held.min(count)),
            tail: segment.tail,
            promise,
            opens,
        }
    }

    /// Records the commit position of a stored segment. Returns false if the segment is unknown or fenced.
    pub fn note_commit(&mut self, epoch: Epoch, base: Lsn, committed: Lsn) -> bool {
        match self.segments.get_mut(&epoch) {
            Some(segment) if self.promised <= epoch && segment.base == base => {
                segment.committed = segment.committed.max(committed);
                true
            }
            _ => false,
        }
    }

    /// Whether this replica has missed `recovery`, and has trimmed records that the recovery replaced. A recovery is a
    /// takeover without a fence quorum.
    ///
    /// Trimmed records count as stored, so the replica would acknowledge their replacements without storing them. For
    /// example, it has trimmed below LSN 100, and the recovery writes new records from LSN 80 on. [`Self::rewind`] must
    /// therefore precede any other request.
    pub fn has_missed(&self, recovery: RecoveryMark) -> bool {
        !self.has_reached(recovery.epoch) && recovery.at < self.trimmed
    }

    /// Whether this replica has stored the segment of `epoch`, or has gone past it. Until then, its trim point says
    /// nothing about that segment, which a recovery may have begun further back.
    pub fn has_reached(&self, epoch: Epoch) -> bool {
        // A trim never deletes the segment of the promised epoch.
        epoch < self.promised || self.segments.contains_key(&epoch)
    }

    /// Lowers the trim point to where a published recovery began. The chain ends the older segments
    /// there, so their deleted records are never read.
    pub fn rewind(&mut self, recovery: RecoveryMark) {
        assert!(self.has_missed(recovery), "other trim points stand for acknowledged records");
        self.trimmed = recovery.at;
    }

    /// Promises to reject appends below `epoch`. The caller must make the promise durable before it
    /// replies.
    pub fn fence(&mut self, epoch: Epoch, segment: Epoch) -> FenceOutcome {
        if epoch < self.promised {
            return FenceOutcome::Refused { promised: self.promised };
        }
        self.promised = epoch;
        let newest = self.segments.range(..epoch).next_back();
        FenceOutcome::Promised {
            tail: self.tail(segment),
            committed: self.committed(segment),
            trimmed: self.trimmed,
            newest: newest.map_or(Epoch(0), |(newest, _)| *newest),
        }
    }

    /// Deletes all records below `trimmed`. Returns whether the trim point has moved, and the epochs of the deleted
    /// segments. A segment is deleted when it is empty and fenced, so that it can no longer grow.
    pub fn trim(&mut self, trimmed: Lsn) -> (bool, Vec<Epoch>) {
        if trimmed <= self.trimmed {
            return (false, Vec::new());
        }
        self.trimmed = trimmed;
        let promised = self.promised;
        let dead: Vec<Epoch> = self
            .segments
            .iter()
            .filter(|(epoch, segment)| **epoch < promised && segment.tail <= trimmed)
            .map(|(epoch, _)| *epoch)
            .collect();
        for epoch in &dead {
            self.segments.remove(epoch);
        }
        (true, dead)
    }

    /// Checks how the positions are ordered. Tests and the simulation call it after every step.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        for (epoch, segment) in &self.segments {
            assert!(*epoch <= self.promised, "storing a segment promises its epoch: {self:?}");
            assert!([Lsn::FIRST, segment.base, segment.tail].is_sorted(), "a segment grows from its base: {self:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(log: &mut ReplicaLog, epoch: u64, base: u64, first: u64, count: usize) -> String {
        let admission = log.append(Epoch(epoch), Lsn(base), Lsn(first), count, Lsn(base));
        log.check_invariants();
        match admission {
            Admission::Answer(outcome) => format!("{outcome:?}"),
            Admission::Store { skip, tail, .. } => format!("skip {skip}, tail {tail}"),
        }
    }

    #[test]
    fn appends_must_be_contiguous() {
        let mut log = ReplicaLog::default();
        assert_eq!(append(&mut log, 1, 1, 1, 2), "skip 0, tail 3");
        assert_eq!(append(&mut log, 1, 1, 2, 3), "skip 1, tail 5");
        assert_eq!(append(&mut log, 1, 1, 1, 2), "skip 2, tail 5");
        assert_eq!(append(&mut log, 1, 1, 6, 1), "Gap { tail: Lsn(5) }");
        assert_eq!(append(&mut log, 1, 1, 9, 0), "Gap { tail: Lsn(5) }");
        assert_eq!(append(&mut log, 1, 1, 5, 0), "skip 0, tail 5");
        assert_eq!(append(&mut log, 1, 2, 5, 1), "Refused(BaseConflict)");
        assert_eq!(append(&mut log, 3, 4, 4, 1), "skip 0, tail 5");
        assert_eq!(append(&mut log, 1, 1, 5, 1), "Fenced { promised: Epoch(3) }");
        assert_eq!(log.tail(Epoch(1)), Some(Lsn(5)));
    }

    #[test]
    fn a_fence_is_remembered_and_returns_the_tail() {
        let mut log = ReplicaLog::default();
        append(&mut log, 1, 1, 1, 4);
        log.append(Epoch(1), Lsn(1), Lsn(5), 0, Lsn(3));
        let promised = |newest| FenceOutcome::Promised {
            tail: Some(Lsn(5)),
            committed: Lsn(3),
            trimmed: Lsn::ZERO,
            newest: Epoch(newest),
        };
        assert_eq!(log.fence(Epoch(4), Epoch(1)), promised(1));
        assert_eq!(log.fence(Epoch(4), Epoch(1)), promised(1), "a repeated fence");
        let refused = FenceOutcome::Refused { promised: Epoch(4) };
        assert_eq!(log.fence(Epoch(3), Epoch(1)), refused);
        assert_eq!(append(&mut log, 1, 1, 5, 1), "Fenced { promised: Epoch(4) }");
        assert_eq!(append(&mut log, 4, 3, 3, 2), "skip 0, tail 5");
        assert_eq!(log.fence(Epoch(6), Epoch(1)), promised(4));
    }

    #[test]
    fn trimmed_records_count_as_stored_and_committed() {
        let mut log = ReplicaLog::default();
        append(&mut log, 1, 1, 1, 4);
        assert_eq!(log.trim(Lsn(10)), (true, vec![]));
        assert_eq!(log.trim(Lsn(9)), (false, vec![]));
        assert_eq!(log.tail(Epoch(1)), Some(Lsn(10)));
        assert_eq!(append(&mut log, 1, 1, 8, 4), "skip 2, tail 12");
        log.fence(Epoch(2), Epoch(1));
        assert_eq!(log.trim(Lsn(12)), (true, vec![Epoch(1)]));
        assert_eq!(log.committed(Epoch(1)), Lsn(12));
    }
}
