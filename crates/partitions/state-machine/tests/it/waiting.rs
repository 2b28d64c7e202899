//! Operations treat an invocation that waits for capacity in its scope like one that waits for a
//! key.

use crate::harness::effect::*;
use crate::harness::{World, target};
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, RestartOutcome};
use bytes::Bytes;

#[test]
fn cancel_and_kill_complete_it_immediately_without_retention() {
    for operation in [Operation::Cancel, Operation::Kill] {
        let mut world = World::new(1);
        let id = world.invoke_in_scope("tenant");
        let reply = world.operate_waiting(&id, operation, true);
        assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::Done));
        let row = world.invocation(&id).expect("the row exists until it is cleaned up");
        assert_eq!(row.status(), state::Status::Completed);
        assert_eq!(row.completion_retention_ms, 0);
        assert_eq!(world.rows(abide_state_machine::keys::Table::Invoked), 0);
    }
}

#[test]
fn its_key_keeps_the_result_since_version_13_unless_it_was_delayed() {
    let run = target("Wf", Some("k"), "run");
    for operation in [Operation::Cancel, Operation::Kill] {
        for (version, execute_at, runs_again) in [(12, 0, true), (13, 0, false), (13, 9_000, true)] {
            let mut world = World::at_version(1, version);
            let (id, _) = world.invoke_as(&run, 1, execute_at, 1000);
            assert_eq!(world.operate_waiting(&id, operation, true), Reply::OperateOutcome(OperateOutcome::Done));
            let (_, Reply::Invoked(repeated)) = world.invoke_as(&run, 2, 0, 1000) else {
                panic!("expected the reply to an invoke");
            };
            assert_eq!(repeated.is_created, runs_again, "{operation:?} in version {version} at {execute_at}");
        }
    }
}

#[test]
fn it_cannot_be_paused_resumed_or_restarted() {
    let mut world = World::new(1);
    let id = world.invoke_in_scope("tenant");
    for operation in [Operation::Pause, Operation::Resume] {
        let reply = world.operate_waiting(&id, operation, true);
        assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::WrongState));
    }
    let new = world.id_beside(&id, 1);
    let restart = state::RestartAsNew {
        id: Bytes::copy_from_slice(&id.to_bytes()),
        new_id: Bytes::copy_from_slice(&new.to_bytes()),
        waits: true,
        ..Default::default()
    };
    let reply = world.command(&id, Kind::RestartAsNew(restart));
    assert_eq!(reply, Reply::RestartOutcome(RestartOutcome::NotStarted));
}

#[test]
fn a_journal_with_an_attempt_overrides_the_flag_of_the_leader() {
    let mut world = World::new(1);
    let id = world.invoke_in_scope("tenant");
    world.effects(&id, vec![pin(6), run("one", 1)]);
    let reply = world.operate_waiting(&id, Operation::Cancel, true);
    assert_eq!(reply, Reply::OperateOutcome(OperateOutcome::Appended));
    world.effects(&id, vec![output("done"), end()]);
}

#[test]
fn without_a_scope_the_flag_is_ignored_before_version_5() {
    for (version, outcome) in [(4, OperateOutcome::Appended), (5, OperateOutcome::Done)] {
        let mut world = World::at_version(1, version);
        let id = world.invoke("Svc", None, "go");
        let reply = world.operate_waiting(&id, Operation::Cancel, true);
        assert_eq!(reply, Reply::OperateOutcome(outcome), "version {version}");
    }
}

#[test]
fn rows_show_the_client_and_a_cancellation_since_version_5() {
    for (version, client) in [(4, ""), (5, "shop")] {
        let mut world = World::at_version(1, version);
        world.client = "shop".to_owned();
        let id = world.invoke("Svc", None, "go");
        world.effects(&id, vec![pin(6), run("one", 1)]);
        let row = world.invocation(&id).expect("it runs");
        assert_eq!((row.client.as_str(), row.cancelled), (client, false));
        world.operate(&id, Operation::Cancel);
        let row = world.invocation(&id).expect("it runs");
        assert_eq!(row.cancelled, version == 5);
    }
}
