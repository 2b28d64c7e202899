//! Signals from clients, and cancellations.

use crate::harness::World;
use crate::harness::effect::*;
use abide_service_protocol::{Await, NotificationId};
use abide_state_machine::proto::{self as state, Operation, Status, command::Kind};
use abide_types::InvocationId;
use bytes::Bytes;

fn signal(world: &mut World, id: &InvocationId, index: u32, request: &'static [u8]) {
    let signal = state::Signal {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        signal: Some(state::signal::Signal::Index(index)),
        outcome: None,
        secret: world.invocation(id).expect("it exists").secret,
        request_id: Bytes::from_static(request),
        ..Default::default()
    };
    world.command(id, Kind::Signal(signal));
}

#[test]
fn a_retried_request_appends_one_entry() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    signal(&mut world, &id, 17, b"one");
    signal(&mut world, &id, 17, b"one");
    assert_eq!(world.journal(&id), ["Input", "Signal"]);
    signal(&mut world, &id, 17, b"two");
    signal(&mut world, &id, 18, b"one");
    assert_eq!(world.journal(&id), ["Input", "Signal", "Signal"]);
}

#[test]
fn the_number_of_remembered_requests_is_bounded() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    for number in 0..20u8 {
        let request: &'static [u8] = Box::leak(Box::new([number; 4]));
        signal(&mut world, &id, 17, request);
    }
    let row = world.invocation(&id).expect("the invocation exists");
    assert!(row.recent_requests.len() <= 8);
    assert_eq!(row.journal_length, 21);
    world.effects(&id, vec![output(""), end()]);
}

/// The signals in a journal after cancellations that are **d**irect, in **b**ulk or **i**nherited.
fn cancellations(version: u32, origins: &str) -> usize {
    let mut world = World::at_version(1, version);
    let id = world.invoke("Svc", None, "go");
    for origin in origins.chars() {
        let command = match origin {
            'i' => Kind::Signal(state::Signal {
                id: id.into(),
                signal: Some(state::signal::Signal::Index(1)),
                is_inherited: true,
                ..Default::default()
            }),
            _ => Kind::Operate(state::Operate { id: id.into(), is_bulk: origin == 'b', ..Default::default() }),
        };
        world.command(&id, command);
    }
    world.journal(&id).len() - 1
}

#[test]
fn only_an_invocation_that_is_named_again_is_cancelled_again() {
    for (origins, expected) in
        [("di", 1), ("id", 1), ("bi", 1), ("ibb", 1), ("iidb", 1), ("dd", 2), ("bd", 2), ("idd", 2)]
    {
        assert_eq!(cancellations(7, origins), expected, "{origins}");
        assert_eq!(cancellations(6, origins), origins.len(), "{origins}");
    }
}

fn status(world: &World, id: &InvocationId) -> Status {
    world.invocation(id).expect("it exists").status()
}

#[test]
fn a_handler_that_has_seen_its_cancellation_can_suspend() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    world.operate(&id, Operation::Cancel);
    world.replayed = 1;
    world.effects(&id, vec![sleep(9000, 1), suspend(&[1])]);
    assert_eq!(status(&world, &id), Status::Invoked);
    world.replayed = 3;
    world.effects(&id, vec![suspend(&[1])]);
    assert_eq!(status(&world, &id), Status::Suspended);
    world.operate(&id, Operation::Cancel);
    assert_eq!(status(&world, &id), Status::Invoked);
}

#[test]
fn a_handler_can_suspend_until_a_named_signal_arrives_again() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let signal = Kind::Signal(state::Signal {
        id: id.into(),
        signal: Some(state::signal::Signal::Name("next".to_owned())),
        ..Default::default()
    });
    world.command(&id, signal.clone());
    world.replayed = 2;
    let tree = Await::any_of([NotificationId::NamedSignal("next".to_owned())]).expect("it has a leaf");
    let kind = Some(state::attempt_effect::Kind::Suspended(tree.into_bytes()));
    world.effects(&id, vec![state::AttemptEffect { kind, ..Default::default() }]);
    assert_eq!(status(&world, &id), Status::Suspended);
    world.command(&id, signal);
    assert_eq!(status(&world, &id), Status::Invoked);
}

#[test]
fn a_kill_spares_a_later_run_of_a_called_workflow() {
    let mut world = World::new(4);
    let caller = world.invoke("Svc", None, "go");
    world.effects(&caller, vec![call("Wf", Some("a"), "run", 1), call("Wf", Some("b"), "run", 3)]);
    world.deliver(1);
    let ended = world.id("inv2");
    let open = world.id("inv3");
    world.effects(&ended, vec![output(""), end()]);
    world.pass_time(10_000);
    assert_eq!(world.invoke("Wf", Some("a"), "run"), ended);
    world.operate(&caller, Operation::Kill);
    world.deliver(1);
    assert_eq!([ended, open].map(|id| status(&world, &id)), [Status::Invoked, Status::Completed]);
}
