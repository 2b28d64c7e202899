//! Decides when the partitions of a node that has become idle are flushed early.
//!
//! A flush frees memory, shortens the replay after a crash and lets the log be trimmed. It also brings the next
//! compaction closer, which rewrites many rows. A partition is therefore flushed early only if the whole node is idle.
//! A pause of its own is not enough: the partitions of a busy node take turns, so each pauses most of the time. Start
//! at [`Idle::is_worth_a_flush`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_types::{Lsn, PartitionId};

/// A node is idle when no partition with at least [`BYTES_MIN`] unflushed bytes has applied a record for this long.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// A partition with fewer unflushed bytes waits for its regular flush, because small files cause more compactions.
const BYTES_MIN: usize = 256 << 10;

/// Detects that a node is idle. `applied` has the last record of each partition with many unflushed bytes, and `since`
/// is when one of these records last changed.
#[derive(Default)]
pub(crate) struct Idle {
    applied: BTreeMap<PartitionId, Lsn>,
    since: Option<Instant>,
}

impl Idle {
    /// Returns `true` if the node is idle and the partition has enough `unflushed` bytes for an early flush. Call it
    /// regularly for each partition, because the calls also track the activity of the node.
    pub(crate) fn is_worth_a_flush(
        &mut self,
        partition: PartitionId,
        applied: Lsn,
        unflushed: usize,
        now: Instant,
    ) -> bool {
        if unflushed < BYTES_MIN {
            return false;
        }
        if self.applied.insert(partition, applied) != Some(applied) {
            self.since = Some(now);
        }
        self.since.is_some_and(|since| since + IDLE_AFTER <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_changes_are_flushed_when_no_partition_gets_more_of_them() {
        let mut idle = Idle::default();
        let start = abide_clock::now();
        let mut flushes = |pauses, partition, applied, unflushed| {
            let now = start + pauses * IDLE_AFTER;
            idle.is_worth_a_flush(PartitionId(partition), Lsn(applied), unflushed, now)
        };
        assert!(!flushes(0, 0, 1, BYTES_MIN));
        // The next partition has its turn.
        assert!(!flushes(1, 1, 1, BYTES_MIN));
        assert!(!flushes(1, 0, 1, BYTES_MIN));
        // A trickle keeps no other partition waiting.
        assert!(!flushes(2, 2, 1, BYTES_MIN - 1));
        assert!(flushes(2, 0, 1, BYTES_MIN));
        assert!(flushes(2, 1, 1, BYTES_MIN));
        assert!(!flushes(2, 1, 2, BYTES_MIN));
    }
}
