//! Restarting completed invocations, and resuming on another deployment.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, RestartOutcome, Trouble};
use abide_types::InvocationId;
use bytes::Bytes;

fn restart(world: &mut World, id: &InvocationId, number: u8, from: u32) -> RestartOutcome {
    let new = world.id_beside(id, number);
    world.restart(id, &new, from, false)
}

fn resume_at(world: &mut World, id: &InvocationId, deployment: Bytes) -> Reply {
    let resume = state::Operate {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        operation: Operation::Resume as i32,
        deployment: Some(Box::new(state::Pinned { deployment, protocol: 6, code_version: 0 })),
        ..Default::default()
    };
    world.command(id, Kind::Operate(resume))
}

/// A completed invocation with the journal: input, run "one", its completion, sleep, its
/// completion, output.
fn completed(world: &mut World) -> InvocationId {
    let id = world.invoke("Svc", None, "go");
    world.effects(&id, vec![pin(6), run("one", 1), sleep(1_500, 2)]);
    world.effects(&id, vec![ran(1, "x")]);
    world.pass_time(1_500);
    world.effects(&id, vec![output("done"), end()]);
    id
}

#[test]
fn a_restart_from_the_input_runs_like_a_new_invocation() {
    let mut world = World::new(1);
    let id = completed(&mut world);
    assert_eq!(restart(&mut world, &id, 1, 0), RestartOutcome::Done);
    let new = world.id_beside(&id, 1);
    assert_eq!(world.journal(&new), ["Input"]);
    assert!(world.started.contains(&new));
    let row = world.invocation(&new).expect("the invocation exists");
    assert_eq!(row.restarted_from[..], id.to_bytes());
    assert_eq!(row.completion_retention_ms, 1000);
    world.effects(&new, vec![output("again"), end()]);
}

#[test]
fn a_prefix_includes_only_the_completions_of_its_commands() {
    let mut world = World::new(1);
    let id = completed(&mut world);
    let whole = world.journal(&id);
    assert_eq!(whole, ["Input", "Run", "Sleep", "RunCompletion", "SleepCompletion", "Output"]);
    assert_eq!(restart(&mut world, &id, 1, 1), RestartOutcome::Done);
    let new = world.id_beside(&id, 1);
    assert_eq!(world.journal(&new), ["Input", "Run", "RunCompletion"]);
    let row = world.invocation(&new).expect("the invocation exists");
    assert_eq!(row.command_count, 2);
    let old = world.invocation(&id).expect("the invocation exists");
    assert_eq!(row.random_seed, old.random_seed);
    assert_eq!(row.pinned, old.pinned);
    assert_eq!(restart(&mut world, &id, 2, 5), RestartOutcome::Done);
    let copy = world.id_beside(&id, 2);
    assert_eq!(world.journal(&copy), whole);
    world.effects(&copy, vec![end()]);
    let copy = world.invocation(&copy).expect("the invocation exists");
    let outcome = copy.outcome.and_then(|outcome| outcome.outcome);
    assert_eq!(outcome, Some(state::outcome::Outcome::Success(Bytes::from_static(b"done"))));
}

#[test]
fn a_rejected_restart_returns_the_reason() {
    let mut world = World::new(1);
    let id = completed(&mut world);
    assert_eq!(restart(&mut world, &id, 1, 6), RestartOutcome::Incomplete);
    let unknown = InvocationId::new(id.partition_key(), [9; 16]);
    assert_eq!(restart(&mut world, &unknown, 1, 0), RestartOutcome::NotFound);
    world.operate(&id, Operation::PurgeJournal);
    assert_eq!(restart(&mut world, &id, 1, 0), RestartOutcome::NoInput);

    let running = world.invoke("Svc", None, "go");
    assert_eq!(restart(&mut world, &running, 1, 0), RestartOutcome::StillRunning);
    world.effects(&running, vec![pin(6), sleep(9_000, 1)]);
    world.operate(&running, Operation::Kill);
    assert_eq!(restart(&mut world, &running, 1, 1), RestartOutcome::Incomplete);
    assert_eq!(restart(&mut world, &running, 1, 0), RestartOutcome::Done);

    let unbound = world.invoke("Svc", None, "go");
    world.operate(&unbound, Operation::Kill);
    assert_eq!(restart(&mut world, &unbound, 2, 1), RestartOutcome::Unsupported);

    world.invoke("Obj", Some("k"), "add");
    let waiting = world.invoke("Obj", Some("k"), "add");
    assert_eq!(restart(&mut world, &waiting, 3, 0), RestartOutcome::NotStarted);

    let run = world.invoke("Wf", Some("w"), "run");
    world.effects(&run, vec![output(""), end()]);
    assert_eq!(restart(&mut world, &run, 4, 0), RestartOutcome::Unsupported);
}

#[test]
fn a_retried_restart_creates_one_invocation_which_waits_for_its_key() {
    let mut world = World::new(1);
    let id = world.invoke("Obj", Some("k"), "add");
    world.effects(&id, vec![output(""), end()]);
    let holder = world.invoke("Obj", Some("k"), "add");
    assert_eq!(restart(&mut world, &id, 1, 0), RestartOutcome::Done);
    assert_eq!(restart(&mut world, &id, 1, 0), RestartOutcome::Done);
    let new = world.id_beside(&id, 1);
    let status = |world: &World| world.invocation(&new).map(|row| row.status());
    assert_eq!(status(&world), Some(state::Status::Inboxed));
    world.effects(&holder, vec![output(""), end()]);
    assert_eq!(status(&world), Some(state::Status::Invoked));
}

#[test]
fn only_stopped_invocations_resume_on_another_deployment() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    world.effects(&id, vec![pin(6), sleep(9_000, 1)]);
    let other = Bytes::from_static(&[8; 16]);
    let refused = Reply::OperateOutcome(OperateOutcome::CannotMove);
    assert_eq!(resume_at(&mut world, &id, other.clone()), refused);
    world.effects(&id, vec![suspend(&[1])]);
    let done = Reply::OperateOutcome(OperateOutcome::Done);
    assert_eq!(resume_at(&mut world, &id, other.clone()), done);
    let row = world.invocation(&id).expect("the invocation exists");
    assert_eq!(row.pinned.map(|pinned| pinned.deployment), Some(other));
    world.operate(&id, Operation::Pause);
    assert_eq!(resume_at(&mut world, &id, Bytes::new()), done);
    let row = world.invocation(&id).expect("the invocation exists");
    assert_eq!(row.pinned.map(|pinned| pinned.deployment.len()), Some(16));
}

fn continuation(
    world: &World,
    id: &InvocationId,
    from: u32,
    reopened: &[(u32, Option<InvocationId>)],
) -> state::RestartAsNew {
    let step = |(completion, callee): &(u32, Option<InvocationId>)| state::ReopenedStep {
        completion: *completion,
        callee: callee.map(Bytes::from).unwrap_or_default(),
    };
    let incarnation = world.incarnation(id);
    let reopened = reopened.iter().map(step).collect();
    state::RestartAsNew {
        id: id.into(),
        new_id: InvocationId::new(id.partition_key(), [1; 16]).into(),
        from,
        continuation: Some(Box::new(state::Continuation {
            incarnation,
            reopened,
            is_repair: true,
            ..Default::default()
        })),
        ..Default::default()
    }
}

fn expect(world: &mut World, id: &InvocationId, restart: &state::RestartAsNew, outcome: RestartOutcome) {
    assert_eq!(world.command(id, Kind::RestartAsNew(restart.clone())), Reply::RestartOutcome(outcome));
}

#[test]
fn a_workflow_continues_once_under_its_id_without_its_old_timers() {
    let mut world = World::new(1);
    let id = world.invoke("Wf", Some("w"), "run");
    let kept = vec![pin(6), set("a", "b"), run("charge", 1), ran(1, &"x".repeat(100_000)), sleep(1_800, 2)];
    world.effects(&id, [kept, vec![sleep(1_500, 3), failure(), end()]].concat());
    let old = world.invocation(&id).unwrap();
    let restart = continuation(&world, &id, 4, &[(2, None)]);
    expect(&mut world, &id, &restart, RestartOutcome::Done);
    world.pass_time(1_000_000);
    world.upkeep(1000);
    assert_eq!(world.journal(&id), ["Input", "SetState", "Run", "RunCompletion", "Sleep", "SleepCompletion"]);
    assert!(world.entries(&id)[3].payload.len() > 100_000);
    assert_eq!(world.state("Wf", "w").len(), 1);
    let new = world.invocation(&id).unwrap();
    assert_eq!((new.random_seed, new.run, new.event_count), (old.random_seed, old.run, 1));
    assert_eq!(new.secret, old.secret);

    world.effects(&id, vec![failure(), end()]);
    expect(&mut world, &id, &restart, RestartOutcome::Done);
    let other = state::RestartAsNew { new_id: world.id_beside(&id, 2).into(), ..restart };
    expect(&mut world, &id, &other, RestartOutcome::StillRunning);
    assert_eq!(world.incarnation(&id), new.incarnation);
}

#[test]
fn a_reopened_call_waits_for_its_new_callee_and_kills_it() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let callee = world.invoke("Svc", None, "pay");
    world.effects(&id, vec![pin(6), call("Svc", None, "pay", 1), failure(), end()]);
    let restart = continuation(&world, &id, 2, &[(2, Some(callee))]);
    let new = world.id_beside(&id, 1);
    expect(&mut world, &id, &restart, RestartOutcome::Done);
    assert_eq!(world.invocation(&callee).unwrap().sinks[0].invocation, Bytes::from(new));
    world.operate(&new, Operation::Kill);
    assert_eq!(world.invocation(&callee).unwrap().status(), state::Status::Completed);
}

#[test]
fn version_8_ignores_a_continuation() {
    let mut world = World::at_version(1, 8);
    let id = world.invoke("Wf", Some("w"), "run");
    world.effects(&id, vec![pin(6), failure(), end()]);
    let restart = continuation(&world, &id, 0, &[]);
    expect(&mut world, &id, &restart, RestartOutcome::Unsupported);
}

#[test]
fn a_late_cancellation_dismisses_the_last_restart_and_stops_a_repair_that_was_planned_before() {
    for version in [9, 10] {
        let mut world = World::at_version(1, version);
        let id = world.invoke("Svc", None, "pay");
        world.effects(&id, vec![pin(6), failure(), end()]);
        let first = continuation(&world, &id, 0, &[]);
        expect(&mut world, &id, &first, RestartOutcome::Done);
        let new = world.id_beside(&id, 1);
        assert_eq!(world.invocation(&id).unwrap().restarted_as == Bytes::from(new), version == 10);
        world.effects(&new, vec![pin(6), failure(), end()]);
        let mut second = continuation(&world, &new, 0, &[]);
        second.new_id = world.id_beside(&id, 2).into();

        world.operate(&id, Operation::Cancel);
        assert_eq!(world.invocation(&new).unwrap().is_dismissed, version == 10);
        if version == 10 {
            expect(&mut world, &new, &second, RestartOutcome::StillRunning);
            second.continuation.as_mut().unwrap().accepts_dismissal = true;
        }
        expect(&mut world, &new, &second, RestartOutcome::Done);
    }
}

#[test]
fn since_version_11_a_kill_can_keep_the_last_error_and_the_callees() {
    for (version, incident) in [(10, None), (11, Some((503, "token expired".to_owned())))] {
        let mut world = World::at_version(1, version);
        let id = world.invoke("Svc", None, "push");
        world.effects(&id, vec![pin(6), call("Obj", Some("k"), "add", 1)]);
        world.deliver(1);
        let order =
            |operation: Operation| state::Operate { id: id.into(), operation: operation.into(), ..Default::default() };
        let failure = state::Failure { code: 503, message: "token expired".to_owned(), ..Default::default() };
        let last_failure = Some(Box::new(state::AttemptFailure { failure: Some(failure), ..Default::default() }));
        world.command(&id, Kind::Operate(state::Operate { last_failure, ..order(Operation::Pause) }));

        world.command(&id, Kind::Operate(state::Operate { as_failure: true, ..order(Operation::Kill) }));
        world.deliver(1);
        let row = world.invocation(&id).unwrap();
        assert_eq!(row.status(), state::Status::Completed);
        assert_eq!(Trouble::of(&row).and_then(|trouble| trouble.failure), incident);
        let callee = world.invocation(&world.id("inv2"));
        assert_eq!(callee.is_some_and(|callee| callee.status() == state::Status::Invoked), version == 11);
    }
}
