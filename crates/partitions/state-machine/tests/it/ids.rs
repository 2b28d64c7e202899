//! What replicas derive from ids, in the versions that differ.

use abide_state_machine::VERSION;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{PartitionId, ServiceKeys};
use bytes::Bytes;

use crate::harness::effect::call_once;
use crate::harness::{World, target};

#[test]
fn a_forwarded_generated_key_gives_the_id_that_all_replicas_of_the_version_know() {
    let callee = target("Svc", None, "next");
    let key = "20KD000000abde000000000000";
    let hashed = callee.hashed_id(None, Some(key), 0);
    let ordered = callee.ordered_id(None, Some(key), 0);
    let selected = callee.scoped_id(None, Some(key), 0);
    assert!(hashed != ordered && ordered != selected);
    for (version, id) in [(5, hashed), (6, ordered), (VERSION, selected)] {
        let mut world = World::at_version(1, version);
        let caller = world.invoke("Svc", None, "go");
        world.effects(&caller, vec![call_once("Svc", "next", key)]);
        world.deliver(1);
        assert!(world.invocation(&id).is_some(), "version {version}");
    }
}

#[test]
fn a_call_with_an_idempotency_key_has_the_id_that_an_ingress_of_the_cluster_derives() {
    for keys in [ServiceKeys::Few, ServiceKeys::Many] {
        let mut world = World::new(1);
        let announce = state::AnnounceLeader {
            epoch: 1,
            state_machine_version: VERSION,
            has_many_service_keys: keys == ServiceKeys::Many,
            ..Default::default()
        };
        world.apply(PartitionId(0), Kind::AnnounceLeader(announce));
        let caller = world.invoke("Svc", None, "go");
        world.effects(&caller, vec![call_once("Svc", "next", "k")]);
        world.deliver(1);
        let id = target("Svc", None, "next").id(keys, None, Some("k"), 0);
        assert!(world.invocation(&id).is_some(), "{keys:?}");
    }
}

#[test]
fn invocations_of_one_key_and_millisecond_have_different_random_seeds() {
    let mut world = World::new(1);
    let target = target("Obj", Some("k"), "add");
    let seeds = [1, 2].map(|last_bits| {
        let id = target.invocation_id(None, 7 << 80 | last_bits);
        let invoke = state::Invoke { id: Bytes::from(id), target: Some((&target).into()), ..Default::default() };
        world.command(&id, Kind::Invoke(invoke));
        world.invocation(&id).unwrap().random_seed
    });
    assert_ne!(seeds[0], seeds[1]);
}
