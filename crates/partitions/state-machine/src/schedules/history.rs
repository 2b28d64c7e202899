//! The latest runs of a schedule and the times that it has skipped, for operators and for the overlap policy.

use crate::proto::{Failure, Schedule, ScheduleRun, SkipReason};

/// The length of the history, which is part of the row of the schedule.
const RUNS_MAX: usize = 20;
/// The most characters of a failure's message that the history keeps. The invocation has the whole message.
const FAILURE_MAX: usize = 500;

impl Schedule {
    /// The latest regular run, which is neither part of a backfill nor a skipped time.
    pub fn last_run(&self) -> Option<&ScheduleRun> {
        self.history.iter().rev().find(|run| run.is_regular())
    }

    /// The latest entry of the history that records skipped times.
    pub fn last_skipped(&self) -> Option<&ScheduleRun> {
        self.history.iter().rev().find(|run| run.is_skipped())
    }

    /// Whether the schedule has started all of its runs.
    pub fn has_ended(&self) -> bool {
        let runs_max = self.definition.as_ref().map_or(0, |definition| definition.runs_max);
        runs_max > 0 && self.runs >= runs_max
    }

    pub(super) fn remember(&mut self, run: ScheduleRun) {
        self.history.push(run);
        if self.history.len() > RUNS_MAX {
            // Never drop the latest regular run, because the overlap policy needs it.
            let is_last = self.history.iter().filter(|run| run.is_regular()).count() == 1
                && self.history.first().is_some_and(ScheduleRun::is_regular);
            self.history.remove(usize::from(is_last));
        }
    }

    /// Records that no time from `nominal` to `until` runs.
    pub(super) fn skip(&mut self, nominal: u64, until: u64, reason: SkipReason) {
        if let Some(last) = self.history.last_mut()
            && last.is_skipped()
            && last.skip_reason() == reason
        {
            last.skipped_until = until;
            return;
        }
        self.remember(ScheduleRun { nominal, skip_reason: reason.into(), skipped_until: until, ..Default::default() });
    }

    /// Makes the times after `done_until` due again.
    pub(super) fn rewind(&mut self, done_until: u64) {
        self.done_until = done_until;
        if done_until < self.queued {
            self.queued = 0;
        }
        self.history.retain(|run| !run.is_skipped() || run.nominal <= done_until);
        for run in &mut self.history {
            run.skipped_until = run.skipped_until.min(done_until);
        }
    }

    /// Turns a started run into a skipped time, because another schedule has taken its invocation.
    pub(super) fn lose_run(&mut self, nominal: u64) {
        if let Some(run) = self.history.iter_mut().find(|run| run.running && run.nominal == nominal) {
            let skip_reason = SkipReason::Taken.into();
            let is_backfill = run.is_backfill;
            *run = ScheduleRun { nominal, is_backfill, skip_reason, skipped_until: nominal, ..Default::default() };
        }
    }

    pub(super) fn end_run(&mut self, nominal: u64, failure: Option<Failure>) {
        let mut runs = self.history.iter_mut();
        let run = runs.find(|run| run.running && run.nominal == nominal);
        if let Some(run) = run {
            run.running = false;
            run.failure = failure.map(|failure| Failure {
                code: failure.code,
                message: failure.message.chars().take(FAILURE_MAX).collect(),
                ..Default::default()
            });
        }
    }
}

impl ScheduleRun {
    /// Whether this entry records skipped times instead of a run.
    pub fn is_skipped(&self) -> bool {
        self.invocation.is_empty()
    }

    fn is_regular(&self) -> bool {
        !self.is_skipped() && !self.is_backfill
    }
}
