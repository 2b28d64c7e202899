use abide_state_machine::proto::{Backfill, ScheduleDefinition, ScheduleRun, ScheduleTimes};

use super::*;

/// The next step of a schedule of every minute that may be late by 30 seconds.
fn next_step(schedule: &Schedule, now: u64) -> StepSchedule {
    let times = ScheduleTimes { interval_ms: 60_000, ..Default::default() };
    let definition = ScheduleDefinition { catch_up_ms: 30_000, ..Default::default() };
    let calendar = Calendar::new("test", &times).expect("valid times");
    plan(schedule, &definition, &calendar, Timestamp(now), None)
}

/// The minutes that run at `now`, of a schedule of every minute that runs its latest missed time and has a window of
/// three minutes.
fn late_runs(overlap: Overlap, now: u64, restored_at: Option<u64>) -> Vec<u64> {
    let times = ScheduleTimes { interval_ms: 60_000, ..Default::default() };
    let calendar = Calendar::new("test", &times).expect("valid times");
    let overlap = overlap.into();
    let definition = ScheduleDefinition { catch_up_ms: 180_000, catch_up_latest: true, overlap, ..Default::default() };
    let mut schedule = Schedule::default();
    let mut minutes = Vec::new();
    loop {
        let step = plan(&schedule, &definition, &calendar, Timestamp(now), restored_at.map(Timestamp));
        if step.nominal == 0 {
            return minutes;
        }
        minutes.extend(step.run.is_some().then_some(step.nominal / 60_000));
        schedule.done_until = step.done_until;
    }
}

#[test]
fn the_latest_missed_time_runs_but_none_from_before_a_restore() {
    let now = 100 * 60_000 + 30_000;
    for (overlap, restored_at, minutes) in [
        (Overlap::Skip, None, &[100][..]),
        (Overlap::QueueOne, None, &[100][..]),
        (Overlap::Allow, None, &[98, 99, 100][..]),
        (Overlap::Skip, Some(now - 1), &[][..]),
        (Overlap::Skip, Some(now - 60_000), &[100][..]),
        (Overlap::Allow, Some(now - 120_000), &[99, 100][..]),
    ] {
        assert_eq!(late_runs(overlap, now, restored_at), minutes, "{overlap:?}, {restored_at:?}");
    }
}

#[test]
fn a_monthly_run_starts_however_late_it_is() {
    const DAY: u64 = 86_400_000;
    let times = ScheduleTimes { cron: vec!["0 0 1 * *".to_owned()], ..Default::default() };
    let calendar = Calendar::new("test", &times).expect("valid times");
    for overlap in [Overlap::Skip, Overlap::Allow] {
        let overlap = overlap.into();
        let definition =
            ScheduleDefinition { catch_up_ms: 3_600_000, catch_up_latest: true, overlap, ..Default::default() };
        let step_at = |done_until, now| {
            plan(&Schedule { done_until, ..Default::default() }, &definition, &calendar, Timestamp(now), None)
        };
        let february = step_at(0, 40 * DAY);
        assert_eq!((february.nominal, february.run.is_some()), (31 * DAY, true));
        let skipped = step_at(0, 70 * DAY);
        assert_eq!((skipped.nominal, skipped.run.is_some()), (31 * DAY, false));
        let march = step_at(skipped.done_until, 70 * DAY);
        assert_eq!((march.nominal, march.run.is_some()), (59 * DAY, true));
    }
}

#[test]
fn a_clock_that_is_behind_runs_nothing_and_only_a_large_difference_rewinds() {
    let schedule = Schedule { done_until: 120_000, ..Default::default() };
    for now in [90_000, 120_000, 179_999] {
        let step = next_step(&schedule, now);
        assert_eq!((step.nominal, step.due), (0, 180_000), "at {now}");
    }
    assert_eq!(next_step(&schedule, 180_000).nominal, 180_000);
    let step = next_step(&schedule, 1_000);
    assert_eq!((step.rewinds, step.nominal, step.due), (true, 0, 60_000));
}

#[test]
fn late_times_are_skipped_in_one_step() {
    let schedule = Schedule::default();
    let late = next_step(&schedule, 95_000);
    assert_eq!((late.nominal, late.run), (60_000, None));
    let outage = next_step(&schedule, 10_000_000);
    assert_eq!((outage.nominal, outage.run), (60_000, None));
    assert_eq!(outage.next, 10_020_000);
}

#[test]
fn a_waiting_run_starts_when_the_previous_one_has_ended() {
    let mut schedule = Schedule {
        done_until: 60_000,
        queued: 60_000,
        history: vec![ScheduleRun { invocation: Bytes::from_static(b"running"), running: true, ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(next_step(&schedule, 70_000).nominal, 0);
    schedule.history.clear();
    let step = next_step(&schedule, 70_000);
    assert_eq!((step.nominal, step.next), (60_000, 120_000));
    assert!(step.run.is_some());
}

#[test]
fn a_backfill_contains_the_times_of_its_range() {
    let mut schedule = Schedule {
        done_until: 600_000,
        backfill: Some(Backfill { done_until: 59_999, until: 120_000, running: 0 }),
        ..Default::default()
    };
    let mut nominal = Vec::new();
    while let Some(backfill) = next_step(&schedule, 610_000).backfill
        && backfill.nominal > 0
    {
        nominal.push(backfill.nominal);
        schedule.backfill.as_mut().expect("it is set").done_until = backfill.nominal;
    }
    assert_eq!(nominal, [60_000, 120_000]);
    schedule.backfill.as_mut().expect("it is set").running = 120_000;
    assert_eq!(next_step(&schedule, 610_000).backfill, None);
}

#[test]
fn a_run_waits_for_its_service() {
    let run = run(&Schema::default(), ServiceKeys::Few, "test", &ScheduleDefinition::default(), 60_000);
    assert!(matches!(run, Err(RunError::Unknown(_))));
    let step = postpone(&Schedule::default(), 60_000, Timestamp(61_000), "x".to_owned());
    assert_eq!((step.done_until, step.next, step.due), (0, 60_000, 66_000));
}
