use abide_state_machine::proto::{Backfill, ScheduleDefinition, ScheduleRun, ScheduleTimes};

use super::*;

/// The next step of a schedule of every minute that may be late by 30 seconds.
fn next_step(schedule: &Schedule, now: u64) -> StepSchedule {
    let times = ScheduleTimes { interval_ms: 60_000, ..Default::default() };
    let definition = ScheduleDefinition { catch_up_ms: 30_000, ..Default::default() };
    let calendar = Calendar::new("test", &times).expect("valid times");
    plan(schedule, &definition, &calendar, Timestamp(now))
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
