//! Mutations of state by operators.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, ServiceKind, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, entry_version};
use abide_types::InvocationId;
use bytes::Bytes;

fn mutate(
    world: &mut World,
    beside: &InvocationId,
    kind: ServiceKind,
    entries: &[(&str, &str)],
    version: Option<String>,
) {
    let row = world.invocation(beside).expect("the invocation exists");
    let target = row.target.expect("the invocation has a target");
    let mutation = state::MutateState {
        service: target.service,
        key: target.key.unwrap_or_default(),
        scope: None,
        entries: entries
            .iter()
            .map(|(key, value)| state::StateEntry {
                shared_value: None,
                key: (*key).to_owned(),
                value: Bytes::copy_from_slice(value.as_bytes()),
            })
            .collect(),
        version,
        service_kind: kind as i32,
        expires: false,
    };
    world.command(beside, Kind::MutateState(mutation));
}

fn pairs(entries: &[(&str, &str)]) -> Vec<(String, String)> {
    let text = |text: &str| text.to_owned();
    entries.iter().map(|(key, value)| (text(key), text(value))).collect()
}

#[test]
fn the_state_of_an_unlocked_key_is_replaced_immediately() {
    let mut world = World::new(1);
    let id = world.invoke("Obj", Some("k"), "add");
    world.effects(&id, vec![set("a", "1"), set("b", "2"), output(""), end()]);
    let object = ServiceKind::VirtualObject;
    mutate(&mut world, &id, object, &[("b", "3"), ("c", "")], None);
    assert_eq!(world.state("Obj", "k"), pairs(&[("b", "3"), ("c", "")]));
    mutate(&mut world, &id, object, &[], None);
    assert_eq!(world.rows(Table::State), 0);
}

#[test]
fn a_mutation_waits_in_the_inbox_of_a_locked_key() {
    let mut world = World::new(1);
    let first = world.invoke("Obj", Some("k"), "add");
    world.effects(&first, vec![set("n", "1")]);
    let object = ServiceKind::VirtualObject;
    mutate(&mut world, &first, object, &[("n", "10")], None);
    let second = world.invoke("Obj", Some("k"), "add");
    mutate(&mut world, &first, object, &[("n", "20")], None);
    mutate(&mut world, &first, object, &[("n", "30")], None);
    assert_eq!(world.state("Obj", "k"), pairs(&[("n", "1")]));
    world.effects(&first, vec![set("n", "2"), output(""), end()]);
    assert_eq!(world.state("Obj", "k"), pairs(&[("n", "10")]));
    world.effects(&second, vec![set("n", "11"), output(""), end()]);
    assert_eq!(world.state("Obj", "k"), pairs(&[("n", "30")]));
    assert_eq!(world.rows(Table::Inbox) + world.rows(Table::Lock), 0);
}

#[test]
fn killing_the_lock_holder_applies_waiting_mutations() {
    let mut world = World::new(1);
    let first = world.invoke("Obj", Some("k"), "add");
    mutate(&mut world, &first, ServiceKind::VirtualObject, &[("n", "10")], None);
    world.operate(&first, Operation::Kill);
    assert_eq!(world.state("Obj", "k"), pairs(&[("n", "10")]));
}

#[test]
fn a_mutation_for_another_state_version_is_ignored() {
    let mut world = World::new(1);
    let id = world.invoke("Obj", Some("k"), "add");
    world.effects(&id, vec![set("name", "bob"), output(""), end()]);
    let object = ServiceKind::VirtualObject;
    let stale = Some("47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU".to_owned());
    mutate(&mut world, &id, object, &[("name", "eve")], stale);
    assert_eq!(world.state("Obj", "k"), pairs(&[("name", "bob")]));
    let current = Some("tDqA04Lj3_qJ-PgNPTecXDGZgpwy6jm2Ni2BYqJIthM".to_owned());
    mutate(&mut world, &id, object, &[("name", "eve")], current);
    assert_eq!(world.state("Obj", "k"), pairs(&[("name", "eve")]));
}

#[test]
fn a_mutation_of_a_workflow_waits_for_its_run() {
    let mut world = World::new(1);
    let run = world.invoke("Wf", Some("k"), "run");
    world.effects(&run, vec![set("phase", "a")]);
    let workflow = ServiceKind::Workflow;
    mutate(&mut world, &run, workflow, &[("phase", "b")], None);
    assert_eq!(world.state("Wf", "k"), pairs(&[("phase", "a")]));
    world.effects(&run, vec![output(""), end()]);
    assert_eq!(world.state("Wf", "k"), pairs(&[("phase", "b")]));
    mutate(&mut world, &run, workflow, &[("phase", "c")], None);
    assert_eq!(world.state("Wf", "k"), pairs(&[("phase", "c")]));
    assert_eq!(world.rows(Table::Inbox), 0);
}

#[test]
fn stored_state_does_not_keep_its_record_in_memory() {
    let mut world = World::new(1);
    let large = "x".repeat(1 << 20);
    let handled = world.invoke("Obj", Some("a"), "add");
    let mutated = world.invoke("Obj", Some("b"), "add");
    world.effects(&handled, vec![set("large", &large), set("small", "6"), output(""), end()]);
    world.effects(&mutated, vec![output(""), end()]);
    mutate(&mut world, &mutated, ServiceKind::VirtualObject, &[("large", &large), ("small", "6")], None);
    assert_eq!(world.rows(Table::State), 4);
    for (_, lsn, record) in &world.log {
        assert!(record.is_unique(), "a row is a slice of record {lsn}");
    }
}

/// Changes the entry `name` of the key of `beside`, if it has the value `expected`.
fn change_entry(
    world: &mut World,
    beside: &InvocationId,
    name: &str,
    [expected, value]: [Option<&str>; 2],
) -> OperateOutcome {
    let row = world.invocation(beside).expect("the invocation exists");
    let target = row.target.expect("the invocation has a target");
    let change = state::MutateEntry {
        shared_value: None,
        service: target.service,
        key: target.key.unwrap_or_default(),
        service_kind: target.service_kind,
        name: name.to_owned(),
        value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
        version: Some(entry_version(name.as_bytes(), expected.map(str::as_bytes))),
        expires: false,
    };
    match world.command(beside, Kind::MutateEntry(Box::new(change))) {
        Reply::OperateOutcome(outcome) => outcome,
        other => panic!("expected an outcome, found {other:?}"),
    }
}

#[test]
fn a_change_of_one_entry_needs_its_version_and_can_be_repeated() {
    let mut world = World::new(1);
    let id = world.invoke("Obj", Some("k"), "add");
    world.effects(&id, vec![set("a", "1"), set("b", "2"), output(""), end()]);
    for (name, change, outcome) in [
        ("a", [Some("1"), Some("5")], OperateOutcome::Done),
        ("a", [Some("1"), Some("5")], OperateOutcome::Done),
        ("a", [Some("1"), Some("6")], OperateOutcome::WrongState),
        ("a", [None, Some("6")], OperateOutcome::WrongState),
        ("b", [Some("2"), None], OperateOutcome::Done),
        ("c", [None, Some("")], OperateOutcome::Done),
    ] {
        assert_eq!(change_entry(&mut world, &id, name, change), outcome);
    }
    assert_eq!(world.state("Obj", "k"), pairs(&[("a", "5"), ("c", "")]));
}

#[test]
fn a_change_of_one_entry_waits_for_the_handler_and_keeps_its_writes() {
    for (service, handler) in [("Obj", "add"), ("Wf", "run")] {
        let mut world = World::new(1);
        let id = world.invoke(service, Some("k"), handler);
        world.effects(&id, vec![set("a", "1"), set("b", "1")]);
        for name in ["a", "b"] {
            let outcome = change_entry(&mut world, &id, name, [Some("1"), Some("9")]);
            assert_eq!(outcome, OperateOutcome::Appended);
        }
        assert_eq!(world.state(service, "k"), pairs(&[("a", "1"), ("b", "1")]));
        world.effects(&id, vec![set("b", "2"), set("c", "3"), output(""), end()]);
        let expected = pairs(&[("a", "9"), ("b", "2"), ("c", "3")]);
        assert_eq!(world.state(service, "k"), expected);
        assert_eq!(world.rows(Table::Inbox), 0);
    }
}

#[test]
fn older_versions_ignore_a_change_of_one_entry() {
    let mut world = World::at_version(1, 6);
    let id = world.invoke("Obj", Some("k"), "add");
    change_entry(&mut world, &id, "a", [None, Some("1")]);
    world.effects(&id, vec![output(""), end()]);
    assert_eq!(world.rows(Table::State), 0);
}
