//! Finds completed invocations whose retention period has passed, some rows at a time.

use std::ops::ControlFlow;

use abide_clock::Instant;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Purge, Status};
use abide_state_machine::{
    NAMES_INCOMPLETE, Store, StoreError, expires_at, journal_expires_at, lacks_name, purge_at,
};
use abide_types::Timestamp;
use bytes::Bytes;
use prost::Message as _;

use super::expiring::Expiring;
use super::sweep::Sweep;
use crate::limits::ProcessorOptions;

/// The search for expired invocations.
pub(super) struct Retention<'a> {
    pub(super) sweep: Sweep<'a>,
    /// Whether the table of names was incomplete when the walk began, and has all that it has found.
    completes_names: bool,
}

impl<'a> Retention<'a> {
    pub(super) fn new(options: &'a ProcessorOptions, now: Instant) -> Self {
        Self {
            sweep: Sweep::new(Table::Invocation, options, now),
            completes_names: false,
        }
    }

    /// Examines the next invocations, and returns the command that deletes the expired ones among them.
    pub(super) fn step(
        &mut self,
        expiring: &mut Expiring,
        store: &dyn Store,
        time: Timestamp,
        now: Instant,
    ) -> Result<Option<Purge>, StoreError> {
        let rows_max = self.sweep.deleted_rows_max();
        let mut expired = Vec::new();
        let (mut read, mut deleted) = (0, 0_u32);
        if !self.sweep.is_walking() {
            *expiring = Expiring::default();
            let names = store.get(&keys::table_start(Table::Name))?;
            self.completes_names = names.as_deref() == Some(NAMES_INCOMPLETE);
        }
        self.sweep.step(store, now, |key, value| {
            read += 1;
            // A damaged row is skipped here. It stops the partition when it is used.
            let (Some(id), Ok(row)) = (
                keys::parse_invocation(key),
                state::Invocation::decode(value.clone()),
            ) else {
                return ControlFlow::Continue(());
            };
            self.completes_names &= !lacks_name(&row);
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
        self.sweep.adapt(!expired.is_empty());
        self.sweep.pace(expired.len(), read);
        let completes_names = self.completes_names && !self.sweep.is_walking();
        Ok((!expired.is_empty() || completes_names).then_some(Purge {
            expired,
            rows_max,
            completes_names,
        }))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::time::Duration;

    use abide_types::{InvocationId, PartitionKey};

    use super::super::sweep::BYTES_A_STEP;
    use super::*;
    use crate::leader::tests::MemoryRows;

    fn key(number: u64) -> Bytes {
        keys::invocation(&InvocationId::new(PartitionKey(number), [0; 16]))
    }

    /// The command of the next step, when all completed invocations have expired.
    fn step(search: &mut Retention<'_>, rows: &MemoryRows) -> Purge {
        let (expiring, now) = (&mut Expiring::default(), search.sweep.next_step());
        let purge = search.step(expiring, rows, Timestamp(u64::MAX), now);
        purge.unwrap().unwrap_or_default()
    }

    fn found(search: &mut Retention<'_>, rows: &MemoryRows) -> usize {
        step(search, rows).expired.len()
    }

    #[test]
    fn steps_are_short_while_they_find_nothing() {
        let mut rows = MemoryRows::default();
        for number in 0..2000 {
            let mut row = state::Invocation::default();
            if 500 <= number {
                row.set_status(Status::Completed);
            }
            rows.put(key(number), row.encode_to_vec().into());
        }
        let options = ProcessorOptions::default();
        let mut search = Retention::new(&options, abide_clock::now());
        let steps = [(); 3].map(|()| found(&mut search, &rows));
        assert_eq!(steps, [0, 32, 500]);
    }

    #[test]
    fn a_walk_is_faster_the_more_has_expired() {
        let options = ProcessorOptions::default();
        for (one_of, intervals) in [(1, 1), (4, 1), (5, 4), (10, 10), (500, 15)] {
            let mut rows = MemoryRows::default();
            for number in 0..1000 {
                let mut row = state::Invocation::default();
                if number % one_of == 0 {
                    row.set_status(Status::Completed);
                }
                rows.put(key(number), row.encode_to_vec().into());
            }
            let mut search = Retention::new(&options, abide_clock::now());
            let begun = search.sweep.next_step();
            assert_ne!(found(&mut search, &rows), 0);
            let pause = search.sweep.next_step() - begun;
            assert_eq!(pause, options.cleanup_step_interval * intervals, "{one_of}");
        }
    }

    #[test]
    fn the_names_are_complete_when_a_whole_walk_has_found_none_missing() {
        let mut rows = MemoryRows::default();
        rows.put(keys::table_start(Table::Name), NAMES_INCOMPLETE.into());
        let unnamed = state::Invocation {
            idempotency_key: Some("from an earlier version".into()),
            ..Default::default()
        };
        rows.put(key(1), unnamed.encode_to_vec().into());
        rows.put(key(2), Bytes::new());
        rows.put(key(3), Bytes::new());
        let options = ProcessorOptions {
            cleanup_rows_max: 1,
            ..ProcessorOptions::default()
        };
        let mut search = Retention::new(&options, abide_clock::now());
        let steps = [(); 3].map(|()| step(&mut search, &rows).completes_names);
        assert_eq!(steps, [false; 3]);
        rows.delete(key(1));
        let steps = [(); 2].map(|()| step(&mut search, &rows).completes_names);
        assert_eq!(steps, [false, true]);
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
            rows.put(key(number), row.encode_to_vec().into());
        }
        let options = ProcessorOptions::default();
        let mut search = Retention::new(&options, abide_clock::now());
        for _ in 1..=2 {
            assert_eq!(found(&mut search, &rows), 1);
        }
        assert!(!search.sweep.is_walking());
    }

    #[test]
    fn the_first_walk_begins_soon_and_a_step_deletes_a_limited_number_of_rows() {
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
        let now = abide_clock::now();
        let mut search = Retention::new(&options, now);
        assert!(search.sweep.next_step() <= now + Duration::from_secs(60));
        assert_eq!(found(&mut search, &rows), 2);
        rows.delete(key(1));
        rows.put(key(2), row(1).encode_to_vec().into());
        assert_eq!(
            found(&mut search, &rows),
            2,
            "the rest of the second one, and the third one"
        );
    }
}
