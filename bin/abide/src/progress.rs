//! Shows how far long work has come, and prints its results as they arrive.

use std::time::{Duration, Instant};

use abide_terminal::{note, piece};

use crate::failure::Failure;

const INTERVAL: Duration = Duration::from_secs(2);

/// Counts the invocations, or other things, that are done.
pub(crate) struct Progress {
    /// `None` while a plan is read.
    total: Option<u64>,
    pub(crate) done: u64,
    noun: &'static str,
    shown_at: Instant,
}

impl Progress {
    pub(crate) fn of(total: impl Into<Option<u64>>) -> Self {
        Self { total: total.into(), done: 0, noun: "invocations", shown_at: Instant::now() }
    }

    /// `noun` is a plural.
    pub(crate) fn counting(total: usize, noun: &'static str) -> Self {
        Self { noun, ..Self::of(total as u64) }
    }

    /// Prints the `output` for `count` more invocations.
    pub(crate) fn add(&mut self, count: usize, output: &str) -> Result<(), Failure> {
        piece(output).map_err(Failure::Output)?;
        self.done += count as u64;
        if self.shown_at.elapsed() >= INTERVAL {
            self.shown_at = Instant::now();
            match self.total {
                Some(total) => note!("{} of {total} {}", self.done, self.noun),
                None => note!("planned {} invocations so far", self.done),
            }
        }
        Ok(())
    }
}
