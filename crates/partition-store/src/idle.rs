//! Decides when a partition that has become idle is flushed early.
//!
//! A flush frees memory, shortens the replay after a crash and lets the log be trimmed. Small files cause more compactions,
//! so a busy node flushes only partitions with many changes. Start at [`Idle::is_worth_a_flush`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Lsn;
use parking_lot::Mutex;

/// A partition or node is idle after this time without a record.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// The changes that are worth a flush while other partitions are busy, and while none is.
const BYTES_MIN: usize = 4 << 20;
const BYTES_MIN_ON_IDLE_NODE: usize = 256 << 10;

/// When any partition of the node was last seen to have applied a record.
pub(crate) type Activity = Mutex<Option<Instant>>;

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

    /// Whether to flush `unflushed` bytes now. Call it at intervals.
    pub(crate) fn is_worth_a_flush(
        &mut self,
        applied: Lsn,
        unflushed: usize,
        node: &Activity,
        now: Instant,
    ) -> bool {
        let mut node = node.lock();
        if self.applied != applied {
            (self.applied, self.since, *node) = (applied, now, Some(now));
        }
        let bytes_min = match node.is_some_and(|at| now < at + IDLE_AFTER) {
            true => BYTES_MIN,
            false => BYTES_MIN_ON_IDLE_NODE,
        };
        self.since + IDLE_AFTER <= now && bytes_min <= unflushed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_changes_are_flushed_only_when_the_whole_node_is_idle() {
        let (node, start) = (Activity::default(), abide_clock::now());
        let (mut idle, mut busy) = (Idle::new(start), Idle::new(start));
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MIN, &node, start));
        let now = start + IDLE_AFTER;
        assert!(!busy.is_worth_a_flush(Lsn(1), BYTES_MIN, &node, now));
        assert!(idle.is_worth_a_flush(Lsn(1), BYTES_MIN, &node, now));
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MIN - 1, &node, now));
        assert!(idle.is_worth_a_flush(Lsn(1), BYTES_MIN - 1, &node, now + IDLE_AFTER));
    }
}
