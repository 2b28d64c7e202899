//! Schedules. The test computes the times, as the leader does.

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::change_schedule::Change;
use abide_state_machine::proto::{self as state, Overlap, Schedule, command::Kind};
use abide_state_machine::{Reply, ScheduleOutcome, Store as _, schedule_id};
use abide_types::{InvocationId, PartitionId};
use bytes::Bytes;
use expect_test::expect;
use prost::Message as _;

use crate::harness::effect::*;
use crate::harness::{World, target};

const PARTITION: PartitionId = PartitionId(0);

fn change(world: &mut World, expected_version: Option<u64>, change: Change) -> ScheduleOutcome {
    let command =
        state::ChangeSchedule { name: "tick".to_owned(), expected_version, change: Some(change), ..Default::default() };
    match world.apply(PARTITION, Kind::ChangeSchedule(Box::new(command))) {
        Reply::ScheduleOutcome(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn definition(overlap: Overlap) -> state::ScheduleDefinition {
    state::ScheduleDefinition {
        service: "Svc".to_owned(),
        handler: "go".to_owned(),
        overlap: overlap as i32,
        ..Default::default()
    }
}

fn put(world: &mut World, definition: state::ScheduleDefinition) {
    let outcome = change(world, None, Change::Put(definition));
    assert_eq!(outcome, ScheduleOutcome::Done);
}

fn row(world: &World) -> Option<Schedule> {
    let row = world.stores[0].get(&keys::schedule(&schedule_id("tick")));
    row.unwrap().map(|row| Schedule::decode(row).unwrap())
}

/// What a leader that reads the schedule now proposes for a nominal time.
fn run_at(world: &World, nominal: u64) -> state::StepSchedule {
    let target = target("Svc", None, "go");
    let key = format!("tick@{nominal}");
    let schedule = row(world).unwrap();
    state::StepSchedule {
        id: Bytes::from(schedule_id("tick")),
        position: schedule.position,
        done_until: nominal,
        nominal,
        run: Some(state::ScheduledRun {
            id: Bytes::from(target.invocation_id(Some(&key), 0)),
            target: Some(state::Target::from(&target)),
            idempotency_key: Some(key),
            completion_retention_ms: 1_000,
            journal_retention_ms: 1_000,
            failure_retention_ms: 0,
            time: format!("time {nominal}"),
        }),
        next: nominal + 1_000,
        due: nominal + 1_000,
        ..Default::default()
    }
}

fn step(world: &mut World, step: state::StepSchedule) {
    world.apply(PARTITION, Kind::StepSchedule(Box::new(step)));
}

fn finish(world: &mut World, id: &InvocationId) {
    world.effects(id, vec![output("done"), end()]);
}

#[test]
fn a_time_runs_once_although_two_leaders_propose_it() {
    let mut world = World::new(1);
    put(&mut world, definition(Overlap::Allow));
    world.now = 2_000;
    let proposed = run_at(&world, 2_000);
    step(&mut world, proposed.clone());
    step(&mut world, proposed);
    let schedule = row(&world).unwrap();
    assert_eq!((schedule.runs, schedule.done_until, schedule.next), (1, 2_000, 3_000));
    let id = world.started.pop().unwrap();
    assert!(world.started.is_empty());
    assert!(row(&world).unwrap().last_run().unwrap().running);
    finish(&mut world, &id);
    let last = row(&world).unwrap().last_run().cloned().unwrap();
    assert_eq!((last.running, last.failure), (false, None));
    expect![[r#"
        timer at 1000
        no timer at 1000
        timer at 3000
        start inv1
        completed inv1 done
    "#]]
    .assert_eq(&world.take_transcript());
}

#[test]
fn an_edit_while_a_run_starts_does_not_lose_its_time() {
    let mut world = World::new(1);
    put(&mut world, definition(Overlap::Allow));
    let first = state::StepSchedule {
        run: None,
        nominal: 0,
        done_until: 1_000,
        next: 2_000,
        due: 2_000,
        ..run_at(&world, 2_000)
    };
    step(&mut world, first);
    world.now = 2_005;
    let overtaken = run_at(&world, 2_000);
    put(&mut world, definition(Overlap::Skip));
    step(&mut world, overtaken);
    assert!(world.started.is_empty(), "the step was for the former definition");
    let schedule = row(&world).unwrap();
    assert_eq!((schedule.done_until, schedule.due), (1_999, 2_005));
    let again = run_at(&world, 2_000);
    step(&mut world, again);
    assert_eq!(world.started.len(), 1);
}

#[test]
fn the_policy_decides_about_overlapping_runs() {
    for (overlap, started, skipped_at, after_the_end) in [
        (Overlap::Skip, 1, 3_000, 1),
        (Overlap::Allow, 3, 0, 3),
        (Overlap::QueueOne, 1, 3_000, 2),
        (Overlap::CancelPrevious, 3, 0, 3),
    ] {
        let mut world = World::new(1);
        put(&mut world, definition(overlap));
        for nominal in [1_000, 2_000, 3_000] {
            world.now = nominal;
            let proposed = run_at(&world, nominal);
            step(&mut world, proposed);
        }
        let schedule = row(&world).unwrap();
        assert_eq!(world.started.len(), started, "{overlap:?}");
        let skipped = schedule.last_skipped().map_or(0, |last| last.skipped_until);
        assert_eq!(skipped, skipped_at, "{overlap:?}");
        let cancelled = world.take_transcript().matches("notify").count();
        let expected = if overlap == Overlap::CancelPrevious { 2 } else { 0 };
        assert_eq!(cancelled, expected, "{overlap:?}");

        let first = world.started[0];
        finish(&mut world, &first);
        if schedule.queued > 0 {
            // The end of the run wakes the leader.
            assert_eq!(row(&world).unwrap().due, world.now);
            let queued = run_at(&world, schedule.queued);
            step(&mut world, queued);
            assert_eq!(row(&world).unwrap().queued, 0);
        }
        assert_eq!(world.started.len(), after_the_end, "{overlap:?}");
    }
}

#[test]
fn the_next_run_does_not_interrupt_the_compensation_of_a_cancelled_one() {
    for (version, signals) in [(7, 2), (8, 1)] {
        let mut world = World::at_version(1, version);
        put(&mut world, definition(Overlap::CancelPrevious));
        let proposed = run_at(&world, 1_000);
        step(&mut world, proposed);
        let first = world.started[0];
        world.operate(&first, state::Operation::Cancel);
        world.now = 2_000;
        let proposed = run_at(&world, 2_000);
        step(&mut world, proposed);
        assert_eq!(world.started.len(), 2);
        assert_eq!(world.journal(&first).len(), 1 + signals, "{version}");
    }
}

#[test]
fn a_schedule_ends_after_its_last_run() {
    let mut world = World::new(1);
    let mut twice = definition(Overlap::Allow);
    twice.runs_max = 2;
    put(&mut world, twice);
    for nominal in [1_000, 2_000, 3_000] {
        let proposed = run_at(&world, nominal);
        let due = row(&world).unwrap().due;
        if due > 0 {
            step(&mut world, proposed);
        }
    }
    let schedule = row(&world).unwrap();
    assert_eq!((schedule.runs, schedule.next, schedule.due), (2, 0, 0));
    assert_eq!(world.rows(Table::Timer), 0);
}

#[test]
fn the_history_keeps_the_run_that_others_wait_for() {
    let mut world = World::new(1);
    put(&mut world, definition(Overlap::Skip));
    for nominal in (1_000..=60_000).step_by(1_000) {
        world.now = nominal;
        let mut proposed = run_at(&world, nominal);
        if nominal % 2_000 == 0 {
            // The leader was busy.
            proposed.run = None;
        }
        step(&mut world, proposed);
    }
    let schedule = row(&world).unwrap();
    assert_eq!(schedule.history.len(), 20);
    let last = schedule.last_run().unwrap();
    assert_eq!((last.nominal, last.running), (1_000, true));
    let id = world.started.pop().unwrap();
    finish(&mut world, &id);
    world.now = 61_000;
    let proposed = run_at(&world, 61_000);
    step(&mut world, proposed);
    assert_eq!(row(&world).unwrap().runs, 2);
}

/// Adds what a leader proposes for the backfill.
fn backfill_at(world: &World, nominal: u64) -> state::StepSchedule {
    let run = run_at(world, nominal).run.filter(|_| nominal > 0);
    state::StepSchedule {
        run: None,
        nominal: 0,
        done_until: 0,
        next: 10_000,
        due: 10_000,
        backfill: Some(state::BackfillStep { nominal, run }),
        ..run_at(world, 10_000)
    }
}

#[test]
fn a_backfill_runs_one_time_after_the_other_beside_regular_runs() {
    let mut world = World::new(1);
    world.now = 9_000;
    put(&mut world, definition(Overlap::Skip));
    let wanted = Change::Backfill(state::Backfill { done_until: 999, until: 2_000, running: 0 });
    assert_eq!(change(&mut world, None, wanted), ScheduleOutcome::Done);
    let first = backfill_at(&world, 1_000);
    step(&mut world, first.clone());
    step(&mut world, first);
    assert_eq!(world.started.len(), 1, "the second step was overtaken");
    // The regular run does not wait for the backfill.
    world.now = 10_000;
    let regular = run_at(&world, 10_000);
    step(&mut world, regular);
    assert_eq!(world.started.len(), 2);
    assert_eq!(row(&world).unwrap().due, 11_000);
    let id = world.started[0];
    finish(&mut world, &id);
    let schedule = row(&world).unwrap();
    assert_eq!(schedule.due, world.now, "the end wakes the leader");
    assert_eq!(schedule.last_run().unwrap().nominal, 10_000);
    let second = backfill_at(&world, 2_000);
    step(&mut world, second);
    assert_eq!(world.started.len(), 3);
    let id = world.started[2];
    finish(&mut world, &id);
    let end = backfill_at(&world, 0);
    step(&mut world, end);
    let schedule = row(&world).unwrap();
    assert_eq!((schedule.backfill, schedule.runs), (None, 1));
    assert_eq!(schedule.history.len(), 3);
}

#[test]
fn a_backfill_reports_the_result_of_a_workflow_that_already_ran_since_version_7() {
    for (version, has_ended, failure) in [(7, true, None), (7, false, None), (6, true, Some(409))] {
        let mut world = World::at_version(1, version);
        put(&mut world, definition(Overlap::Skip));
        let workflow = target("Wf", Some("tick@2000"), "run");
        let id = workflow.invocation_id(None, 0);
        let run = Some(state::ScheduledRun {
            id: Bytes::from(id),
            target: Some(state::Target::from(&workflow)),
            completion_retention_ms: 60_000,
            ..Default::default()
        });
        let regular = state::StepSchedule { run: run.clone(), ..run_at(&world, 2_000) };
        step(&mut world, regular);
        if has_ended {
            finish(&mut world, &id);
        }
        change(&mut world, None, range(2_000, 2_000));
        let mut again = backfill_at(&world, 2_000);
        again.backfill.as_mut().unwrap().run = run;
        step(&mut world, again);
        if !has_ended {
            assert!(row(&world).unwrap().history.iter().all(|run| run.running));
            finish(&mut world, &id);
        }
        assert_eq!(world.started, [id]);
        let schedule = row(&world).unwrap();
        let history = schedule.history.iter();
        let results: Vec<_> =
            history.map(|run| (run.running, run.failure.as_ref().map(|failure| failure.code))).collect();
        assert_eq!(results, [(false, None), (false, failure)]);
        assert_eq!(schedule.backfill.unwrap().running, 0);
    }
}

#[test]
fn a_run_that_another_schedule_has_taken_is_skipped_since_version_12() {
    for (version, has_ended) in [(12, true), (12, false), (11, true)] {
        let mut world = World::at_version(1, version);
        let workflow = target("Wf", Some("sales@2000"), "run");
        let id = workflow.invocation_id(None, 0);
        for name in ["other", "tick"] {
            let change = Some(Change::Put(definition(Overlap::Skip)));
            let put = state::ChangeSchedule { name: name.to_owned(), change, ..Default::default() };
            world.apply(PARTITION, Kind::ChangeSchedule(Box::new(put)));
            let stored = world.stores[0].get(&keys::schedule(&schedule_id(name))).unwrap().unwrap();
            let run = state::ScheduledRun {
                id: Bytes::from(id),
                target: Some(state::Target::from(&workflow)),
                completion_retention_ms: 60_000,
                ..Default::default()
            };
            let proposed = state::StepSchedule {
                id: Bytes::from(schedule_id(name)),
                position: Schedule::decode(stored).unwrap().position,
                nominal: 2_000,
                run: Some(run),
                ..Default::default()
            };
            step(&mut world, proposed);
            if has_ended && name == "other" {
                finish(&mut world, &id);
            }
        }
        let last = row(&world).unwrap().history.pop().unwrap();
        let is_taken = last.is_skipped() && last.skip_reason() == state::SkipReason::Taken;
        assert_eq!((is_taken, last.running), (version == 12, false), "{version}, {has_ended}");
    }
}

fn range(from: u64, until: u64) -> Change {
    Change::Backfill(state::Backfill { done_until: from - 1, until, running: 0 })
}

/// Leads while the schedule is due now, and ends each run. Returns the times that backfills have run.
fn run_backfills(world: &mut World) -> Vec<u64> {
    while let Some(schedule) = row(world).filter(|schedule| schedule.due == world.now) {
        let backfill = schedule.backfill.expect("the reason for the wake-up");
        let next = (backfill.done_until / 1_000 + 1) * 1_000;
        let proposed = backfill_at(world, if next <= backfill.until { next } else { 0 });
        step(world, proposed);
        if let Some(id) = world.started.pop() {
            finish(world, &id);
        }
    }
    let history = row(world).unwrap().history;
    history.iter().map(|run| run.nominal).collect()
}

#[test]
fn a_second_backfill_waits_for_the_first_since_version_6() {
    for (version, expected) in [(6, &[1_000, 2_000, 3_000, 6_000, 7_000][..]), (5, &[6_000, 7_000][..])] {
        let mut world = World::at_version(1, version);
        world.now = 9_000;
        put(&mut world, definition(Overlap::Skip));
        for wanted in [range(1_000, 3_000), range(6_000, 7_000)] {
            assert_eq!(change(&mut world, None, wanted), ScheduleOutcome::Done);
        }
        assert_eq!(run_backfills(&mut world), expected);
        assert_eq!(row(&world).unwrap().backfill, None);
    }
}

#[test]
fn a_backfill_is_refused_while_too_many_wait() {
    let mut world = World::new(1);
    put(&mut world, definition(Overlap::Skip));
    let outcomes = (0..200).map(|_| change(&mut world, None, range(1, 2)));
    let outcomes: Vec<_> = outcomes.collect();
    assert_eq!(outcomes[..101], [ScheduleOutcome::Done; 101]);
    assert_eq!(outcomes[101..], [ScheduleOutcome::Busy; 99]);
}

#[test]
fn the_backfill_of_an_ended_schedule_waits_for_its_service() {
    let mut world = World::new(1);
    let mut once = definition(Overlap::Allow);
    once.runs_max = 1;
    put(&mut world, once);
    let only = run_at(&world, 2_000);
    step(&mut world, only);
    change(&mut world, None, range(1_000, 1_000));
    let postponed =
        state::StepSchedule { backfill: None, problem: "unknown service".to_owned(), ..backfill_at(&world, 0) };
    step(&mut world, postponed);
    assert_eq!(row(&world).unwrap().due, 10_000);
}

#[test]
fn a_rewound_schedule_forgets_the_times_that_a_wrong_clock_has_skipped() {
    for (version, done_until) in [(6, 5_000), (5, 900_000)] {
        let mut world = World::at_version(1, version);
        put(&mut world, definition(Overlap::Skip));
        let missed = state::StepSchedule { run: None, nominal: 2_000, ..run_at(&world, 900_000) };
        step(&mut world, missed);
        let rewind = state::StepSchedule { run: None, nominal: 0, rewinds: true, ..run_at(&world, 5_000) };
        step(&mut world, rewind);
        let schedule = row(&world).unwrap();
        assert_eq!(schedule.done_until, done_until);
        assert_eq!(schedule.last_skipped().unwrap().skipped_until, done_until);
    }
}

#[test]
fn changes_compare_the_version() {
    use ScheduleOutcome::{Conflict, Done, NotFound};
    let mut world = World::new(1);
    let put = || Change::Put(definition(Overlap::Skip));
    let delete = || Change::Delete(state::Empty {});
    assert_eq!(change(&mut world, None, delete()), NotFound);
    assert_eq!(change(&mut world, Some(1), put()), Conflict(0));
    assert_eq!(change(&mut world, Some(0), put()), Done);
    assert_eq!(change(&mut world, Some(0), put()), Conflict(1));
    assert_eq!(change(&mut world, Some(1), put()), Done);
    assert_eq!(change(&mut world, Some(1), delete()), Conflict(2));
    assert_eq!(change(&mut world, Some(2), delete()), Done);
    assert_eq!(world.rows(Table::Schedule) + world.rows(Table::Timer), 0);
}

#[test]
fn a_paused_schedule_starts_nothing_and_continues_from_its_resumption() {
    let mut world = World::new(1);
    put(&mut world, definition(Overlap::Allow));
    let proposed = run_at(&world, 2_000);
    let pause = Change::Pause("maintenance".to_owned());
    assert_eq!(change(&mut world, None, pause), ScheduleOutcome::Done);
    step(&mut world, proposed);
    assert_eq!(world.rows(Table::Timer), 0);
    assert!(world.started.is_empty());
    world.now = 9_500;
    let resume = Change::Resume(state::Empty {});
    assert_eq!(change(&mut world, None, resume), ScheduleOutcome::Done);
    let schedule = row(&world).unwrap();
    assert_eq!((schedule.done_until, schedule.due), (9_500, 9_500));
    assert_eq!(schedule.note, "");
}

#[test]
fn version_3_ignores_schedules() {
    let mut world = World::at_version(1, 3);
    let change = Some(Change::Put(definition(Overlap::Skip)));
    let command = state::ChangeSchedule { name: "tick".to_owned(), change, ..Default::default() };
    assert_eq!(world.apply(PARTITION, Kind::ChangeSchedule(Box::new(command))), Reply::None);
    assert_eq!(row(&world), None);
}
