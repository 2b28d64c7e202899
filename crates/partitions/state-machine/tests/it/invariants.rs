//! The check of the invariants notices rows that are missing or left over.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;

/// An object with a sleeping holder of its lock and another invocation in its inbox.
fn world() -> World {
    let mut world = World::new(1);
    let holder = world.invoke("Obj", Some("k"), "go");
    world.invoke("Obj", Some("k"), "go");
    world.effects(&holder, vec![pin(6), sleep(50_000, 1), suspend(&[1])]);
    world.invoke("Svc", None, "go");
    world
}

#[test]
fn the_loss_of_any_row_of_an_invocation_is_noticed() {
    let store = world().stores.swap_remove(0);
    let mut tables = Vec::new();
    // Rows with an empty key belong to the partition.
    for key in store.0.keys().filter(|key| key.len() > 1) {
        let mut damaged = store.clone();
        damaged.0.remove(key);
        assert!(damaged.check().is_err(), "{key:?}");
        tables.push(key[0]);
    }
    tables.dedup();
    let expected =
        [Table::Invocation, Table::Journal, Table::Invoked, Table::Lock, Table::Inbox, Table::Timer, Table::Unfinished];
    assert_eq!(tables, expected.map(|table| table as u8));
}

#[test]
fn a_row_that_outlives_its_invocation_is_noticed() {
    let mut world = world();
    let before = world.stores[0].clone();
    for name in ["inv1", "inv2", "inv3"] {
        let id = world.id(name);
        world.operate(&id, abide_state_machine::proto::Operation::Kill);
    }
    let after = &world.stores[0];
    let deleted = before.0.iter().filter(|(key, _)| !after.0.contains_key(*key));
    let mut tables = Vec::new();
    for (key, value) in deleted {
        let mut damaged = after.clone();
        damaged.0.insert(key.clone(), value.clone());
        assert!(damaged.check().is_err(), "{key:?}");
        tables.push(key[0]);
    }
    for table in [Table::Invoked, Table::Lock, Table::Inbox] {
        assert!(tables.contains(&(table as u8)), "{table:?}");
    }
}
