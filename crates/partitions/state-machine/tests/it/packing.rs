//! Rows that version 6 has added: packed journals and names.

use abide_state_machine::VERSION;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_types::{InvocationId, PartitionId};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{World, target};

#[test]
fn the_first_entries_share_a_row_while_it_is_small() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    world.effects(&id, vec![run("a", 1), run("b", 2)]);
    assert_eq!(world.rows(Table::Journal), 1);
    world.effects(&id, vec![run(&"c".repeat(3000), 3), run("d", 4)]);
    assert_eq!(world.rows(Table::Journal), 3);
    assert_eq!(world.journal(&id), ["Input", "Run", "Run", "Run", "Run"]);
}

#[test]
fn the_output_after_a_long_wait_has_its_own_row() {
    let mut world = World::new(1);
    let waiting = world.invoke("Svc", None, "go");
    world.pass_time(60_000);
    let fresh = world.invoke("Svc", None, "go");
    for (id, rows) in [(&fresh, 2), (&waiting, 3)] {
        world.effects(id, vec![output("")]);
        assert_eq!(world.rows(Table::Journal), rows);
        assert_eq!(world.journal(id), ["Input", "Output"]);
    }
}

#[test]
fn a_journal_of_an_earlier_version_continues_in_rows() {
    let mut world = World::at_version(1, 5);
    let started = world.invoke("Svc", None, "go");
    let waiting = world.invoke("Svc", None, "go");
    world.effects(&started, vec![run("a", 1)]);
    world.announce(PartitionId(0), VERSION);
    for id in [&started, &waiting] {
        world.effects(id, vec![run("b", 2)]);
    }
    assert_eq!(world.rows(Table::Journal), 3 + 1);
    assert_eq!(world.journal(&started), ["Input", "Run", "Run"]);
    assert_eq!(world.journal(&waiting), ["Input", "Run"]);
}

fn invoke_with_key(world: &mut World, key: &str) -> InvocationId {
    let target = target("Svc", None, "go");
    let id = target.invocation_id(Some(key), 0);
    let invoke = state::Invoke {
        id: Bytes::from(id),
        target: Some((&target).into()),
        idempotency_key: Some(key.to_owned()),
        completion_retention_ms: 1000,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    id
}

#[test]
fn an_idempotency_key_is_a_name_until_its_invocation_is_deleted() {
    let mut world = World::at_version(1, 5);
    invoke_with_key(&mut world, "old");
    assert_eq!(world.rows(Table::Name), 0);
    world.announce(PartitionId(0), VERSION);
    let id = invoke_with_key(&mut world, "new");
    invoke_with_key(&mut world, "01KD000000abde000000000000");
    assert_eq!(world.rows(Table::Name), 1 + 2, "its state, and the old name too");
    assert_eq!(keys::parse_name(&keys::name("new", &id)), Some(id));
    world.effects(&id, vec![output(""), end()]);
    world.operate(&id, Operation::Purge);
    assert_eq!(world.rows(Table::Name), 1 + 1);
}

#[test]
fn each_value_of_a_label_is_one_name() {
    let mut world = World::new(1);
    let target = target("Svc", None, "go");
    let id = target.invocation_id(None, 1);
    let labels = [("order", "A-1"), ("parent", "A-1"), ("shop", "north")];
    let headers = labels.map(|(name, value)| (format!("x-abide-label-{name}"), value.to_owned()));
    let invoke = state::Invoke {
        id: Bytes::from(id),
        target: Some((&target).into()),
        input: abide_service_protocol::RawEntry::input(headers.into(), Bytes::new()).payload,
        completion_retention_ms: 1000,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    assert_eq!(world.invocation(&id).unwrap().labels.len(), 3);
    assert_eq!(world.rows(Table::Name), 1 + 2);
    world.effects(&id, vec![output(""), end()]);
    world.operate(&id, Operation::Purge);
    assert_eq!(world.rows(Table::Name), 1);
}
