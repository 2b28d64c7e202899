//! Instances of services.

use abide_state_machine::Store as _;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::PartitionId;
use prost::Message as _;

use crate::harness::World;

fn change(world: &mut World, change: state::ChangeInstances) {
    let change = state::ChangeInstances { service: "payments".to_owned(), ..change };
    world.apply(PartitionId(0), Kind::ChangeInstances(Box::new(change)));
}

fn register(world: &mut World, port: u32) -> state::Instance {
    let instance = state::Instance { id: "a".to_owned(), port, ..Default::default() };
    let register = Some(instance);
    change(world, state::ChangeInstances { register, ..Default::default() });
    let row = world.stores[0].get(&keys::instance("payments", "a"));
    state::Instance::decode(row.unwrap().unwrap()).unwrap()
}

#[test]
fn an_expired_lease_does_not_remove_an_instance_that_has_registered_again() {
    let mut world = World::new(1);
    let first = register(&mut world, 1);
    let second = register(&mut world, 2);
    let expire = |instance: &state::Instance| state::ChangeInstances {
        remove: vec![state::RemovedInstance { id: instance.id.clone(), position: instance.position }],
        ..Default::default()
    };
    change(&mut world, expire(&first));
    assert_eq!(world.rows(Table::Instance), 1);
    change(&mut world, expire(&second));
    assert_eq!(world.rows(Table::Instance), 0);
}
