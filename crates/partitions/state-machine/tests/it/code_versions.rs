//! A journal has one code version, and a new input has no header that claims one.

use abide_service_protocol::{MessageType, RawEntry, proto as wire};
use abide_state_machine::proto::{self as state, Operation, attempt_effect, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, RestartOutcome, VERSION};
use abide_types::{InvocationId, PartitionId};
use bytes::Bytes;

use crate::harness::effect::{call, command, end, output, ran, run};
use crate::harness::{World, target};

const OLD: Bytes = Bytes::from_static(&[7; 16]);
const NEW: Bytes = Bytes::from_static(&[8; 16]);
const FORGED: &[(&str, &str)] = &[("x-abide-version", "9"), ("shade", "blue"), ("X-Abide-Version", "8")];
const CLEANED: &[(&str, &str)] = &[("shade", "blue")];

fn pinned(deployment: Bytes, code_version: u32) -> state::Pinned {
    state::Pinned { deployment, protocol: 7, code_version }
}

fn pin(code_version: u32) -> state::AttemptEffect {
    state::AttemptEffect { kind: Some(attempt_effect::Kind::Pinned(pinned(OLD, code_version))), ..Default::default() }
}

fn pin_of(world: &World, id: &InvocationId) -> state::Pinned {
    world.invocation(id).unwrap().pinned.unwrap()
}

fn input(headers: &[(&str, &str)], value: impl Into<Bytes>) -> RawEntry {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    RawEntry::input(headers.collect(), value.into())
}

/// Invokes a handler with the headers [`FORGED`], and completes it after one step under `code_version`.
fn completed(world: &mut World, code_version: u32) -> InvocationId {
    let target = target("Svc", None, "go");
    let id = target.invocation_id(None, 100);
    let invoke = state::Invoke {
        id: id.into(),
        target: Some((&target).into()),
        input: input(FORGED, "in").payload,
        completion_retention_ms: 1000,
        journal_retention_ms: 1000,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    world.effects(&id, vec![pin(code_version), run("pay", 1), ran(1, ""), output(""), end()]);
    id
}

fn restart(world: &mut World, id: &InvocationId, number: u8, restart: state::RestartAsNew) -> InvocationId {
    let new = world.id_beside(id, number);
    let restart = state::RestartAsNew { id: id.into(), new_id: new.into(), ..restart };
    assert_eq!(world.command(id, Kind::RestartAsNew(restart)), Reply::RestartOutcome(RestartOutcome::Done));
    new
}

/// A restart that keeps the entries up to `from`, while version 3 is registered.
fn at_version_3(from: u32) -> state::RestartAsNew {
    state::RestartAsNew { from, deployment: Some(pinned(NEW, 3)), ..Default::default() }
}

fn resume_at_version_3(world: &mut World, id: &InvocationId) {
    world.operate(id, Operation::Pause);
    let resume = state::Operate {
        id: id.into(),
        operation: Operation::Resume as i32,
        deployment: Some(Box::new(pinned(NEW, 3))),
        ..Default::default()
    };
    assert_eq!(world.command(id, Kind::Operate(resume)), Reply::OperateOutcome(OperateOutcome::Done));
}

#[test]
fn the_first_version_stays_through_attempts_resumes_and_moves_also_if_it_is_none() {
    for first in [0, 2] {
        let mut world = World::new(1);
        let id = world.invoke("Svc", None, "go");
        world.effects(&id, vec![pin(first), run("pay", 1)]);
        world.effects(&id, vec![pin(3), ran(1, "")]);
        assert_eq!(pin_of(&world, &id), pinned(OLD, first));

        resume_at_version_3(&mut world, &id);
        assert_eq!(pin_of(&world, &id), pinned(NEW, first));

        let incarnation = world.incarnation(&id);
        let order = state::Move { id: id.into(), incarnation, journal_length: 3, from: NEW, to: OLD, runs: false };
        world.command(&id, Kind::Move(order));
        assert_eq!(pin_of(&world, &id), pinned(OLD, first));
    }
}

#[test]
fn a_resume_before_the_first_entry_takes_the_registered_version() {
    let mut world = World::new(1);
    let unpinned = world.invoke("Other", None, "go");
    let original = completed(&mut world, 4);
    let at_version_4 = state::RestartAsNew { deployment: Some(pinned(OLD, 4)), ..Default::default() };
    let restarted = restart(&mut world, &original, 1, at_version_4);
    for id in [unpinned, restarted] {
        resume_at_version_3(&mut world, &id);
        assert_eq!(pin_of(&world, &id), pinned(NEW, 3));
    }
}

#[test]
fn only_a_restart_from_the_beginning_takes_the_registered_version() {
    for first in [0, 2] {
        let mut world = World::new(1);
        let id = completed(&mut world, first);
        let plan = state::Continuation { incarnation: world.incarnation(&id), is_repair: true, ..Default::default() };
        let cases = [
            (state::RestartAsNew { continuation: Some(Box::new(plan)), ..at_version_3(0) }, pinned(NEW, first)),
            (at_version_3(1), pinned(NEW, first)),
            (state::RestartAsNew { deployment: None, ..at_version_3(1) }, pinned(OLD, first)),
            (at_version_3(0), pinned(NEW, 3)),
        ];
        for (number, (order, expected)) in (1..).zip(cases) {
            let new = restart(&mut world, &id, number, order);
            assert_eq!(pin_of(&world, &new), expected, "restart {number}");
        }
    }
}

#[test]
fn a_client_cannot_set_the_header() {
    let mut world = World::new(1);
    let id = completed(&mut world, 2);
    assert_eq!(world.entries(&id)[0], input(CLEANED, "in"));
}

#[test]
fn a_forwarded_header_stays_in_the_call_and_does_not_reach_the_callee() {
    for (partitions, size) in [(1, 10), (1, 300_000), (16, 10), (16, 300_000)] {
        let mut world = World::new(partitions);
        let caller = world.invoke("Svc", None, "go");
        let headers =
            FORGED.iter().map(|(key, value)| wire::Header { key: (*key).to_owned(), value: (*value).to_owned() });
        let message = wire::CallCommand {
            service_name: "Cart".to_owned(),
            handler_name: "add".to_owned(),
            key: "ada".to_owned(),
            headers: headers.collect(),
            parameter: "x".repeat(size).into(),
            invocation_id_notification_idx: 1,
            result_completion_id: 2,
            ..Default::default()
        };
        let callee = call("Cart", Some("ada"), "add", 1).callee;
        world.effects(&caller, vec![pin(9), state::AttemptEffect { callee, ..command(MessageType::Call, &message) }]);
        world.deliver(1);

        let callee = *world.started.last().unwrap();
        assert_eq!(world.partition(&callee) == world.partition(&caller), partitions == 1);
        assert!(world.entries(&caller)[1].payload == prost::Message::encode_to_vec(&message));
        assert!(world.entries(&callee) == [input(CLEANED, message.parameter)], "{partitions} partitions, {size} bytes");
    }
}

#[test]
fn version_10_stores_no_code_version_and_its_recorded_inputs_keep_their_headers() {
    let mut world = World::at_version(1, 10);
    let id = completed(&mut world, 2);
    assert_eq!(pin_of(&world, &id), pinned(OLD, 0));
    let early = restart(&mut world, &id, 1, at_version_3(0));
    assert_eq!(pin_of(&world, &early), pinned(NEW, 0));

    world.announce(PartitionId(0), VERSION);
    let continued = restart(&mut world, &id, 2, at_version_3(1));
    for kept in [id, early, continued] {
        assert_eq!(world.entries(&kept)[0], input(FORGED, "in"));
    }
    let fresh = restart(&mut world, &id, 3, at_version_3(0));
    assert_eq!(world.entries(&fresh), [input(CLEANED, "in")]);
}
