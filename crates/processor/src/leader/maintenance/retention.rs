//! Finds completed invocations whose retention period has passed, some rows at a time.

use std::ops::ControlFlow;

use abide_clock::Instant;
use abide_state_machine::proto::{self as state, Purge, Status};
use abide_state_machine::{
    NAMES_INCOMPLETE, Store, StoreError, expires_at, journal_expires_at, keys, lacks_name, purge_at,
};
use abide_types::Timestamp;
use bytes::Bytes;
use prost::Message as _;

use super::expiring::Expiring;
use super::sweep::Sweep;

/// Examines the next invocations, and returns the command that deletes the expired ones among them.
pub(super) fn step(
    sweep: &mut Sweep<'_>,
    expiring: &mut Expiring,
    store: &dyn Store,
    time: Timestamp,
    now: Instant,
) -> Result<Option<Purge>, StoreError> {
    let rows_max = sweep.deleted_rows_max();
    let mut expired = Vec::new();
    let mut deleted = 0_u32;
    if !sweep.is_walking() {
        *expiring = Expiring::default();
        let names = store.get(&keys::table_start(keys::Table::Name))?;
        expiring.completes_names = names.as_deref() == Some(NAMES_INCOMPLETE);
    }
    sweep.step(store, now, |key, value| {
        // A damaged row is skipped here. It stops the partition when it is used.
        let (Some(id), Ok(row)) = (
            keys::parse_invocation(key),
            state::Invocation::decode(value.clone()),
        ) else {
            return ControlFlow::Continue(());
        };
        expiring.completes_names &= !lacks_name(&row);
        let whole = expires_at(&row) <= time;
        let journal = row.journal_length > 0 && journal_expires_at(&row) <= time;
        if row.status() != Status::Completed {
            expiring.add_unfinished();
        } else if whole || journal {
            if !whole {
                expiring.add(expires_at(&row));
            }
            expired.push(state::Expired {
                id: Bytes::from(id),
                incarnation: row.incarnation,
                journal_only: !whole,
            });
            let journal_rows = row.journal_length.saturating_sub(row.packed_entries);
            let more = journal_rows.saturating_add(row.event_count);
            deleted = more.saturating_add(deleted).saturating_add(1);
            if rows_max <= deleted {
                // Part of this invocation may remain, so the next step begins with it.
                return ControlFlow::Break(());
            }
        } else {
            expiring.add(purge_at(&row));
        }
        ControlFlow::Continue(())
    })?;
    let completes_names = expiring.completes_names && !sweep.is_walking();
    Ok((!expired.is_empty() || completes_names).then_some(Purge {
        expired,
        rows_max,
        completes_names,
    }))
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
        let (expiring, now) = (&mut Expiring::default(), sweep.next_step());
        let purge = step(sweep, expiring, rows, Timestamp(u64::MAX), now);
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
