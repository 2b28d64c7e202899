//! Most invocations expire without a read of their rows, and a workflow needs no timer for that.

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, ExpiryPage, Operation, command::Kind};
use abide_types::InvocationId;
use bytes::Bytes;
use prost::Message as _;

use crate::harness::effect::*;
use crate::harness::{World, count_costs, take_costs, target};

const HOUR: u64 = 3_600_000;

fn complete_workflow(world: &mut World, key: &str, number: u128, effects: Vec<state::AttemptEffect>) -> InvocationId {
    let (id, _) = world.invoke_as(&target("Wf", Some(key), "run"), number, 0, HOUR);
    world.effects(&id, [effects, vec![end()]].concat());
    id
}

fn row_lists(world: &World) -> usize {
    let pages = world.stores[0].0.range(keys::table_start(Table::Expiry)..keys::table_end(Table::Expiry));
    pages.map(|(_, page)| ExpiryPage::decode(page.clone()).unwrap().row_lists.len()).sum()
}

#[test]
fn workflows_expire_without_a_timer_and_without_a_read_of_their_rows() {
    let mut world = World::new(1);
    let value = "x".repeat(1000);
    for number in 0..100 {
        let effects = vec![set("order", &value), complete_promise("paid", &value, 1), output(&value)];
        complete_workflow(&mut world, &number.to_string(), number, effects);
    }
    assert_eq!((row_lists(&world), world.rows(Table::Timer)), (100, 0));
    world.now += HOUR;
    count_costs();
    world.upkeep(1000);
    let costs = take_costs();
    for table in [Table::Invocation, Table::Journal, Table::State, Table::Promise, Table::Tally, Table::Expiry] {
        assert_eq!(world.rows(table), 0, "{table:?}");
    }
    // Only the pages and the tally are read. Each other row has more than 1,000 bytes.
    assert!(costs.read_bytes < 100 * 100, "{}", costs.read_bytes);
}

#[test]
fn an_invocation_whose_deletion_needs_its_rows_has_no_list() {
    let large = "x".repeat(5000);
    let many_entries = (0..20).map(|number| set(&format!("{number:060}"), "1"));
    let long_journal = (1..200).map(|number| run("step", number));
    for effects in [
        vec![failure()],
        vec![output(&large)],
        vec![set("a", &large), output("")],
        vec![complete_promise("p", &large, 1), output("")],
        many_entries.chain([output("")]).collect(),
        long_journal.chain([output("")]).collect(),
    ] {
        let mut world = World::new(1);
        complete_workflow(&mut world, "k", 1, effects);
        assert_eq!((row_lists(&world), world.rows(Table::Expiry)), (0, 1));
        world.now += HOUR;
        world.upkeep(1000);
        assert_eq!([Table::Invocation, Table::State, Table::Promise].map(|table| world.rows(table)), [0; 3]);
    }
}

#[test]
fn a_list_survives_reads_and_the_expiry_of_the_journal_but_no_write() {
    let mut world = World::new(1);
    let run = target("Wf", Some("k"), "run");
    let id = run.invocation_id(None, 1);
    let invoke = state::Invoke {
        id: id.into(),
        target: Some((&run).into()),
        completion_retention_ms: 2 * HOUR,
        journal_retention_ms: HOUR,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    world.effects(&id, vec![set("a", "1"), complete_promise("p", "v", 1), output(""), end()]);
    world.now += HOUR;
    world.upkeep(1000);
    let shared = world.invoke("Wf", Some("k"), "vote");
    world.effects(&shared, vec![get("a", 1), get_promise("p", 2), complete_promise("p", "again", 3)]);
    assert_eq!((world.journal(&id).len(), row_lists(&world)), (0, 1));
    world.effects(&shared, vec![get_promise("other", 4)]);
    assert_eq!(row_lists(&world), 0);
    world.now += HOUR;
    world.upkeep(1000);
    assert_eq!([Table::State, Table::Promise, Table::PromiseWaiter].map(|table| world.rows(table)), [0; 3]);
}

#[test]
fn a_purged_run_and_its_successor_can_share_a_page() {
    let mut world = World::new(1);
    let id = complete_workflow(&mut world, "k", 1, vec![set("a", "1"), output("")]);
    world.operate(&id, Operation::Purge);
    complete_workflow(&mut world, "k", 2, vec![set("b", "1"), output("")]);
    assert_eq!((row_lists(&world), world.rows(Table::Expiry)), (1, 1));
    world.now += HOUR;
    world.upkeep(1000);
    assert_eq!([Table::Invocation, Table::State, Table::Tally].map(|table| world.rows(table)), [0; 3]);
}

#[test]
fn a_promise_between_the_retention_and_the_page_belongs_to_the_next_run() {
    let mut world = World::new(1);
    world.now += 500;
    complete_workflow(&mut world, "k", 1, vec![set("a", "1"), complete_promise("p", "old", 1), output("")]);
    let shared = world.invoke("Wf", Some("k"), "vote");
    world.now += HOUR;
    world.effects(&shared, vec![complete_promise("p", "new", 1)]);
    world.now += 1000;
    world.upkeep(1000);
    assert_eq!([Table::State, Table::Promise].map(|table| world.rows(table)), [0, 1]);
    let (next, _) = world.invoke_as(&target("Wf", Some("k"), "run"), 2, 0, HOUR);
    world.take_transcript();
    world.effects(&next, vec![get_promise("p", 1)]);
    assert!(world.take_transcript().ends_with("(completion 1) new\n"));
}

#[test]
fn the_invariants_find_a_list_that_lacks_a_row_or_its_invocation() {
    let mut world = World::new(1);
    let id = complete_workflow(&mut world, "k", 1, vec![set("a", "1"), output("")]);
    let mut with_entry = world.stores[0].clone();
    with_entry.0.insert(keys::state("Wf", "k", b"b"), Bytes::from_static(b"2"));
    assert!(with_entry.check().unwrap_err().contains("has the row list"));
    let mut unlinked = world.stores[0].clone();
    let row = state::Invocation { row_list_page: None, ..world.invocation(&id).unwrap() };
    unlinked.0.insert(keys::invocation(&id), row.encode_to_vec().into());
    assert!(unlinked.check().unwrap_err().contains("does not link to its row list"));
}
