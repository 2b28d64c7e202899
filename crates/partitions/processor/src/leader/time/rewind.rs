//! Wakes the schedules that a wrong clock has moved into the future.
//!
//! A schedule that ran while the clock was ahead has a stored position in the future. Its next step would rewind it,
//! but the timer for that step is in the future too. The leader therefore searches for such schedules when it begins,
//! and whenever the time goes back. Start at [`Rewind::run`].

use std::ops::ControlFlow;

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{Batch, Schedule, command::Kind};
use abide_state_machine::{Store, StoreError, schedule_id};
use abide_types::Timestamp;
use prost::Message as _;

use super::schedules::{self, is_ahead, is_in_future};
use crate::leader::proposals::{Callback, Proposals};
use crate::node::context::Context;

/// Notices that the time has gone back.
pub(crate) struct Rewind {
    /// The latest time of day that can have been written to a schedule since the last search.
    latest: u64,
}

impl Rewind {
    /// Creates a state that causes a search at once, because the clock of a former leader can have shown any time.
    pub(crate) fn new() -> Self {
        Self { latest: u64::MAX }
    }

    /// Notes the times in a record that is being applied. They can be in the future, if the clock was corrected after
    /// they were read.
    pub(crate) fn on_record(&mut self, batch: &Batch) {
        let steps = batch.commands.iter().filter_map(|command| match &command.kind {
            Some(Kind::StepSchedule(step)) => Some(step),
            _ => None,
        });
        // A step without a nominal time only repeats the schedule's stored time, and says nothing about the clock.
        let read = steps.filter(|step| step.nominal > 0).map(|step| step.done_until);
        self.latest = read.fold(self.latest.max(batch.at), u64::max);
    }

    /// Proposes a step for each schedule that is ahead, if the time has gone back.
    pub(crate) fn run(
        &mut self,
        context: &Context,
        store: &dyn Store,
        proposals: &mut Proposals<'_>,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        if !is_in_future(self.latest, now) {
            return Ok(());
        }
        self.latest = now.0;
        let mut ahead = Vec::new();
        let table = Table::Schedule;
        store.scan(&keys::table_start(table), &keys::table_end(table), &mut |_, row| {
            // A damaged row is skipped here. It stops the partition when it is used.
            if let Ok(schedule) = Schedule::decode(row.clone())
                && is_ahead(&schedule, now)
            {
                ahead.push(schedule_id(&schedule.name));
            }
            ControlFlow::Continue(())
        })?;
        for id in ahead {
            if let Some(step) = schedules::step(context, store, &id)? {
                proposals.propose(step, Callback::None);
            }
        }
        Ok(())
    }
}
