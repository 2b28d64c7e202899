//! Reads a table repeatedly in small steps, so that a search does not block the partition.
//!
//! A *walk* is one pass over the whole table. It consists of *steps*, each of which reads a limited number of rows. A
//! longer pause separates two walks.

use std::ops::{ControlFlow, Range};
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{Store, StoreError};
use bytes::Bytes;

use crate::limits::ProcessorOptions;

/// A step ends early after this many bytes, because rows with state can be large.
const BYTES_A_STEP: usize = 1 << 20;
/// The longest delay before a new leader's first walk. Waiting for the whole interval could prevent all walks, because
/// leaders can change more often than that.
const FIRST_WALK_AFTER: Duration = Duration::from_secs(30);
/// The minimum pause between two walks, however short a retention is.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// During a pause, the sweep wakes up at least this often, to notice settings that require more frequent walks.
const SETTINGS_WITHIN: Duration = Duration::from_secs(5);

/// The position and the schedule of the walks over one table.
pub(crate) struct Sweep<'a> {
    table: Table,
    options: &'a ProcessorOptions,
    next_step: Instant,
    /// When the last walk ended, and when the next one begins at the latest.
    pause: Range<Instant>,
    /// Where the next step begins; `None` between two walks.
    at: Option<Bytes>,
    /// The total number of steps in all walks so far.
    steps: u64,
}

impl<'a> Sweep<'a> {
    pub(crate) fn new(table: Table, options: &'a ProcessorOptions, now: Instant) -> Self {
        let first_walk = now + options.cleanup_interval.min(FIRST_WALK_AFTER);
        Self {
            table,
            options,
            next_step: first_walk.min(now + SETTINGS_WITHIN),
            pause: now..first_walk,
            at: None,
            steps: 0,
        }
    }

    /// When the next step is due.
    pub(crate) fn next_step(&self) -> Instant {
        self.next_step
    }

    /// Returns `true` if a walk is in progress or the next one should begin. `pause_max` shortens the regular pause
    /// between two walks. If the result is `false`, the time of the next check is set.
    pub(crate) fn is_due(&mut self, now: Instant, pause_max: Option<Duration>) -> bool {
        let regular = self.pause.end - self.pause.start;
        let begins = self.pause.start + pause_max.map_or(regular, |max| max.max(PAUSE_MIN).min(regular));
        let is_due = self.at.is_some() || begins <= now;
        if !is_due {
            self.next_step = begins.min(now + SETTINGS_WITHIN);
        }
        is_due
    }

    /// The number of rows that the command of one step may delete.
    pub(crate) fn deleted_rows_max(&self) -> u32 {
        self.options.cleanup_deleted_rows_max
    }

    /// Passes the keys of the next rows to `visit`.
    pub(crate) fn step(
        &mut self,
        store: &dyn Store,
        now: Instant,
        mut visit: impl FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        self.steps += 1;
        let from = self.at.take();
        let from = from.unwrap_or_else(|| keys::table_start(self.table));
        let mut rows = 0;
        let mut bytes = 0;
        store.scan(&from, &keys::table_end(self.table), &mut |key, value| {
            let is_full = self.options.cleanup_rows_max <= rows || bytes >= BYTES_A_STEP;
            if is_full {
                self.at = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            visit(key);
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

    /// Continues at the position `at` that a former leader has stored, unless a walk is already in progress.
    pub(crate) fn resume(&mut self, at: Option<Bytes>) {
        self.at = self.at.take().or(at);
    }

    /// Where the next step begins; `None` between two walks.
    pub(crate) fn position(&self) -> Option<&Bytes> {
        self.at.as_ref()
    }

    /// The total number of steps in all walks so far.
    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    /// Delays the next step by one interval, without reading anything.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.next_step = now + self.options.cleanup_step_interval;
    }

    /// Ends the current walk, skipping any remaining rows, and begins the pause.
    pub(crate) fn end_walk(&mut self, now: Instant) {
        self.at = None;
        self.pause = now..now + self.options.cleanup_interval;
        self.next_step = self.pause.end.min(now + PAUSE_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::tests::MemoryRows;

    /// The seconds in which walks begin during a minute. `pause_max` receives the current second.
    fn walks(pause_max: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let options = ProcessorOptions::default();
        let begun = abide_clock::now();
        let mut sweep = Sweep::new(Table::State, &options, begun);
        let mut walks = Vec::new();
        while sweep.next_step() < begun + Duration::from_secs(60) {
            let now = sweep.next_step();
            let second = (now - begun).as_secs();
            if sweep.is_due(now, pause_max(second).map(Duration::from_secs)) {
                walks.push(second);
                sweep.end_walk(now);
            }
        }
        walks
    }

    #[test]
    fn a_step_ends_after_a_large_row() {
        let mut rows = MemoryRows::default();
        for key in ["a", "b"] {
            rows.put(keys::state("Cart", key, b""), vec![0; BYTES_A_STEP].into());
        }
        let options = ProcessorOptions::default();
        let now = abide_clock::now();
        let mut sweep = Sweep::new(Table::State, &options, now);
        for key in ["a", "b"] {
            let mut visited = Vec::new();
            sweep.step(&rows, now, |key| visited.push(Bytes::copy_from_slice(key))).expect("readable rows");
            assert_eq!(visited, [keys::state("Cart", key, b"")]);
        }
        assert_eq!(sweep.position(), None);
    }

    #[test]
    fn a_short_retention_makes_walks_more_frequent_as_soon_as_it_is_set() {
        assert_eq!(walks(|_| None), [30]);
        assert_eq!(walks(|_| Some(u64::MAX)), [30]);
        assert_eq!(walks(|_| Some(20)), [20, 40]);
        assert_eq!(walks(|second| (second >= 52).then_some(0)), [30, 56, 57, 58, 59]);
    }
}
