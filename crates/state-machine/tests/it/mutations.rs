//! Mutations of state by operators.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, ServiceKind, command::Kind};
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
    entries
        .iter()
        .map(|(key, value)| (text(key), text(value)))
        .collect()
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
    mutate(
        &mut world,
        &first,
        ServiceKind::VirtualObject,
        &[("n", "10")],
        None,
    );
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
    let (handled, mutated) = (
        world.invoke("Obj", Some("a"), "add"),
        world.invoke("Obj", Some("b"), "add"),
    );
    world.effects(
        &handled,
        vec![set("large", &large), set("small", "6"), output(""), end()],
    );
    world.effects(&mutated, vec![output(""), end()]);
    mutate(
        &mut world,
        &mutated,
        ServiceKind::VirtualObject,
        &[("large", &large), ("small", "6")],
        None,
    );
    assert_eq!(world.rows(Table::State), 4);
    for (_, lsn, record) in &world.log {
        assert!(record.is_unique(), "a row is a slice of record {lsn}");
    }
}
