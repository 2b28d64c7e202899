//! Completed invocations are deleted by time, without a search.

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{Operation, Status};
use abide_state_machine::{NAMES_COMPLETE, VERSION, is_indexed};
use abide_types::{InvocationId, PartitionId};

use crate::harness::effect::*;
use crate::harness::{World, count_costs, take_costs, target};

const HOUR: u64 = 3_600_000;

/// A call of one key that completes now.
fn complete(world: &mut World, number: u128, retention: u64) -> InvocationId {
    let (id, _) = world.invoke_as(&target("Obj", Some("k"), "go"), number, 0, retention);
    world.effects(&id, vec![output("x"), end()]);
    id
}

/// Only the rows that mark the tables are left.
fn assert_empty(world: &World) {
    let tables: Vec<_> = world.stores[0].0.keys().map(|key| key.to_vec()).collect();
    assert_eq!(
        tables,
        [Table::Term, Table::Name, Table::Unfinished, Table::Lineage, Table::Failed].map(|table| vec![table as u8])
    );
}

#[test]
fn deleting_an_invocation_reads_as_many_rows_whatever_else_is_stored() {
    let costs = [10, 400].map(|others| {
        let mut world = World::new(1);
        (0..others).for_each(|number| _ = complete(&mut world, 1000 + number, 24 * HOUR));
        (0..100).for_each(|number| _ = complete(&mut world, number, HOUR));
        world.now += HOUR;
        count_costs();
        world.upkeep(1000);
        let costs = take_costs();
        assert_eq!(world.rows(Table::Invocation), others as usize);
        (costs.reads, costs.scanned)
    });
    assert_eq!(costs[0], costs[1]);
    assert!(costs[0].0 + costs[0].1 <= 220, "{costs:?}");
}

#[test]
fn calls_of_one_key_delete_as_much_as_they_create_while_leaders_change() {
    let mut world = World::new(1);
    for number in 0..1000 {
        // A hundred complete within the retention.
        world.now += 1000;
        complete(&mut world, number, 100_000);
        assert!(world.rows(Table::Invocation) <= 101, "after {number} calls");
        if number % 7 == 0 {
            world.recover(PartitionId(0), 0);
        }
    }
    world.now += 100_000;
    world.upkeep(1000);
    assert_empty(&world);
}

#[test]
fn nothing_is_deleted_before_its_time_or_while_the_clock_is_in_doubt() {
    let mut world = World::new(1);
    let id = complete(&mut world, 1, HOUR);
    world.now += HOUR - 1;
    world.upkeep(1000);
    world.expiry = Some(world.now);
    world.now += HOUR;
    world.upkeep(1000);
    assert_eq!(world.journal(&id).len(), 2);
    world.expiry = None;
    world.upkeep(1000);
    assert_empty(&world);
}

#[test]
fn a_result_outlives_its_journal_also_if_an_operator_has_deleted_that() {
    let mut world = World::new(1);
    // A result is kept for at least a minute.
    let ids = [1, 2].map(|number| complete(&mut world, number, 5000));
    world.operate(&ids[0], Operation::PurgeJournal);
    world.now += 5000;
    world.upkeep(1000);
    assert_eq!([Table::Invocation, Table::Journal].map(|table| world.rows(table)), [2, 0]);
    world.now += 55_000;
    world.upkeep(1000);
    assert_empty(&world);
}

#[test]
fn a_long_journal_is_deleted_in_steps() {
    let mut world = World::new(1);
    let (id, _) = world.invoke_as(&target("Svc", None, "go"), 1, 0, HOUR);
    let steps = (1..=200).map(|number| run("step", number));
    world.effects(&id, steps.chain([output("x"), end()]).collect());
    world.now += HOUR;
    let mut rows = world.rows(Table::Journal);
    while rows > 0 {
        world.upkeep(50);
        rows = rows.saturating_sub(50);
        assert_eq!(world.rows(Table::Journal), rows);
    }
    assert_empty(&world);
}

#[test]
fn the_expiry_of_a_deleted_invocation_spares_the_next_one_with_its_id() {
    let mut world = World::new(1);
    let workflow = target("Wf", Some("k"), "run");
    for number in 1..=3 {
        let (id, _) = world.invoke_as(&workflow, number, 0, HOUR);
        world.effects(&id, vec![set("a", "1"), output("x"), end()]);
        world.now += 10_000;
        if number < 3 {
            world.operate(&id, Operation::Purge);
        }
    }
    world.now += HOUR - 15_000;
    world.upkeep(1000);
    let tables = [Table::Invocation, Table::State, Table::Expiry];
    assert_eq!(tables.map(|table| world.rows(table)), [1, 1, 1]);
    world.now += 5000;
    world.upkeep(1000);
    assert_empty(&world);
}

#[test]
fn invocations_of_a_release_are_indexed_in_steps_while_calls_continue() {
    for release in [2, 5, 6] {
        let mut world = World::at_version(1, release);
        let ids = (0..60).map(|number| world.invoke_as(&target("Svc", None, "go"), number, 0, HOUR).0);
        let mut ids: Vec<_> = ids.collect();
        for id in ids.split_off(20) {
            world.effects(&id, vec![output("x"), end()]);
        }
        ids.push(world.invoke_in_scope("scope"));
        world.announce(PartitionId(0), VERSION);
        let mut steps = 0;
        while !is_indexed(&world.stores[0]).unwrap() {
            count_costs();
            world.upkeep(3);
            assert!(take_costs().writes <= 7);
            world.effects(&ids.pop().unwrap(), vec![output("x"), end()]);
            complete(&mut world, 1000 + steps, HOUR);
            // A crash loses the position in memory.
            world.recover(PartitionId(0), 0);
            steps += 1;
        }
        assert!(steps > 5, "{steps}");
        assert_eq!(world.stores[0].0[&keys::table_start(Table::Name)], NAMES_COMPLETE);
        world.now += HOUR;
        world.upkeep(1000);
        assert_eq!(world.rows(Table::Invocation), ids.len());
        assert!(ids.iter().all(|id| world.invocation(id).unwrap().status() == Status::Invoked));
    }
}
