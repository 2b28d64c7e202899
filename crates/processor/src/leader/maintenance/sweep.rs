//! Walks over a table again and again, some rows at a time.

use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{Store, StoreError};
use bytes::Bytes;

use crate::limits::ProcessorOptions;

/// A step ends early after this many bytes: rows contain results and state.
pub(super) const BYTES_A_STEP: usize = 1 << 20;
/// When a new leader begins its first walk at the latest. Not after a whole interval, because leaders can change more often.
const FIRST_WALK_AFTER: Duration = Duration::from_secs(30);

/// The position and the schedule of the walks over one table.
pub(super) struct Sweep<'a> {
    table: Table,
    options: &'a ProcessorOptions,
    next_step: Instant,
    /// Where the next step begins; `None` between two walks.
    at: Option<Bytes>,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(table: Table, options: &'a ProcessorOptions, now: Instant) -> Self {
        Self {
            table,
            options,
            next_step: now + options.cleanup_interval.min(FIRST_WALK_AFTER),
            at: None,
        }
    }

    /// When the next step is due.
    pub(super) fn next_step(&self) -> Instant {
        self.next_step
    }

    /// The number of rows that the command of one step may delete.
    pub(super) fn deleted_rows_max(&self) -> u32 {
        self.options.cleanup_deleted_rows_max
    }

    /// Passes the next rows to `visit`. If that breaks, the next step begins with the same row.
    pub(super) fn step(
        &mut self,
        store: &dyn Store,
        now: Instant,
        mut visit: impl FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let from = self.at.take();
        let from = from.unwrap_or_else(|| keys::table_start(self.table));
        let (mut rows, mut bytes) = (0, 0);
        store.scan(&from, &keys::table_end(self.table), &mut |key, value| {
            let is_full = self.options.cleanup_rows_max <= rows || BYTES_A_STEP <= bytes;
            if is_full || visit(key, value).is_break() {
                self.at = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            rows += 1;
            bytes += value.len();
            ControlFlow::Continue(())
        })?;
        match self.at {
            Some(_) => self.next_step = now + self.options.cleanup_step_interval,
            None => self.end_walk(now),
        }
        Ok(())
    }

    /// Leaves out one step.
    pub(super) fn postpone(&mut self, now: Instant) {
        self.next_step = now + self.options.cleanup_step_interval;
    }

    /// Skips the remaining rows.
    pub(super) fn end_walk(&mut self, now: Instant) {
        self.at = None;
        self.next_step = now + self.options.cleanup_interval;
    }

    /// Whether a walk has begun and not ended.
    #[cfg(test)]
    pub(super) fn is_walking(&self) -> bool {
        self.at.is_some()
    }
}
