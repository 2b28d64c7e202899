//! Finds completed invocations whose retention period has passed, some rows at a time.

use std::ops::ControlFlow;

use abide_clock::Instant;
use abide_state_machine::proto::{self as state, Purge, Status};
use abide_state_machine::{Store, StoreError, expires_at, journal_expires_at, keys};
use abide_types::Timestamp;
use bytes::Bytes;
use prost::Message as _;

use super::sweep::Sweep;

/// Examines the next invocations, and returns the command that deletes the expired ones among them.
pub(super) fn step(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    time: Timestamp,
    now: Instant,
) -> Result<Option<Purge>, StoreError> {
    let rows_max = sweep.deleted_rows_max();
    let mut expired = Vec::new();
    let mut deleted = 0_u32;
    sweep.step(store, now, |key, value| {
        // A damaged row is skipped here. It stops the partition when it is used.
        if let (Some(id), Ok(row)) = (
            keys::parse_invocation(key),
            state::Invocation::decode(value.clone()),
        ) && row.status() == Status::Completed
        {
            let whole = expires_at(&row) <= time;
            let journal = row.journal_length > 0 && journal_expires_at(&row) <= time;
            if whole || journal {
                expired.push(state::Expired {
                    id: Bytes::from(id),
                    incarnation: row.incarnation,
                    journal_only: !whole,
                });
                let more = row.journal_length.saturating_add(row.event_count);
                deleted = more.saturating_add(deleted).saturating_add(1);
                if rows_max <= deleted {
                    // Part of this invocation may remain, so the next step begins with it.
                    return ControlFlow::Break(());
                }
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok((!expired.is_empty()).then_some(Purge { expired, rows_max }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::time::Duration;

    use abide_state_machine::keys::Table;
    use abide_types::{InvocationId, PartitionKey};

    use super::super::sweep::BYTES_A_STEP;
    use super::*;
    use crate::leader::tests::MemoryRows;
    use crate::limits::ProcessorOptions;

    /// The number of invocations that the next step finds, when all have expired.
    fn found(sweep: &mut Sweep<'_>, rows: &MemoryRows) -> usize {
        let purge = step(sweep, rows, Timestamp(u64::MAX), sweep.next_step());
        purge.unwrap().map_or(0, |purge| purge.expired.len())
    }

    #[test]
    fn a_step_ends_after_a_large_row() {
        let mut rows = MemoryRows::default();
        for number in 1..=2 {
            let row = state::Invocation {
                idempotency_key: Some("k".repeat(BYTES_A_STEP)),
                status: Status::Completed.into(),
                ..Default::default()
            };
            let id = InvocationId::new(PartitionKey(number), [0; 16]);
            rows.put(keys::invocation(&id), row.encode_to_vec().into());
        }
        let options = ProcessorOptions::default();
        let mut sweep = Sweep::new(Table::Invocation, &options, abide_clock::now());
        for _ in 1..=2 {
            assert_eq!(found(&mut sweep, &rows), 1);
        }
        assert!(!sweep.is_walking());
    }

    #[test]
    fn the_first_walk_begins_soon_and_a_step_deletes_a_limited_number_of_rows() {
        let mut rows = MemoryRows::default();
        let key = |number| {
            let id = InvocationId::new(PartitionKey(number), [0; 16]);
            keys::invocation(&id)
        };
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
        let now = abide_clock::now();
        let mut sweep = Sweep::new(Table::Invocation, &options, now);
        assert!(sweep.next_step() <= now + Duration::from_secs(60));
        assert_eq!(found(&mut sweep, &rows), 2);
        rows.delete(key(1));
        rows.put(key(2), row(1).encode_to_vec().into());
        assert_eq!(
            found(&mut sweep, &rows),
            2,
            "the rest of the second one, and the third one"
        );
    }
}
