//! Orders the deletion of what has expired, as far as the records of the partition do not keep up with it, and measures
//! the lag.
//!
//! Each record deletes more than it writes, so this matters when a partition has become idle. Start at
//! [`Retention::step`].

use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_probe::{self as probe, Probe};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Cleanup, Status, command::Kind};
use abide_state_machine::{StateMachine, Store, StoreError, expires_at, journal_expires_at};
use abide_types::{Feature, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::leader::maintenance::deletion::sweep::Sweep;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::limits::ProcessorOptions;

/// How often a leader looks for work. A partition with few calls pays a record for each time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The deletion of expired invocations.
pub(crate) struct Retention<'a> {
    pub(crate) next_step: Instant,
    /// For how long the oldest expired invocation has waited for its deletion.
    pub(crate) lag: Duration,
    /// Used while a node of the cluster is too old for the index.
    unindexed: Sweep<'a>,
}

impl<'a> Retention<'a> {
    pub(crate) fn new(options: &'a ProcessorOptions, now: Instant) -> Self {
        Self {
            next_step: now + options.cleanup_step_interval,
            lag: Duration::ZERO,
            unindexed: Sweep::new(Table::Invocation, options, now),
        }
    }

    /// Proposes a `Cleanup` if there is work and the last one is applied.
    pub(crate) fn step(
        &mut self,
        partition: &mut Partition<'_>,
        machine: &mut StateMachine,
        now: Instant,
    ) -> Result<(), StoreError> {
        let (options, time) = (&partition.context.options, partition.context.expiry());
        self.next_step = now + options.cleanup_step_interval;
        let upkeep = machine.upkeep(partition.store)?;
        self.lag = upkeep.expires_at.map_or(Duration::ZERO, |at| time.since(at));
        partition.context.metrics.expiry_lag(partition.id, self.lag);
        let deletes = |command: &Kind| matches!(command, Kind::Cleanup(it) if 0 < it.rows_max);
        if partition.proposals.commands().any(deletes) {
            return Ok(());
        }
        let cleanup = if !Feature::History.is_in(partition.version) {
            let cleanup = search(&mut self.unindexed, partition.store, time, now)?;
            self.next_step = self.unindexed.next_step();
            cleanup
        } else if upkeep.has_other_work
            || [upkeep.expires_at, upkeep.streams_due].into_iter().flatten().any(|at| at <= time)
        {
            // Most invocations have two rows.
            let rows_max = (2 * options.cleanup_rows_max as u32).min(options.cleanup_deleted_rows_max);
            Some(Cleanup { rows_max, seen: partition.store.applied().0, ..Cleanup::default() })
        } else {
            self.next_step = now + options.cleanup_interval.min(CHECK_INTERVAL);
            None
        };
        if let Some(cleanup) = cleanup {
            probe::reached(Probe::RetentionPurged);
            partition.proposals.propose(Kind::Cleanup(cleanup), Callback::None);
        }
        Ok(())
    }
}

/// Examines the next invocations, and returns the command that deletes the expired ones among them.
fn search(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    time: Timestamp,
    now: Instant,
) -> Result<Option<Cleanup>, StoreError> {
    if !sweep.is_due(now, None) {
        return Ok(None);
    }
    let rows_max = sweep.deleted_rows_max();
    let (mut expired, mut rows) = (Vec::new(), 0_u32);
    sweep.step(store, now, |key, value| {
        // A damaged row is skipped here. It stops the partition when it is used.
        if let (Some(id), Ok(row)) = (keys::parse_invocation(key), state::Invocation::decode(value.clone()))
            && row.status() == Status::Completed
        {
            let journal_only = time < expires_at(&row);
            if !journal_only || 0 < row.journal_length && journal_expires_at(&row) <= time {
                expired.push(state::Expired { id: Bytes::from(id), incarnation: row.incarnation, journal_only });
                rows = rows.saturating_add(row.journal_length - row.packed_entries + 1);
            }
        }
        if rows < rows_max {
            ControlFlow::Continue(())
        } else {
            // Part of this invocation may remain, so the next step begins with it.
            ControlFlow::Break(())
        }
    })?;
    Ok((!expired.is_empty()).then_some(Cleanup { expired, rows_max, ..Cleanup::default() }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::{InvocationId, PartitionKey};

    use super::super::sweep::BYTES_A_STEP;
    use super::*;
    use crate::leader::tests::MemoryRows;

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
