//! Reports the times that schedules have skipped, with the backfill that runs them. Start at [`report`].

use std::iter::successors;
use std::time::Duration;

use abide_calendar::{Calendar, text_of};
use abide_partition_client::schedules::{BACKFILL_MAX, Schedule, ScheduleRun, SkipReason};
use abide_types::Timestamp;

use crate::problems::report::{Report, Severity};

const CODE: &str = "schedule-skipped";
/// How long a skipped time is reported. The notice has to end, because an operator may not want a backfill.
const REPORTED_FOR: Duration = Duration::from_hours(7 * 24);

/// Successive times that have not run, and that no backfill is going to run.
struct Gap<'a> {
    schedule: &'a Schedule,
    calendar: Calendar,
    first: Timestamp,
    skip: &'a ScheduleRun,
}

/// Adds a notice for the latest gap of each schedule. A paused schedule has none, because it runs no backfill.
/// The schedules beyond `named_max` share one notice.
pub(super) fn report(report: &mut Report, schedules: &[Schedule], now: Timestamp, named_max: usize) {
    let running = schedules.iter().filter(|schedule| !schedule.paused);
    let mut gaps = running.filter_map(|schedule| Gap::latest(schedule, now));
    for gap in gaps.by_ref().take(named_max) {
        gap.report(report);
    }
    let more: Vec<_> = gaps.map(|gap| gap.subject()).collect();
    if !more.is_empty() {
        let message = format!("further schedules have skipped runs: {}", more.len());
        report.add(Severity::Notice, CODE, more, message, "run `abide schedules show` for each of them");
    }
}

impl<'a> Gap<'a> {
    fn latest(schedule: &'a Schedule, now: Timestamp) -> Option<Self> {
        schedule.last_skipped()?;
        let calendar = Calendar::new(&schedule.name, schedule.definition.as_ref()?.times.as_ref()?).ok()?;
        // A backfill cannot run a time that another schedule has taken.
        let skips = schedule.history.iter().filter(|run| run.is_skipped() && run.skip_reason() != SkipReason::Taken);
        let recent = skips.filter(|skip| now.since(skipped_at(schedule, skip)) < REPORTED_FOR);
        let (first, skip) = recent.rev().find_map(|skip| {
            let first = times(&calendar, Timestamp(skip.nominal), skip).find(|at| !is_made_up(schedule, *at))?;
            Some((first, skip))
        })?;
        Some(Self { schedule, calendar, first, skip })
    }

    fn subject(&self) -> String {
        format!("schedule '{}'", self.schedule.name)
    }

    fn report(&self, report: &mut Report) {
        let open = times(&self.calendar, self.first, self.skip).take_while(|at| !is_made_up(self.schedule, *at));
        let open: Vec<_> = open.collect();
        let from = text_of(self.first);
        let until = text_of(open.last().copied().unwrap_or(self.first));
        let runs = match open.len() {
            1 => format!("its run of {from}"),
            BACKFILL_MAX => format!("at least {BACKFILL_MAX} runs from {from} on"),
            count => format!("{count} runs from {from} until {until}"),
        };
        let cause = match self.skip.skip_reason() {
            SkipReason::StillRunning => "the previous run had not ended",
            SkipReason::Missed | SkipReason::Taken => {
                "the cluster or the service was unavailable, or a backup was restored"
            }
        };
        let message = format!("the {} has skipped {runs}: {cause}", self.subject());
        let command = format!("abide schedules backfill {} --from {from} --until {until}", self.schedule.name);
        let advice = format!("if the work is still needed, run `{command}`");
        let values = report.add(Severity::Notice, CODE, vec![self.subject()], message, advice);
        values.with("time", &from).with("command", &command);
    }
}

/// The times of `skip` from `first` on, as far as one backfill can run them.
fn times(calendar: &Calendar, first: Timestamp, skip: &ScheduleRun) -> impl Iterator<Item = Timestamp> {
    let all = successors(calendar.next(Timestamp(first.0.saturating_sub(1))), move |at| calendar.next(*at));
    all.take_while(move |at| at.0 <= skip.skipped_until).take(BACKFILL_MAX)
}

/// When the times were skipped. That can be long after the last of them, if a late run has followed at once.
fn skipped_at(schedule: &Schedule, skip: &ScheduleRun) -> Timestamp {
    let late_run = schedule.history.iter().find(|run| run.nominal == skip.skipped_until.saturating_add(1));
    Timestamp(late_run.map_or(skip.skipped_until, |run| run.started_at.max(skip.skipped_until)))
}

/// Whether a backfill has run this time, or is going to.
fn is_made_up(schedule: &Schedule, Timestamp(at): Timestamp) -> bool {
    let mut backfills = schedule.backfill.iter().chain(&schedule.queued_backfills);
    backfills.any(|backfill| backfill.done_until < at && at <= backfill.until)
        || schedule.history.iter().any(|run| run.is_backfill && run.nominal == at)
}

#[cfg(test)]
mod tests {
    use abide_partition_client::schedules::{Backfill, ScheduleDefinition, ScheduleTimes};

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// An hourly schedule that has missed its first `hours` times.
    fn missed(hours: u64) -> Schedule {
        let times = Some(ScheduleTimes { interval_ms: HOUR, ..Default::default() });
        Schedule {
            name: "bill".to_owned(),
            definition: Some(ScheduleDefinition { times, ..Default::default() }),
            history: vec![ScheduleRun { nominal: HOUR, skipped_until: hours * HOUR + 1, ..Default::default() }],
            ..Default::default()
        }
    }

    fn command(schedule: &Schedule, hour: u64) -> Option<String> {
        let mut found = Report::default();
        report(&mut found, std::slice::from_ref(schedule), Timestamp(hour * HOUR), 1);
        found.into_problems().pop().map(|problem| problem.values["command"].clone())
    }

    fn backfill(first: u64, last: u64) -> String {
        let [from, until] = [first, last].map(|hour| text_of(Timestamp(hour * HOUR)));
        format!("abide schedules backfill bill --from {from} --until {until}")
    }

    #[test]
    fn skipped_times_are_reported_for_a_week_or_until_a_backfill_has_them() {
        let mut schedule = missed(3);
        assert_eq!(command(&schedule, 4), Some(backfill(1, 3)));
        assert_eq!(command(&schedule, 4 + 7 * 24), None);
        let invocation = vec![1].into();
        schedule.history.push(ScheduleRun { nominal: HOUR, invocation, is_backfill: true, ..Default::default() });
        assert_eq!(command(&schedule, 4), Some(backfill(2, 3)));
        schedule.backfill = Some(Backfill { done_until: HOUR, until: 3 * HOUR, running: 0 });
        assert_eq!(command(&schedule, 4), None);
    }

    #[test]
    fn the_advice_has_no_more_times_than_a_backfill_takes() {
        assert_eq!(command(&missed(1_500), 1_501), Some(backfill(1, 1_000)));
    }
}
