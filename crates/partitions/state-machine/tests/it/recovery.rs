//! Failovers and recoveries: repeated requests, attempts of former starts, and lost records.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{OperateOutcome, Reply};
use abide_types::InvocationId;
use bytes::Bytes;

fn cancel(world: &mut World, id: &InvocationId, request: &'static [u8]) -> Reply {
    let cancel = state::Operate {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        operation: Operation::Cancel as i32,
        request_id: Bytes::from_static(request),
        ..Default::default()
    };
    world.command(id, Kind::Operate(cancel))
}

#[test]
fn a_retried_cancellation_does_not_interrupt_the_compensation() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    world.effects(&id, vec![run("book", 1)]);
    for _ in 0..2 {
        let reply = cancel(&mut world, &id, b"one");
        assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::Appended));
    }
    assert_eq!(world.journal(&id), ["Input", "Run", "Signal"]);
    cancel(&mut world, &id, b"two");
    assert_eq!(world.journal(&id).len(), 4, "another request is another signal");
}

#[test]
fn a_retried_cancellation_of_a_waiting_call_gets_the_first_answer() {
    let mut world = World::new(1);
    world.invoke("Obj", Some("k"), "add");
    let waiting = world.invoke("Obj", Some("k"), "add");
    for _ in 0..2 {
        let reply = cancel(&mut world, &waiting, b"one");
        assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::Done));
    }
    let reply = cancel(&mut world, &waiting, b"two");
    assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::NotFound));
}

#[test]
fn a_cancelled_invocation_that_started_meanwhile_gets_no_second_signal() {
    let mut world = World::new(1);
    let id = world.invoke_in_scope("tenant");
    cancel(&mut world, &id, b"one");
    world.effects(&id, vec![pin(6), run("undo", 1)]);
    let journal = world.journal(&id);
    world.operate_waiting(&id, Operation::EndCancelled, true);
    assert_eq!(world.journal(&id), journal);
    let waiting = world.invoke_in_scope("tenant");
    let reply = world.operate_waiting(&waiting, Operation::EndCancelled, true);
    assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::Done));
}

#[test]
fn an_attempt_of_a_former_start_cannot_change_the_journal() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let former = world.start(&id);
    world.operate(&id, Operation::Pause);
    world.operate(&id, Operation::Resume);
    world.effects_of(&id, former, vec![run("late", 1), output("late"), end()]);
    assert_eq!(world.journal(&id), ["Input"]);
    world.effects(&id, vec![output("done"), end()]);
    assert!(world.take_transcript().ends_with("completed inv1 done\n"));
}

#[test]
fn a_message_is_accepted_although_a_recovery_reused_its_lsn() {
    let mut world = World::new(64);
    let caller = world.invoke("Svc", None, "go");
    for completion in [1, 3, 5] {
        world.effects(&caller, vec![call("Obj", Some("k"), "add", completion)]);
    }
    world.deliver(1);
    let known = world.rows(Table::Invocation);
    // Three calls and three acknowledgements.
    world.recover(world.partition(&caller), 6);
    // Another entry, so that this is another call.
    world.effects(&caller, vec![ran(9, "x"), call("Obj", Some("k"), "add", 1)]);
    world.deliver(1);
    assert_eq!(world.rows(Table::Invocation), known + 1);
    assert_eq!(world.rows(Table::Outbox), 0);
}
