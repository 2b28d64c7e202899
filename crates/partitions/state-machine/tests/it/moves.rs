//! Moves of invocations to other deployments.

use abide_state_machine::proto::{self as state, Operation, Status, attempt_effect, command::Kind};
use abide_state_machine::{OperateOutcome, Reply};
use abide_types::InvocationId;
use bytes::Bytes;

use crate::harness::World;
use crate::harness::effect::*;

const OLD: Bytes = Bytes::from_static(&[1; 16]);
const NEW: Bytes = Bytes::from_static(&[2; 16]);

/// An invocation with one step at [`OLD`], and the move for its journal.
fn started(world: &mut World) -> (InvocationId, state::Move) {
    let id = world.invoke("Svc", None, "go");
    let pinned = state::AttemptEffect {
        kind: Some(attempt_effect::Kind::Pinned(state::Pinned { deployment: OLD, protocol: 7, code_version: 0 })),
        ..Default::default()
    };
    world.effects(&id, vec![pinned, run("a", 1)]);
    let order = state::Move {
        id: id.into(),
        incarnation: world.incarnation(&id),
        journal_length: 2,
        from: OLD,
        to: NEW,
        runs: false,
    };
    (id, order)
}

fn apply(world: &mut World, id: &InvocationId, order: &state::Move) -> (OperateOutcome, Bytes) {
    let Reply::OperateOutcome(outcome) = world.command(id, Kind::Move(order.clone())) else {
        panic!("a move has an outcome");
    };
    (outcome, world.invocation(id).unwrap().pinned.unwrap().deployment)
}

#[test]
fn a_move_changes_only_the_deployment_and_can_be_repeated() {
    let mut world = World::new(1);
    let (id, order) = started(&mut world);
    world.operate(&id, Operation::Pause);
    for _ in 0..2 {
        assert_eq!(apply(&mut world, &id, &order), (OperateOutcome::Done, NEW));
    }
    assert_eq!(world.invocation(&id).unwrap().status(), Status::Paused);
}

#[test]
fn a_move_applies_only_to_the_journal_that_was_checked() {
    let mut world = World::new(1);
    let (id, order) = started(&mut world);
    let changes: [fn(&mut state::Move); 3] =
        [|order| order.journal_length -= 1, |order| order.incarnation += 1, |order| order.from = Bytes::new()];
    for change in changes {
        let mut other = order.clone();
        change(&mut other);
        assert_eq!(apply(&mut world, &id, &other), (OperateOutcome::WrongState, OLD));
    }
    let running = state::Move { runs: true, ..order };
    assert_eq!(apply(&mut world, &id, &running), (OperateOutcome::CannotMove, OLD));
}

#[test]
fn an_invocation_that_backs_off_starts_again_at_the_new_deployment() {
    let mut world = World::new(1);
    let (id, order) = started(&mut world);
    let before = world.start(&id);
    assert_eq!(apply(&mut world, &id, &order), (OperateOutcome::Done, NEW));
    assert_eq!(world.invocation(&id).unwrap().status(), Status::Invoked);
    assert_eq!(world.start(&id), before + 1, "effects of the old deployment are ignored");
}

#[test]
fn an_earlier_version_ignores_moves() {
    let mut world = World::at_version(1, 5);
    let (id, order) = started(&mut world);
    assert_eq!(apply(&mut world, &id, &order), (OperateOutcome::WrongState, OLD));
}
