//! Failovers and recoveries: repeated requests, attempts of former starts, and lost records.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, VERSION};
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

/// Lets a handler call an object in another partition. Returns the caller and the callee.
fn call_object(world: &mut World) -> (InvocationId, InvocationId) {
    let caller = world.invoke("Svc", None, "go");
    world.effects(&caller, vec![call("Obj", Some("k"), "reserve", 1)]);
    world.deliver(1);
    let callee = world.id("inv2");
    assert_ne!(world.partition(&caller), world.partition(&callee));
    (caller, callee)
}

fn results(world: &World, caller: &InvocationId) -> usize {
    world.journal(caller).iter().filter(|entry| **entry == "CallCompletion").count()
}

#[test]
fn the_result_of_a_lost_call_completes_no_other_call() {
    for (version, step, expected) in [(11, 1000, 1), (12, 1000, 0), (12, -500, 0)] {
        let mut world = World::at_version(64, version);
        let (caller, callee) = call_object(&mut world);
        world.now = world.now.checked_add_signed(step).unwrap();
        // The call and its acknowledgement.
        world.recover(world.partition(&caller), 2);
        world.effects(&caller, vec![call("Obj", Some("other"), "refund", 1)]);
        world.effects(&callee, vec![output("reserved"), end()]);
        world.deliver(1);
        assert_eq!(results(&world, &caller), expected, "version {version}, {step} ms later");
    }
}

#[test]
fn a_lost_call_that_is_repeated_joins_its_callee_and_gets_one_result() {
    let mut world = World::new(64);
    let (caller, callee) = call_object(&mut world);
    world.now += 1000;
    world.recover(world.partition(&caller), 2);
    world.effects(&caller, vec![call("Obj", Some("k"), "reserve", 1)]);
    world.deliver(1);
    assert_eq!(world.rows(Table::Invocation), 2);
    world.effects(&callee, vec![output("reserved"), end()]);
    world.deliver(1);
    assert_eq!(results(&world, &caller), 1);
}

#[test]
fn a_callee_that_runs_again_after_a_recovery_gives_no_second_result() {
    for steps in [1, 200] {
        let mut world = World::new(64);
        let (caller, callee) = call_object(&mut world);
        // A long journal has an index of its notifications.
        world.effects(&caller, (10..10 + steps).map(|completion| ran(completion, "x")).collect());
        world.effects(&callee, vec![output("first"), end()]);
        world.deliver(1);
        // The end and its acknowledgement.
        world.recover(world.partition(&callee), 2);
        world.listed.insert(callee, state::Status::Invoked);
        world.effects(&callee, vec![output("second"), end()]);
        world.deliver(1);
        assert_eq!(results(&world, &caller), 1, "{steps} steps");
    }
}

#[test]
fn a_kept_call_gets_its_result_after_any_number_of_leaders_with_any_clocks() {
    for (leaders, step) in [(1, 1000), (1, -1), (3, 1000), (300, 1000)] {
        let mut world = World::new(64);
        let (caller, callee) = call_object(&mut world);
        // Only the acknowledgement is lost.
        world.now = world.now.checked_add_signed(step).unwrap();
        world.recover(world.partition(&caller), 1);
        for _ in 1..leaders {
            world.now = world.now.checked_add_signed(step).unwrap();
            world.announce(world.partition(&caller), VERSION);
        }
        world.effects(&callee, vec![output("reserved"), end()]);
        world.deliver(1);
        assert_eq!(results(&world, &caller), 1, "{leaders} leaders, {step} ms apart");
    }
}

#[test]
fn a_call_before_an_announcement_in_the_same_record_gets_its_result() {
    let mut world = World::new(64);
    let caller = world.invoke("Svc", None, "go");
    let partition = world.partition(&caller);
    let effects = state::AttemptEffects {
        id: Bytes::from(caller),
        incarnation: world.incarnation(&caller),
        start: world.start(&caller),
        effects: vec![call("Obj", Some("k"), "reserve", 1)],
        ..Default::default()
    };
    let repeated = state::AnnounceLeader { epoch: 64, state_machine_version: VERSION, ..Default::default() };
    world.now += 1000;
    world.apply_record(partition, vec![Kind::AttemptEffects(effects), Kind::AnnounceLeader(repeated)]);
    world.deliver(1);
    world.now += 1000;
    world.announce(partition, VERSION);
    world.effects(&world.id("inv2"), vec![output("reserved"), end()]);
    world.deliver(1);
    assert_eq!(results(&world, &caller), 1);
}

#[test]
fn a_replica_that_has_restarted_writes_the_same_waiter() {
    let waiters = [false, true].map(|restarts| {
        let mut world = World::new(64);
        let caller = world.invoke("Svc", None, "go");
        if restarts {
            world.reopen(world.partition(&caller));
        }
        world.now += 1000;
        world.effects(&caller, vec![call("Obj", Some("k"), "reserve", 1)]);
        world.deliver(1);
        world.invocation(&world.id("inv2")).unwrap().sinks.remove(0)
    });
    assert_eq!(waiters[0].announced_at, 1000);
    assert_eq!(waiters[0], waiters[1]);
}
