//! Bulk cancellations spare compensations and what they have called.

use abide_state_machine::proto::{self as state, Operation, Status, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, RestartOutcome};
use abide_types::InvocationId;

use crate::harness::World;
use crate::harness::effect::*;

fn cancel_in_bulk(world: &mut World, id: &InvocationId) -> OperateOutcome {
    let cancel = state::Operate { id: id.into(), is_bulk: true, ..Default::default() };
    match world.command(id, Kind::Operate(cancel)) {
        Reply::OperateOutcome(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

/// Applies effects, and delivers the messages that they send.
fn act(world: &mut World, id: &InvocationId, effects: Vec<state::AttemptEffect>) {
    world.effects(id, effects);
    world.deliver(2);
}

/// Lets `caller` make a call or a send. Returns the callee, which has this name in the transcript.
fn callee(world: &mut World, caller: &InvocationId, effect: state::AttemptEffect, name: &str) -> InvocationId {
    act(world, caller, vec![pin(6), effect]);
    world.id(name)
}

fn is_cancelled(world: &World, id: &InvocationId) -> bool {
    world.invocation(id).expect("it exists").cancelled
}

/// A booking that was cancelled in bulk, and the refund that it has called.
fn refunding(world: &mut World) -> (InvocationId, InvocationId) {
    let booking = world.invoke("Trip", None, "book");
    cancel_in_bulk(world, &booking);
    let refund = call("Bank", Some("a"), "refund", 1);
    (booking, callee(world, &booking, refund, "inv2"))
}

#[test]
fn a_repeated_bulk_cancellation_spares_all_that_a_compensation_has_called() {
    let mut world = World::new(4);
    let (booking, refund) = refunding(&mut world);
    let nested = callee(&mut world, &refund, call("Pay", None, "back", 1), "inv3");
    let queued = send("Bank", Some("a"), "log", 0, 3);
    let queued = callee(&mut world, &booking, queued, "inv4");
    let delayed = send("Mail", None, "sorry", 50_000, 1);
    let delayed = callee(&mut world, &nested, delayed, "inv5");
    assert_eq!(cancel_in_bulk(&mut world, &booking), OperateOutcome::Appended);
    for (id, status) in
        [(refund, Status::Invoked), (nested, Status::Invoked), (queued, Status::Inboxed), (delayed, Status::Scheduled)]
    {
        assert_eq!(cancel_in_bulk(&mut world, &id), OperateOutcome::Spared);
        let row = world.invocation(&id).unwrap();
        assert_eq!((row.status(), row.cancelled), (status, false));
    }
}

#[test]
fn version_7_cancels_a_refund_in_bulk() {
    let mut world = World::at_version(4, 7);
    let (_, refund) = refunding(&mut world);
    assert_eq!(cancel_in_bulk(&mut world, &refund), OperateOutcome::Appended);
    assert!(is_cancelled(&world, &refund));
}

#[test]
fn a_request_with_an_id_interrupts_a_compensation_and_its_callees() {
    let mut world = World::new(4);
    let (booking, refund) = refunding(&mut world);
    let nested = callee(&mut world, &refund, call("Pay", None, "back", 1), "inv3");
    let other = callee(&mut world, &booking, call("Pay", None, "back", 3), "inv4");
    world.operate(&other, Operation::Cancel);
    world.operate(&booking, Operation::Cancel);
    act(&mut world, &booking, vec![cancel(&refund)]);
    act(&mut world, &refund, vec![cancel(&nested)]);
    for id in [other, refund, nested] {
        assert!(is_cancelled(&world, &id));
    }
}

#[test]
fn a_handler_cancels_the_calls_that_it_made_before_it_noticed_its_cancellation() {
    let mut world = World::new(4);
    let (booking, early) = refunding(&mut world);
    let nested = callee(&mut world, &early, call("Pay", None, "charge", 1), "inv3");
    act(&mut world, &booking, vec![cancel(&early)]);
    act(&mut world, &early, vec![cancel(&nested)]);
    assert!(is_cancelled(&world, &early) && is_cancelled(&world, &nested));
}

#[test]
fn a_bulk_cancellation_of_another_caller_spares_a_call_that_a_compensation_has_joined() {
    let mut world = World::new(4);
    let [first, second] = [(); 2].map(|()| world.invoke("Trip", None, "book"));
    let shared = callee(&mut world, &first, call_once("Pay", "back", "7"), "inv3");
    cancel_in_bulk(&mut world, &second);
    act(&mut world, &second, vec![call_once("Pay", "back", "7")]);
    cancel_in_bulk(&mut world, &first);
    act(&mut world, &first, vec![cancel(&shared)]);
    assert!(!is_cancelled(&world, &shared));
    assert_eq!(cancel_in_bulk(&mut world, &shared), OperateOutcome::Spared);
}

#[test]
fn callers_that_compensate_for_an_interrupted_callee_are_spared() {
    for operation in [None, Some(Operation::Cancel), Some(Operation::Kill)] {
        let mut world = World::new(4);
        let agency = world.invoke("Agency", None, "sell");
        let trip = callee(&mut world, &agency, call("Trip", Some("a"), "book", 1), "inv2");
        let hotel = callee(&mut world, &trip, call("Hotel", Some("b"), "book", 1), "inv3");
        match operation {
            None => assert_eq!(cancel_in_bulk(&mut world, &hotel), OperateOutcome::Appended),
            Some(operation) => drop(world.operate(&hotel, operation)),
        }
        act(&mut world, &hotel, vec![failure(), end()]);
        let refund = callee(&mut world, &trip, call("Hotel", Some("b"), "undo", 3), "inv4");
        for id in [trip, refund] {
            assert_eq!(cancel_in_bulk(&mut world, &id), OperateOutcome::Spared);
        }
        // The failure travels on, and the next caller compensates.
        act(&mut world, &trip, vec![failure(), end()]);
        assert_eq!(cancel_in_bulk(&mut world, &agency), OperateOutcome::Spared);
    }
}

#[test]
fn the_next_round_of_a_loop_that_has_tolerated_a_killed_callee_is_cancelled() {
    let mut world = World::new(4);
    let poll = world.invoke("Poll", None, "round");
    let fetch = callee(&mut world, &poll, call("Feed", Some("a"), "get", 1), "inv2");
    world.operate(&fetch, Operation::Kill);
    world.deliver(2);
    let next = callee(&mut world, &poll, send("Poll", None, "round", 0, 3), "inv3");
    assert_eq!(cancel_in_bulk(&mut world, &poll), OperateOutcome::Spared);
    assert_eq!(cancel_in_bulk(&mut world, &next), OperateOutcome::Appended);
}

#[test]
fn a_caller_passes_only_a_cancellation_by_id_on_to_a_compensation() {
    for is_bulk in [true, false] {
        let mut world = World::new(4);
        let agency = world.invoke("Agency", None, "sell");
        let trip = callee(&mut world, &agency, call("Trip", Some("a"), "book", 1), "inv2");
        let hotel = callee(&mut world, &trip, call("Hotel", Some("b"), "book", 1), "inv3");
        cancel_in_bulk(&mut world, &hotel);
        act(&mut world, &hotel, vec![failure(), end()]);
        if is_bulk {
            assert_eq!(cancel_in_bulk(&mut world, &agency), OperateOutcome::Appended)
        } else {
            drop(world.operate(&agency, Operation::Cancel))
        }
        act(&mut world, &agency, vec![cancel(&trip)]);
        assert_eq!(is_cancelled(&world, &trip), !is_bulk);
    }
}

#[test]
fn ordinary_work_is_still_cancelled_in_bulk() {
    let mut world = World::new(4);
    let caller = world.invoke("Svc", None, "go");
    // The handler gives up on one call, another one fails by itself, and a third one ignores its cancellation.
    let slow = callee(&mut world, &caller, call("A", Some("a"), "go", 1), "inv2");
    act(&mut world, &caller, vec![cancel(&slow)]);
    act(&mut world, &slow, vec![failure(), end()]);
    let failing = callee(&mut world, &caller, call("B", Some("b"), "go", 3), "inv3");
    act(&mut world, &failing, vec![failure(), end()]);
    let firm = callee(&mut world, &caller, call("C", Some("c"), "go", 5), "inv4");
    cancel_in_bulk(&mut world, &firm);
    act(&mut world, &firm, vec![output("done"), end()]);
    let open = callee(&mut world, &caller, call("D", Some("d"), "go", 7), "inv5");
    assert_eq!(cancel_in_bulk(&mut world, &caller), OperateOutcome::Appended);
    act(&mut world, &caller, vec![cancel(&open)]);
    assert!(is_cancelled(&world, &caller) && is_cancelled(&world, &open));
}

#[test]
fn the_restart_of_a_compensation_is_a_compensation() {
    let mut world = World::new(1);
    let (booking, refund) = refunding(&mut world);
    for id in [refund, booking] {
        act(&mut world, &id, vec![failure(), end()]);
    }
    // Entry 1 of the booking is its cancellation.
    for (number, old, from, outcome, signals) in [
        (1, refund, 0, OperateOutcome::Spared, 0),
        (2, booking, 1, OperateOutcome::Appended, 1),
        (3, booking, 0, OperateOutcome::Appended, 1),
    ] {
        let new = world.id_beside(&old, number);
        assert_eq!(world.restart(&old, &new, from, false), RestartOutcome::Done);
        assert_eq!(cancel_in_bulk(&mut world, &new), outcome, "{number}");
        assert_eq!(world.journal(&new).len(), 1 + signals, "{number}");
    }
}
