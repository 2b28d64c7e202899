//! A failure outlasts its key, so that it can be repaired after a weekend.

use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{Invoked, Reply, RestartOutcome, has_all_failures};
use abide_types::{InvocationId, PartitionId, Timestamp};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{World, target};

const DAY: u64 = 86_400_000;

/// Sends a request that always has the same idempotency key.
fn request(world: &mut World) -> (InvocationId, Invoked) {
    let target = target("Svc", None, "go");
    let id = target.invocation_id(Some("key"), 0);
    let invoke = state::Invoke {
        id: id.into(),
        target: Some((&target).into()),
        idempotency_key: Some("key".to_owned()),
        completion_retention_ms: DAY,
        journal_retention_ms: DAY,
        failure_retention_ms: 7 * DAY,
        request_id: Bytes::copy_from_slice(&world.now.to_be_bytes()),
        ..Default::default()
    };
    let Reply::Invoked(invoked) = world.command(&id, Kind::Invoke(invoke)) else {
        panic!("expected the reply to an invoke");
    };
    (id, invoked)
}

fn failed(world: &mut World) -> InvocationId {
    let (id, _) = request(world);
    world.effects(&id, vec![pin(7), failure(), end()]);
    id
}

fn pass(world: &mut World, milliseconds: u64) {
    world.now += milliseconds;
    world.upkeep(1000);
}

#[test]
fn a_failure_and_its_failed_callee_stay_for_seven_days() {
    let mut world = World::new(1);
    let (caller, _) = request(&mut world);
    let mut step = call("Callee", None, "go", 1);
    step.callee.as_mut().unwrap().failure_retention_ms = 7 * DAY;
    world.effects(&caller, vec![pin(7), step]);
    let callee = *world.started.last().unwrap();
    for id in [callee, caller] {
        world.effects(&id, vec![failure(), end()]);
    }
    pass(&mut world, 7 * DAY - 1);
    assert_eq!([callee, caller].map(|id| world.journal(&id).pop()), [Some("Output"); 2]);
    pass(&mut world, 1);
    assert_eq!([callee, caller].map(|id| world.invocation(&id)), [None, None]);
}

#[test]
fn a_success_a_kill_and_a_failure_of_version_12_stay_for_a_day() {
    for (version, last) in [(13, Some(output(""))), (13, None), (12, Some(failure()))] {
        let mut world = World::at_version(1, version);
        let (id, _) = request(&mut world);
        match last {
            Some(last) => world.effects(&id, vec![last, end()]),
            None => _ = world.operate(&id, Operation::Kill),
        }
        pass(&mut world, DAY);
        assert_eq!(world.invocation(&id), None);
    }
}

#[test]
fn after_a_day_a_request_with_its_key_replaces_the_failure() {
    let mut world = World::new(1);
    let id = failed(&mut world);
    pass(&mut world, DAY - 1);
    let (_, early) = request(&mut world);
    assert_eq!(early.finished.map(|finished| finished.expires_at.0), Some(world.now + 1));
    pass(&mut world, 1);
    assert!(request(&mut world).1.is_created);
    let repair = world.id_beside(&id, 1);
    assert_eq!(world.restart(&id, &repair, 0, false), RestartOutcome::StillRunning);
}

#[test]
fn a_repair_holds_the_key_until_a_day_after_its_end() {
    for last in [output(""), failure()] {
        let mut world = World::new(1);
        let id = failed(&mut world);
        pass(&mut world, 2 * DAY);
        let [first, second] = [1, 2].map(|number| world.id_beside(&id, number));
        assert_eq!(world.restart(&id, &first, 0, false), RestartOutcome::Done);
        world.effects(&first, vec![failure(), end()]);
        assert_eq!(world.restart(&first, &second, 0, false), RestartOutcome::Done);
        pass(&mut world, 2 * DAY);
        assert!(request(&mut world).1.finished.is_some(), "the second repair still runs");

        world.effects(&second, vec![last, end()]);
        pass(&mut world, DAY - 1);
        assert!(request(&mut world).1.finished.is_some());
        pass(&mut world, 1);
        assert!(request(&mut world).1.is_created);
        assert!([first, second].iter().all(|repair| world.invocation(repair).is_none()));
    }
}

#[test]
fn a_restart_on_monday_has_the_ordinary_retention_unless_it_fails_too() {
    for (last, retention) in [(output(""), DAY), (failure(), 7 * DAY)] {
        let mut world = World::new(1);
        let id = failed(&mut world);
        pass(&mut world, 3 * DAY);
        let repair = world.id_beside(&id, 1);
        assert_eq!(world.restart(&id, &repair, 0, false), RestartOutcome::Done);
        world.effects(&repair, vec![last, end()]);
        let row = world.invocation(&repair).unwrap();
        assert_eq!([row.completion_retention_ms, row.journal_retention_ms], [retention; 2]);
    }
}

/// The number of invocations in the index of failures, and whether that is complete now.
fn index_of(world: &World) -> (usize, bool) {
    let is_complete = has_all_failures(&world.stores[0], Timestamp(world.now)).unwrap();
    // One row has the time from which it is complete.
    (world.rows(Table::Failed) - 1, is_complete)
}

#[test]
fn the_index_has_a_failure_or_a_kill_until_its_row_is_deleted() {
    let mut world = World::new(1);
    let (id, _) = request(&mut world);
    assert_eq!(index_of(&world), (0, true));
    world.operate(&id, Operation::Kill);
    assert_eq!(index_of(&world), (1, true));
    pass(&mut world, 2 * DAY);
    assert_eq!(index_of(&world), (0, true));
    let id = failed(&mut world);
    assert_eq!(index_of(&world), (1, true));
    world.operate(&id, Operation::Purge);
    assert_eq!(index_of(&world), (0, true));
}

#[test]
fn the_index_is_complete_when_the_failures_of_earlier_versions_have_expired() {
    let mut world = World::at_version(1, 12);
    failed(&mut world);
    assert_eq!(world.rows(Table::Failed), 0);
    world.announce(PartitionId(0), 13);
    assert_eq!(index_of(&world), (0, false));
    pass(&mut world, DAY - 1000);
    assert_eq!(index_of(&world), (0, false));
    pass(&mut world, DAY / 100);
    assert_eq!(index_of(&world), (0, true));
}
