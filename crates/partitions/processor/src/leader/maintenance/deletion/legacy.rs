//! Finds expired invocations while the state machine is older than version 7, which has no index by the time of expiry.
//!
//! The leader then reads all invocations again and again, and names the expired ones in its command. This is needed
//! only until the last node of a cluster is upgraded. Start at [`search`].

use std::ops::ControlFlow;

use abide_clock::Instant;
use abide_state_machine::proto::{self as state, Cleanup, Status};
use abide_state_machine::{Store, StoreError, expires_at, journal_expires_at, keys};
use abide_types::Timestamp;
use bytes::Bytes;
use prost::Message as _;

use super::sweep::Sweep;

/// Examines the next invocations, and returns the command that deletes the expired ones among them.
pub(super) fn search(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    time: Timestamp,
    now: Instant,
) -> Result<Option<Cleanup>, StoreError> {
    if !sweep.is_due(now, None) {
        return Ok(None);
    }
    let rows_max = sweep.deleted_rows_max();
    let mut expired = Vec::new();
    let mut rows = 0_u32;
    sweep.step(store, now, |key, value| {
        // A damaged row is skipped here. It stops the partition when it is used.
        if let (Some(id), Ok(row)) = (keys::parse_invocation(key), state::Invocation::decode(value.clone()))
            && row.status() == Status::Completed
        {
            let journal_only = time < expires_at(&row);
            if !journal_only || row.journal_length > 0 && journal_expires_at(&row) <= time {
                expired.push(state::Expired { id: Bytes::from(id), incarnation: row.incarnation, journal_only });
                rows = rows.saturating_add(row.journal_length - row.packed_entries + 1);
            }
        }
        if rows < rows_max {
            ControlFlow::Continue(())
        } else {
            // The command may delete only a part of this invocation, so the next step begins with it again.
            ControlFlow::Break(())
        }
    })?;
    Ok((!expired.is_empty()).then_some(Cleanup { expired, rows_max, ..Cleanup::default() }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_state_machine::keys::Table;
    use abide_types::{InvocationId, PartitionKey};

    use super::super::sweep::BYTES_A_STEP;
    use super::*;
    use crate::leader::tests::MemoryRows;
    use crate::limits::ProcessorOptions;

    fn key(number: u64) -> Bytes {
        keys::invocation(&InvocationId::new(PartitionKey(number), [0; 16]))
    }

    /// The invocations that the next step finds, when all completed ones have expired.
    fn found(sweep: &mut Sweep<'_>, rows: &MemoryRows) -> usize {
        while !sweep.is_due(sweep.next_step(), None) {}
        let cleanup = search(sweep, rows, Timestamp(u64::MAX), sweep.next_step());
        cleanup.unwrap().unwrap_or_default().expired.len()
    }

    #[test]
    fn a_step_of_the_search_ends_after_a_large_row() {
        let mut rows = MemoryRows::default();
        for number in 1..=2 {
            let row = state::Invocation {
                idempotency_key: Some("k".repeat(BYTES_A_STEP)),
                status: Status::Completed.into(),
                ..Default::default()
            };
            rows.put(key(number), row.encode_to_vec().into());
        }
        let options = ProcessorOptions::default();
        let mut sweep = Sweep::new(Table::Invocation, &options, abide_clock::now());
        for _ in 1..=2 {
            assert_eq!(found(&mut sweep, &rows), 1);
        }
        assert_eq!(sweep.position(), None);
    }

    #[test]
    fn a_step_of_the_search_deletes_a_limited_number_of_rows() {
        let mut rows = MemoryRows::default();
        let row = |journal_length| state::Invocation {
            journal_length,
            status: Status::Completed.into(),
            ..Default::default()
        };
        let options = ProcessorOptions::default();
        for number in 1..=3 {
            let row = row(options.cleanup_deleted_rows_max / 2 + 1);
            rows.put(key(number), row.encode_to_vec().into());
        }
        let mut sweep = Sweep::new(Table::Invocation, &options, abide_clock::now());
        assert_eq!(found(&mut sweep, &rows), 2);
        rows.delete(key(1));
        rows.put(key(2), row(1).encode_to_vec().into());
        assert_eq!(found(&mut sweep, &rows), 2, "the rest of the second one, and the third one");
    }
}
