//! The invariants that hold for a [`Sequencer`] after each of its steps.

use super::{Replica, Sequencer};

impl Sequencer {
    /// Checks how all positions are ordered, and that a write quorum has what is committed. Tests and the simulation
    /// call it after every step.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        let base = self.base;
        let committed = self.committed;
        let next = self.next();
        assert!([base, self.window_first, committed, next].is_sorted(), "uncommitted records are in memory: {self:?}");
        assert!(self.trimmed <= committed, "only committed records are trimmed: {self:?}");
        assert!(self.published || committed == base, "nothing is committed before the segment is published: {self:?}");
        // When a replica loses its disk, the sequencer forgets its acknowledgements, but the records stay committed.
        let has_stored = |replica: &&Replica| replica.has_lost_disk || replica.votes() && committed <= replica.acked;
        assert!(
            committed == base || self.write_quorum <= self.replicas.iter().filter(has_stored).count(),
            "a write quorum of voters has acknowledged the committed records: {self:?}"
        );
        assert!(
            !self.published || self.quorum_tail().is_none_or(|tail| tail <= committed),
            "records on a write quorum are committed: {self:?}"
        );
        let mut lsn = self.window_first;
        let mut bytes = self.dropped_bytes;
        for held in &self.window {
            bytes += held.record.weight() as u64;
            assert_eq!(
                (held.record.epoch(), held.record.lsn(), held.bytes),
                (self.epoch, lsn, bytes),
                "the records in memory are contiguous"
            );
            lsn = lsn.next();
        }
        for replica in &self.replicas {
            assert!(
                [base, replica.acked, next].is_sorted() && [base, replica.sent, next].is_sorted(),
                "a stream is within the segment [{base}, {next}): {replica:?}"
            );
            assert!(replica.sent_commit <= committed, "no replica learns of a commit beyond {committed}: {replica:?}");
            let read = replica.fetched.as_ref().and_then(|records| records.first());
            assert!(
                read.is_none_or(|first| first.lsn() == replica.sent),
                "records that were read for a replica continue its stream: {replica:?}"
            );
        }
    }
}
