//! Decides when a partition that has become idle is flushed early.
//!
//! A flush frees memory, shortens the replay after a crash and lets the log be trimmed. Start at [`Idle::is_worth_a_flush`].

use std::time::Duration;

use abide_clock::Instant;
use abide_types::Lsn;

/// A partition is idle after this time without a record.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Fewer changes wait for the regular flush, because small files cause more compactions.
const BYTES_MIN: usize = 256 << 10;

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
        now: Instant,
    ) -> bool {
        if self.applied != applied {
            (self.applied, self.since) = (applied, now);
        }
        self.since + IDLE_AFTER <= now && BYTES_MIN <= unflushed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_changes_are_flushed_when_no_further_record_arrives() {
        let start = abide_clock::now();
        let (mut idle, later) = (Idle::new(start), start + IDLE_AFTER);
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MIN, start));
        assert!(!idle.is_worth_a_flush(Lsn(1), BYTES_MIN - 1, later));
        assert!(idle.is_worth_a_flush(Lsn(1), BYTES_MIN, later));
        assert!(!idle.is_worth_a_flush(Lsn(2), BYTES_MIN, later));
    }
}
