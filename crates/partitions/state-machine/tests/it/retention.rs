//! Retention of completed invocations, and the timestamps of their status changes.

use crate::harness::effect::*;
use crate::harness::{World, target};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, Status, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, is_forgotten};
use abide_types::{PartitionId, Timestamp};
use bytes::Bytes;
use expect_test::expect;

#[test]
fn a_workflow_may_run_again_after_its_retention_without_its_old_state() {
    let mut world = World::new(1);
    let run = world.invoke("Wf", Some("k"), "run");
    world.effects(&run, vec![set("a", "1"), complete_promise("p", "v", 1), output("one"), end()]);
    let wf = target("Wf", Some("k"), "run");
    world.now += 999;
    let (_, Reply::Invoked(early)) = world.invoke_as(&wf, 50, 0, 1000) else {
        panic!("expected the reply to an invoke");
    };
    assert!(!early.new && early.finished.is_some());
    world.now += 1;
    let (id, Reply::Invoked(late)) = world.invoke_as(&wf, 51, 0, 1000) else {
        panic!("expected the reply to an invoke");
    };
    assert!(late.new && late.finished.is_none());
    assert_eq!(id, run);
    assert_eq!(world.rows(Table::State) + world.rows(Table::Promise), 0);
    expect![[r#"
        start inv1
        notify inv1 #3 CompletePromiseCompletion (completion 1) void
        completed inv1 one
        timer at 2000
        no timer at 2000
        start inv1
    "#]]
    .assert_eq(&world.take_transcript());
}

#[test]
fn the_state_and_promises_of_a_workflow_expire_with_its_result() {
    let mut world = World::new(1);
    let run = world.invoke("Wf", Some("k"), "run");
    let reader = world.invoke("Wf", Some("k"), "getResult");
    world.effects(&reader, vec![get_promise("never", 1)]);
    let state = vec![set("a", "1"), complete_promise("p", "v", 1)];
    world.effects(&run, state);
    world.effects(&run, vec![output("one"), end()]);
    let rows = |world: &World| {
        let tables = [Table::State, Table::Promise, Table::PromiseWaiter];
        tables.map(|table| world.rows(table))
    };
    world.pass_time(1_999);
    assert_eq!(rows(&world), [1, 2, 1]);
    world.pass_time(2_000);
    assert_eq!(rows(&world), [0, 0, 0]);
    // A promise that is created now belongs to the next run.
    let early = world.invoke("Wf", Some("k"), "getResult");
    world.effects(&early, vec![get_promise("p", 1)]);
    let next = world.invoke("Wf", Some("k"), "run");
    world.effects(&next, vec![complete_promise("p", "v", 1)]);
    let last = world.journal(&early).pop();
    assert_eq!(last, Some("GetPromiseCompletion"));
}

#[test]
fn a_command_deletes_a_limited_number_of_rows() {
    let mut world = World::new(1);
    let calls = [(); 2].map(|()| world.invoke("Svc", None, "go"));
    for call in &calls {
        let steps = (1..61).map(|number| run("step", number));
        world.effects(call, steps.chain([output(""), end()]).collect());
    }
    let rows = |world: &World| world.rows(Table::Journal) + world.rows(Table::Invocation);
    let mut counts = vec![rows(&world)];
    world.now += 100_000;
    while rows(&world) > 0 {
        let expired = calls.iter().map(|call| state::Expired {
            id: Bytes::copy_from_slice(&call.to_bytes()),
            incarnation: world.incarnation(call),
            journal_only: false,
        });
        let purge = state::Cleanup { expired: expired.collect(), rows_max: 25, ..Default::default() };
        world.apply(PartitionId(0), Kind::Cleanup(purge));
        counts.push(rows(&world));
    }
    assert_eq!(counts, [64, 39, 14, 0]);
}

#[test]
fn a_retry_of_the_same_request_gets_the_result_even_without_retention() {
    let mut world = World::new(1);
    let svc = target("Svc", None, "go");
    let (id, _) = world.invoke_as(&svc, 5, 0, 0);
    world.effects(&id, vec![output("done"), end()]);
    let row = world.invocation(&id).expect("the row is kept for retries");
    assert!(is_forgotten(&row, Timestamp(world.now)));
    let (_, Reply::Invoked(again)) = world.invoke_as(&svc, 5, 0, 0) else {
        panic!("expected the reply to an invoke");
    };
    assert!(again.new && again.finished.is_some());
    let gone = Reply::OperateOutcome(OperateOutcome::NotFound);
    assert_eq!(world.operate(&id, Operation::Kill), gone);
}

#[test]
fn an_invocation_that_ends_before_it_starts_is_not_retained() {
    let mut world = World::new(1);
    let svc = target("Svc", None, "go");
    let (later, _) = world.invoke_as(&svc, 5, 9_000, 1000);
    let done = Reply::OperateOutcome(OperateOutcome::Done);
    assert_eq!(world.operate(&later, Operation::Cancel), done);
    let gone = Reply::OperateOutcome(OperateOutcome::NotFound);
    assert_eq!(world.operate(&later, Operation::Cancel), gone);
    let holder = world.invoke("Obj", Some("k"), "add");
    let waiting = world.invoke("Obj", Some("k"), "add");
    assert_eq!(world.operate(&waiting, Operation::Kill), done);
    assert_eq!(world.operate(&waiting, Operation::Purge), gone);
    assert_eq!(world.journal(&waiting), [""; 0]);
    assert_eq!(world.operate(&holder, Operation::Kill), done);
    let again = Reply::OperateOutcome(OperateOutcome::AlreadyCompleted);
    assert_eq!(world.operate(&holder, Operation::Kill), again);
}

#[test]
fn rows_contain_the_times_of_status_changes_and_the_caller() {
    let mut world = World::new(1);
    let (later, _) = world.invoke_as(&target("Obj", Some("k"), "add"), 5, 3_000, 1000);
    let holder = world.invoke("Obj", Some("k"), "add");
    world.pass_time(3_000);
    world.now = 4_000;
    world.effects(&holder, vec![output(""), end()]);
    let row = world.invocation(&later).expect("the invocation exists");
    assert_eq!((row.scheduled_at, row.inboxed_at, row.running_at), (1_000, 3_000, 4_000));
    assert_eq!(row.status(), Status::Invoked);
    world.effects(&later, vec![call("Svc", None, "go", 1)]);
    let callee = world.id("inv3");
    let callee = world.invocation(&callee).expect("the invocation exists");
    let caller = callee.invoked_by_target.expect("the caller is a service");
    assert_eq!((caller.service.as_str(), caller.handler.as_str()), ("Obj", "add"));
}

#[test]
fn nothing_expires_by_a_clock_that_is_in_doubt_since_version_6() {
    for (version, is_kept) in [(6, true), (5, false)] {
        let mut world = World::at_version(1, version);
        let run = world.invoke("Wf", Some("k"), "run");
        world.effects(&run, vec![set("a", "1"), output("one"), end()]);
        let expired =
            state::Expired { id: Bytes::from(run), incarnation: world.incarnation(&run), journal_only: false };
        let purge = Kind::Cleanup(state::Cleanup { expired: vec![expired], rows_max: 0, ..Default::default() });
        world.expiry = Some(world.now + 1);
        world.pass_time(world.now + 365 * 24 * 3_600_000);
        world.apply(PartitionId(0), purge.clone());
        assert_eq!(world.rows(Table::State) == 1, is_kept);
        let workflow = target("Wf", Some("k"), "run");
        let (_, Reply::Invoked(again)) = world.invoke_as(&workflow, 50, 0, 1000) else {
            panic!("expected the reply to an invoke");
        };
        assert_eq!(again.finished.is_some(), is_kept);
        world.expiry = None;
        world.apply(PartitionId(0), purge);
        assert_eq!(world.rows(Table::State), 0);
    }
}

#[test]
fn what_is_written_while_the_clock_is_behind_survives_its_correction() {
    let mut world = World::new(1);
    let corrected = world.now + 365 * 24 * 3_600_000;
    world.latest = Some(corrected);
    world.state_limits = Some(state::StateLimits { expires: true, size_max: 0 });
    let run = world.invoke("Wf", Some("k"), "run");
    world.effects(&run, vec![set("a", "1"), output("one"), end()]);
    world.latest = None;
    world.pass_time(corrected);
    let row = world.invocation(&run).unwrap();
    assert!(!is_forgotten(&row, Timestamp(corrected)));
    assert_eq!(world.rows(Table::State), 1);
    let used = abide_state_machine::last_state_use(&world.stores[0], "Wf", "k");
    assert_eq!(used.unwrap(), Some(Timestamp(corrected)));
    world.pass_time(corrected + row.completion_retention_ms);
    assert_eq!(world.rows(Table::State), 0);
}
