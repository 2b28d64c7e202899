//! A workflow becomes an object, which keeps its state when the old runs expire.

use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_types::{HandlerKind, InvocationId, InvocationTarget, PartitionId, ServiceKind};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{World, target};

const HOUR: u64 = 3_600_000;

fn begin_run(world: &mut World, key: &str, retention: u64) -> InvocationId {
    let (id, _) = world.invoke_as(&target("Wf", Some(key), "run"), 1, 0, retention);
    world.effects(&id, vec![set("status", "old"), complete_promise("paid", "v", 1)]);
    id
}

fn finish(world: &mut World, id: &InvocationId) {
    world.effects(id, vec![output(""), end()]);
}

fn write_as_object(world: &mut World) {
    let handler = InvocationTarget {
        service_kind: ServiceKind::VirtualObject,
        handler_kind: HandlerKind::Exclusive,
        ..target("Wf", Some("ada"), "set")
    };
    let (id, _) = world.invoke_as(&handler, 2, 0, HOUR);
    world.effects(&id, vec![set("status", "paid"), set("other", "kept"), output(""), end()]);
}

/// Lets all invocations expire, and returns the entries that remain under the key of the object.
fn remaining(world: &mut World) -> Vec<String> {
    world.pass_time(world.now + 2 * HOUR);
    world.upkeep(1000);
    assert_eq!([Table::Invocation, Table::Promise].map(|table| world.rows(table)), [0, 0]);
    world.state("Wf", "ada").into_iter().map(|(_, value)| value).collect()
}

#[test]
fn a_run_with_a_row_list_or_a_timer_deletes_only_the_state_that_no_object_has_written() {
    for retention in [HOUR, 1000] {
        let mut world = World::new(1);
        for key in ["ada", "bob"] {
            let id = begin_run(&mut world, key, retention);
            finish(&mut world, &id);
        }
        write_as_object(&mut world);
        assert_eq!(remaining(&mut world), ["kept", "paid"]);
        assert!(world.state("Wf", "bob").is_empty());
    }
}

#[test]
fn a_run_that_ends_later_or_is_purged_spares_the_state() {
    for is_purged in [false, true] {
        let mut world = World::new(1);
        let id = begin_run(&mut world, "ada", HOUR);
        write_as_object(&mut world);
        finish(&mut world, &id);
        if is_purged {
            world.operate(&id, Operation::Purge);
        }
        assert_eq!(remaining(&mut world), ["kept", "paid"]);
    }
}

#[test]
fn an_entry_that_an_operator_gives_the_object_stays() {
    let mut world = World::new(1);
    let id = begin_run(&mut world, "ada", HOUR);
    finish(&mut world, &id);
    let change = state::MutateEntry {
        service: "Wf".to_owned(),
        key: "ada".to_owned(),
        service_kind: state::ServiceKind::VirtualObject as i32,
        name: "status".to_owned(),
        value: Some(Bytes::from_static(b"edited")),
        ..Default::default()
    };
    world.apply(PartitionId(0), Kind::MutateEntry(Box::new(change)));
    assert_eq!(remaining(&mut world), ["edited"]);
}
