//! Invocations that wait on disk. The harness checks the tables after each command.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_types::InvocationId;
use bytes::Bytes;
use expect_test::expect;

fn command(world: &World, id: &InvocationId, retries: bool) -> Kind {
    Kind::Defer(Box::new(state::Defer {
        id: Bytes::from(id),
        incarnation: world.incarnation(id),
        start: world.start(id),
        lane: Some(state::Lane { retries, ..Default::default() }),
        ..Default::default()
    }))
}

fn deferred(world: &mut World, retries: bool) -> InvocationId {
    let id = world.invoke("Svc", None, "go");
    world.take_transcript();
    let defer = command(world, &id, retries);
    world.command(&id, defer);
    id
}

fn rows(world: &World) -> [usize; 3] {
    [Table::Invoked, Table::Backlog, Table::Lane].map(|table| world.rows(table))
}

#[test]
fn an_invocation_leaves_the_backlog_with_its_first_effect() {
    let mut world = World::new(1);
    let first = deferred(&mut world, false);
    let second = deferred(&mut world, false);
    assert_eq!(rows(&world), [0, 2, 1]);
    world.effects(&first, vec![output("")]);
    assert_eq!(rows(&world), [1, 1, 1]);
    world.effects(&second, vec![output(""), end()]);
    assert_eq!(rows(&world), [1, 0, 0]);
}

#[test]
fn an_invocation_is_in_one_lane() {
    let mut world = World::new(1);
    let id = deferred(&mut world, false);
    let again = command(&world, &id, true);
    world.command(&id, again);
    assert_eq!(rows(&world), [0, 1, 1]);
    expect![[r#"
        deferred inv1 as one of 1
        undeferred inv1
        deferred inv1 as one of 1
    "#]]
    .assert_eq(&world.take_transcript());
}

#[test]
fn operations_take_an_invocation_out_of_the_backlog() {
    for (operation, retries, expected, is_started) in [
        (Operation::Kill, true, [0, 0, 0], false),
        (Operation::Pause, true, [0, 0, 0], false),
        (Operation::Cancel, false, [1, 0, 0], true),
        (Operation::Resume, true, [1, 0, 0], true),
        // It keeps its turn.
        (Operation::Resume, false, [0, 1, 1], false),
    ] {
        let mut world = World::new(1);
        let id = deferred(&mut world, retries);
        let start = world.start(&id);
        world.operate(&id, operation);
        assert_eq!(rows(&world), expected, "{operation:?}");
        assert_eq!(world.take_transcript().contains("start inv1"), is_started);
        assert_eq!(world.start(&id), start, "a running attempt can continue");
    }
}

#[test]
fn an_earlier_start_is_not_deferred() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let defer = command(&world, &id, true);
    world.operate(&id, Operation::Pause);
    world.operate(&id, Operation::Resume);
    world.command(&id, defer);
    assert_eq!(rows(&world), [1, 0, 0]);
}

#[test]
fn there_is_no_backlog_before_version_6() {
    let mut world = World::at_version(1, 5);
    deferred(&mut world, true);
    assert_eq!(rows(&world), [1, 0, 0]);
}

#[test]
fn failed_attempts_outlast_the_backlog_and_end_with_their_start() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let Kind::Defer(mut defer) = command(&world, &id, true) else {
        panic!("it is a deferral");
    };
    defer.attempts = Some(state::PastAttempts { failures: 2, retry_count: 2, ..Default::default() });
    world.command(&id, Kind::Defer(defer));
    let counts = |world: &World| {
        let past = world.invocation(&id)?.retry?.attempts?;
        Some((past.failures, past.retry_count))
    };
    world.effects(&id, vec![sleep(9000, 1)]);
    assert_eq!(counts(&world), Some((2, 0)));
    world.effects(&id, vec![suspend(&[1])]);
    assert_eq!(counts(&world), None);
}
