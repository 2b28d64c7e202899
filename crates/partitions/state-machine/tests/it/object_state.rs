//! The limits for the state of objects.

use crate::harness::World;
use crate::harness::effect::*;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, command::Kind, outcome::Outcome};
use abide_types::{InvocationId, PartitionId};

const EXPIRES: state::StateLimits = state::StateLimits { expires: true, size_max: 0 };

fn expire(world: &mut World, key: &str, used_before: u64, rows_max: u32) {
    let unused = state::UnusedObject { service: "Obj".to_owned(), key: key.to_owned(), used_before };
    let expire = state::ExpireState { objects: vec![unused], rows_max, ..Default::default() };
    world.apply(PartitionId(0), Kind::ExpireState(expire));
}

fn call(world: &mut World, key: &str, effects: Vec<state::AttemptEffect>) -> InvocationId {
    let id = world.invoke("Obj", Some(key), "add");
    world.effects(&id, effects);
    id
}

fn failure(world: &World, id: &InvocationId) -> Option<(u32, String)> {
    match world.invocation(id)?.outcome?.outcome? {
        Outcome::Failure(failure) => Some((failure.code, failure.message)),
        Outcome::Success(_) => None,
    }
}

#[test]
fn only_the_state_of_unused_and_unlocked_objects_expires() {
    let mut world = World::new(1);
    world.state_limits = Some(EXPIRES);
    call(&mut world, "k", vec![set("a", "1"), output(""), end()]);
    let first_use = world.now;
    world.now += 10;
    let running = call(&mut world, "k", vec![]);
    expire(&mut world, "k", first_use, 100);
    assert_eq!(world.rows(Table::State), 1, "a handler holds the key");
    world.effects(&running, vec![output(""), end()]);
    expire(&mut world, "k", first_use, 100);
    assert_eq!(world.rows(Table::State), 1, "it was used again");
    let last_use = world.now;
    expire(&mut world, "k", last_use, 100);
    assert_eq!((world.rows(Table::State), world.rows(Table::StateUse)), (0, 0));
    assert!(world.take_transcript().ends_with("state expired\n"));
}

#[test]
fn large_state_expires_in_steps() {
    let mut world = World::new(1);
    let entries = (0..25).map(|number| set(&number.to_string(), ""));
    call(&mut world, "k", entries.chain([output(""), end()]).collect());
    let mut left = Vec::new();
    for _ in 0..3 {
        let now = world.now;
        expire(&mut world, "k", now, 10);
        left.push(world.rows(Table::State));
    }
    assert_eq!(left, [15, 5, 0]);
}

#[test]
fn objects_without_state_leave_no_rows() {
    let mut world = World::new(1);
    world.state_limits = Some(EXPIRES);
    call(&mut world, "k", vec![set("a", "1"), output(""), end()]);
    assert_eq!(world.rows(Table::StateUse), 1);
    call(&mut world, "k", vec![clear("a"), output(""), end()]);
    assert_eq!(world.rows(Table::StateUse), 0);
}

#[test]
fn a_handler_that_exceeds_the_size_limit_fails_and_the_next_one_can_shrink_the_state() {
    let mut world = World::new(1);
    world.state_limits = Some(state::StateLimits { expires: false, size_max: 10 });
    let fits = vec![set("a", "1234"), set("b", "1234"), output(""), end()];
    let id = call(&mut world, "k", fits);
    assert_eq!(failure(&world, &id), None);
    let too_large = vec![set("a", ""), set("b", "1234567890"), output(""), end()];
    let id = call(&mut world, "k", too_large);
    let message = "the state of Obj/k would have 12 bytes, but 'state_size_limit' is 10";
    assert_eq!(failure(&world, &id), Some((413, message.to_owned())));

    // A lower limit allows changes that do not enlarge the state.
    world.state_limits = Some(state::StateLimits { expires: false, size_max: 2 });
    let id = call(&mut world, "k", vec![set("b", "123"), clear("a"), output(""), end()]);
    assert_eq!(failure(&world, &id), None);
    let entries = world.state("Obj", "k");
    assert_eq!(entries, [("b".to_owned(), "123".to_owned())]);
}

#[test]
fn limits_have_no_effect_before_all_nodes_support_them() {
    let mut world = World::at_version(1, 4);
    world.state_limits = Some(state::StateLimits { expires: true, size_max: 1 });
    call(&mut world, "k", vec![set("a", "1234"), output(""), end()]);
    let now = world.now;
    expire(&mut world, "k", now, 100);
    assert_eq!((world.rows(Table::State), world.rows(Table::StateUse)), (1, 0));
}

#[test]
fn state_expires_before_a_first_attempt_unless_a_handler_may_have_read_it() {
    let expiry = |used_before| state::AttemptEffect {
        kind: Some(state::attempt_effect::Kind::ExpireState(used_before)),
        ..Default::default()
    };
    let mut world = World::new(1);
    world.state_limits = Some(EXPIRES);
    call(&mut world, "k", vec![set("a", "1"), output(""), end()]);
    let used = world.now;
    let holder = call(&mut world, "k", vec![expiry(used - 1)]);
    assert_eq!(world.rows(Table::State), 1, "it was used later");
    let reader = world.invoke("Obj", Some("k"), "get");
    world.effects(&reader, vec![expiry(used)]);
    assert_eq!(world.rows(Table::State), 1, "another handler holds the key");
    world.effects(&holder, vec![pin(5), expiry(used), output(""), end()]);
    assert_eq!(world.rows(Table::State), 1, "the handler has begun");
    call(&mut world, "k", vec![expiry(used)]);
    assert_eq!(world.rows(Table::State) + world.rows(Table::StateUse), 0);
}
