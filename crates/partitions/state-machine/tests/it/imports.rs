//! Results and promises from another server behave like those of this one, for the rest of their retention.

use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, command::Kind, import};
use abide_state_machine::{Reply, outcome_to_stored};
use abide_types::{InvocationId, InvocationTarget};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{World, target};

const HOUR: u64 = 3_600_000;

fn run_of(key: &str) -> InvocationTarget {
    target("Wf", Some(key), "run")
}

fn success(text: &str) -> state::Outcome {
    outcome_to_stored(abide_service_protocol::Outcome::Value(Bytes::from(text.to_owned())))
}

fn late_world() -> World {
    let mut world = World::new(1);
    world.pass_time(10 * HOUR);
    world
}

fn apply(world: &mut World, id: &InvocationId, kind: import::Kind) {
    world.command(id, Kind::Import(state::Import { kind: Some(kind) }));
}

/// Imports a run that has ended `age` ago, and is retained for two hours.
fn import_run(world: &mut World, key: &str, outcome: state::Outcome, age: u64) -> InvocationId {
    let id = run_of(key).invocation_id(None, 0);
    let result = state::ImportedResult {
        id: id.into(),
        target: Some((&run_of(key)).into()),
        outcome: Some(outcome),
        created_at: world.now - age - 1,
        completed_at: world.now - age,
        retention_ms: 2 * HOUR,
        ..Default::default()
    };
    apply(world, &id, import::Kind::Result(Box::new(result)));
    id
}

fn import_promise(world: &mut World, key: &str, value: &str) {
    let run = run_of(key).invocation_id(None, 0);
    let promise = state::ImportedPromise {
        run: run.into(),
        service: "Wf".to_owned(),
        key: key.to_owned(),
        name: "approved".to_owned(),
        outcome: Some(success(value)),
    };
    apply(world, &run, import::Kind::Promise(Box::new(promise)));
}

fn starts(world: &mut World, key: &str) -> bool {
    matches!(world.invoke_as(&run_of(key), 1, 0, HOUR).1, Reply::Invoked(invoked) if invoked.is_created)
}

fn rows_after(world: &mut World, time: u64) -> [usize; 2] {
    world.pass_time(world.now + time);
    world.upkeep(1000);
    [Table::Invocation, Table::Promise].map(|table| world.rows(table))
}

#[test]
fn a_result_keeps_its_key_used_until_its_retention_ends() {
    for outcome in [success("paid"), success(&"large".repeat(100_000)), state::Outcome::failed(422, "declined")] {
        let mut world = late_world();
        import_promise(&mut world, "ada", "yes");
        import_run(&mut world, "ada", outcome, HOUR);
        assert!(!starts(&mut world, "ada"));
        assert_eq!(rows_after(&mut world, HOUR / 2), [1, 1]);
        assert_eq!(rows_after(&mut world, HOUR), [0, 0]);
        assert!(starts(&mut world, "ada"));
    }
}

#[test]
fn an_import_changes_nothing_that_exists() {
    let mut world = late_world();
    let id = import_run(&mut world, "ada", success("first"), HOUR);
    let stored = world.invocation(&id);
    import_run(&mut world, "ada", success("second"), 0);
    assert_eq!(world.invocation(&id), stored);

    let (running, _) = world.invoke_as(&run_of("bob"), 1, 0, HOUR);
    import_run(&mut world, "bob", success("other"), 0);
    assert_eq!(world.invocation(&running).unwrap().outcome, None);
}

#[test]
fn a_promise_without_a_run_answers_the_next_one() {
    let mut world = late_world();
    import_promise(&mut world, "ada", "first");
    import_promise(&mut world, "ada", "second");
    let (id, _) = world.invoke_as(&run_of("ada"), 1, 0, HOUR);
    world.effects(&id, vec![get_promise("approved", 1)]);
    let answer = world.entries(&id).pop().unwrap();
    assert_eq!(answer.output_payload().unwrap(), "first");
}

#[test]
fn a_run_that_has_expired_at_its_source_takes_its_promises_along_each_time() {
    let mut world = late_world();
    for _ in 0..2 {
        import_promise(&mut world, "ada", "yes");
        import_run(&mut world, "ada", success(""), 5 * HOUR);
    }
    assert_eq!(rows_after(&mut world, HOUR), [0, 0]);
}

#[test]
fn an_imported_failure_is_no_incident() {
    let mut world = late_world();
    let id = import_run(&mut world, "ada", state::Outcome::failed(422, "declined"), 0);
    assert_eq!(abide_state_machine::Trouble::of(&world.invocation(&id).unwrap()), None);
}
