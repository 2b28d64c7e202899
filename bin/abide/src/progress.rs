//! Shows how far long work has come, and prints its results as they arrive.

use std::time::{Duration, Instant};

use abide_terminal::{note, piece};

use crate::failure::Failure;

const INTERVAL: Duration = Duration::from_secs(2);

/// Counts the invocations that are done.
pub(crate) struct Progress {
    /// `None` while a plan is read.
    total: Option<u64>,
    pub(crate) done: u64,
    shown_at: Instant,
}

impl Progress {
    pub(crate) fn of(total: impl Into<Option<u64>>) -> Self {
        Self { total: total.into(), done: 0, shown_at: Instant::now() }
    }

    /// Prints the `output` for `count` more invocations.
    pub(crate) fn add(&mut self, count: usize, output: &str) -> Result<(), Failure> {
        piece(output).map_err(Failure::Output)?;
        self.done += count as u64;
        if self.shown_at.elapsed() >= INTERVAL {
            self.shown_at = Instant::now();
            match self.total {
                Some(total) => note!("{} of {total} invocations", self.done),
                None => note!("planned {} invocations so far", self.done),
            }
        }
        Ok(())
    }
}
