//! Decides when a partition that has become idle is flushed early.
//!
//! A flush frees memory, shortens the replay after a crash and lets the log be trimmed. Small files cause more compactions,
//! so a busy node flushes only partitions with many changes for their size. Start at [`Idle::is_worth_a_flush`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Lsn;
use parking_lot::Mutex;

/// A partition or node is idle after this time without a record.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Fewer changes are never worth an early flush, and more always are.
const BYTES_MIN: usize = 256 << 10;
const BYTES_MAX: usize = 4 << 20;
/// In between, a busy node flushes those that amount to this fraction of the table files, which a compaction would rewrite.
const TABLES_DIVISOR: usize = 4;
/// The time between two early flushes of a busy node. Many partitions become idle together, and calls would wait for them all.
const PAUSE: Duration = Duration::from_millis(500);

/// What the partitions of a node have done last.
#[derive(Default)]
pub(crate) struct Activity {
    /// When one was seen to have applied a record.
    applied_at: Mutex<Option<Instant>>,
    /// When one was flushed early while others were busy.
    flushed_at: Mutex<Option<Instant>>,
}

impl Activity {
    fn take_turn(&self, now: Instant) -> bool {
        let mut flushed_at = self.flushed_at.lock();
        let is_free = flushed_at.is_none_or(|at| at + PAUSE <= now);
        if is_free {
            *flushed_at = Some(now);
        }
        is_free
    }
}

/// The last record of one partition, and when it was first seen.
pub(crate) struct Idle {
    applied: Lsn,
    since: Instant,
}

impl Idle {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            applied: Lsn::ZERO,
            since: now,
        }
    }

    /// Whether to flush `unflushed` bytes now. `table_bytes` returns the size of the partition's table files. Call it at intervals.
    pub(crate) fn is_worth_a_flush(
        &mut self,
        applied: Lsn,
        unflushed: usize,
        table_bytes: impl FnOnce() -> usize,
        node: &Activity,
        now: Instant,
    ) -> bool {
        let mut applied_at = node.applied_at.lock();
        if self.applied != applied {
            (self.applied, self.since, *applied_at) = (applied, now, Some(now));
        }
        let is_node_busy = applied_at.is_some_and(|at| now < at + IDLE_AFTER);
        drop(applied_at);
        if now < self.since + IDLE_AFTER || unflushed < BYTES_MIN {
            return false;
        }
        !is_node_busy
            || BYTES_MAX.min(table_bytes() / TABLES_DIVISOR) <= unflushed && node.take_turn(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy_at(now: Instant) -> Activity {
        Activity {
            applied_at: Mutex::new(Some(now)),
            ..Activity::default()
        }
    }

    #[test]
    fn only_a_busy_node_pauses_between_early_flushes() {
        let start = abide_clock::now();
        let now = start + IDLE_AFTER;
        let flushes = |node: Activity| {
            [now, now + PAUSE / 2, now + PAUSE]
                .map(|at| Idle::new(start).is_worth_a_flush(Lsn::ZERO, BYTES_MAX, || 0, &node, at))
        };
        assert_eq!(flushes(busy_at(now)), [true, false, true]);
        assert_eq!(flushes(Activity::default()), [true; 3]);
    }

    #[test]
    fn few_changes_of_a_large_partition_are_flushed_only_when_the_whole_node_is_idle() {
        let (node, start) = (Activity::default(), abide_clock::now());
        let (mut idle, mut busy) = (Idle::new(start), Idle::new(start));
        let large = || usize::MAX;
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MAX, large, &node, start));
        let now = start + IDLE_AFTER;
        assert!(!busy.is_worth_a_flush(Lsn(1), BYTES_MAX, large, &node, now));
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MAX - 1, large, &node, now));
        assert!(idle.is_worth_a_flush(Lsn(1), BYTES_MAX, large, &node, now));
        assert!(idle.is_worth_a_flush(Lsn(1), BYTES_MIN, large, &node, now + IDLE_AFTER));
    }

    #[test]
    fn a_smaller_partition_is_flushed_after_fewer_changes() {
        let start = abide_clock::now();
        let (mut idle, now) = (Idle::new(start), start + IDLE_AFTER);
        for (tables, enough) in [(0, BYTES_MIN), (4 << 20, 1 << 20)] {
            let busy = busy_at(now);
            let flushes = |bytes| idle.is_worth_a_flush(Lsn::ZERO, bytes, || tables, &busy, now);
            assert_eq!([enough - 1, enough].map(flushes), [false, true]);
        }
    }
}
