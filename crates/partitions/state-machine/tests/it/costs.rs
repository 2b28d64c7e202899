//! The cost of a command does not grow with what others have left behind.

use crate::harness::effect::*;
use crate::harness::{World, count_costs, take_costs};
use abide_state_machine::VERSION;
use abide_state_machine::keys::Table;
use prost::Message as _;

const MANY: u32 = 400;

/// The reads and writes of an invocation with one step.
fn operations(version: u32, service: &str, key: Option<&str>) -> (usize, usize) {
    let mut world = World::at_version(1, version);
    count_costs();
    let id = world.invoke(service, key, "go");
    world.effects(&id, vec![pin(6), run("step", 1)]);
    world.effects(&id, vec![ran(1, "x")]);
    world.effects(&id, vec![output("x"), end()]);
    let costs = take_costs();
    (costs.reads, costs.writes)
}

#[test]
fn the_history_costs_an_invocation_three_shared_rows() {
    for (service, key) in [("Svc", None), ("Obj", Some("k"))] {
        let (reads, writes) = operations(5, service, key);
        // Each of the three later entries reads the row that it is packed into.
        assert_eq!(operations(6, service, key), (reads + 3, writes), "{service}");
        // It reads and writes its tally, its page and that of its journal, which expires earlier here. It is listed
        // while it is unfinished. The first records of a partition look for the heads of its queues, with five reads.
        let now = operations(VERSION, service, key);
        assert_eq!(now, (reads + 3 + 3 + 5, writes + 5), "{service}");
    }
}

#[test]
fn the_secret_costs_a_row_17_bytes_and_replaces_the_6_of_a_number() {
    for (service, key, handler, added) in [("Svc", None, "go", 17), ("Wf", Some("k"), "run", 11)] {
        let [before, after] = [12, 13].map(|version| {
            let mut world = World::at_version(1, version);
            let id = world.invoke(service, key, handler);
            world.invocation(&id).unwrap().encoded_len()
        });
        assert_eq!(after - before, added, "{service}");
    }
}

#[test]
fn awaiting_many_results_reads_each_journal_entry_about_once() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    let sleeps = (1..=MANY).map(|number| sleep(10_000 + u64::from(number), number));
    let completions: Vec<u32> = (1..=MANY).collect();
    world.effects(&id, sleeps.chain([suspend_all(&completions)]).collect());
    count_costs();
    for number in 1..=MANY {
        assert_eq!(world.start(&id), 1, "it still waits");
        world.pass_time(10_000 + u64::from(number));
    }
    assert_eq!(world.start(&id), 2, "all results resume it");
    assert!(take_costs().scanned < 5 * MANY as usize);
    world.effects(&id, vec![output(""), end()]);
}

#[test]
fn a_handler_that_waits_for_a_promise_does_not_rewrite_the_others() {
    let mut world = World::new(1);
    let run = world.invoke("Wf", Some("k"), "run");
    let waiters: Vec<_> = (0..MANY).map(|_| world.invoke("Wf", Some("k"), "getResult")).collect();
    count_costs();
    for waiter in &waiters {
        world.effects(waiter, vec![get_promise("p", 1)]);
    }
    assert!(take_costs().written_bytes < 1_000 * MANY as usize);
    assert_eq!(world.rows(Table::PromiseWaiter), MANY as usize);
    world.effects(&run, vec![complete_promise("p", "v", 1)]);
    assert_eq!(world.rows(Table::PromiseWaiter), 0);
    for waiter in &waiters {
        assert_eq!(world.journal(waiter).last(), Some(&"GetPromiseCompletion"));
    }
}

#[test]
fn a_handler_that_waits_for_an_invocation_does_not_rewrite_the_others() {
    let mut world = World::new(1);
    let awaited = world.invoke("Svc", None, "go");
    let waiters: Vec<_> = (0..MANY).map(|_| world.invoke("Svc", None, "go")).collect();
    count_costs();
    for waiter in &waiters {
        world.effects(waiter, vec![attach(&awaited, 1)]);
    }
    assert!(take_costs().written_bytes < 3_000 * MANY as usize);
    world.effects(&awaited, vec![output("done"), end()]);
    assert_eq!(world.rows(Table::Sink), 0);
    for waiter in &waiters {
        let last = world.journal(waiter).pop();
        assert_eq!(last, Some("AttachInvocationCompletion"));
    }
}

#[test]
fn the_next_in_an_inbox_is_found_without_stepping_over_the_former_ones() {
    let mut world = World::new(1);
    let calls: Vec<_> = (0..MANY).map(|_| world.invoke("Obj", Some("k"), "add")).collect();
    count_costs();
    for call in &calls {
        world.effects(call, vec![output(""), end()]);
    }
    assert!(take_costs().scanned < 5 * MANY as usize);
    assert_eq!(world.rows(Table::Lock) + world.rows(Table::Inbox), 0);
}
