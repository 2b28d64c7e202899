//! A salvage makes the rows consistent whichever of them are lost, and loses only what they belong to.

use std::collections::{BTreeMap, BTreeSet};

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{AnnounceLeader, Status};
use abide_state_machine::{Salvage, StateMachine, VERSION, read_state, salvage};
use abide_types::{InvocationId, Lsn, PartitionId, Timestamp};
use bytes::Bytes;
use proptest::prelude::*;

use crate::harness::effect::*;
use crate::harness::{MapStore, World, target};

const HOUR: u64 = 3_600_000;

/// Text that does not compress.
fn noise(bytes: usize) -> String {
    let word = |number: usize| format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes()));
    (0..bytes / 16).map(word).collect()
}

struct Shop {
    world: World,
    /// Holds the key `busy`, sleeps, and waits for `callee`.
    holder: InvocationId,
    /// Waits for the key `busy`.
    waiter: InvocationId,
    callee: InvocationId,
}

/// A partition with state, completed calls, a queue, timers, a promise and calls between handlers.
fn shop() -> Shop {
    let mut world = World::new(1);
    for (number, (key, value)) in [("cart", "1".to_owned()), ("doc", noise(30_000))].iter().enumerate() {
        let (id, _) = world.invoke_as(&target("Obj", Some(key), "put"), 100 + number as u128, 0, HOUR);
        let effects = world.share(&id, vec![set("v", value), output(value), end()]);
        world.effects(&id, effects);
    }
    let holder = world.invoke("Obj", Some("busy"), "hold");
    world.started.clear();
    let effects = vec![sleep(HOUR, 1), call("Mail", None, "send", 2), suspend_all(&[1, 3])];
    world.effects(&holder, effects);
    world.deliver(1);
    let callee = world.started[0];
    let waiter = world.invoke("Obj", Some("busy"), "wait");
    world.invoke_as(&target("Mail", None, "later"), 200, HOUR, HOUR);
    let workflow = world.invoke("Wf", Some("order"), "run");
    let steps = [run("scan", 3), ran(3, &noise(5000)), complete_promise("scanned", &noise(6000), 4)];
    world.effects(&workflow, steps.into());
    world.effects(&workflow, vec![complete_promise("paid", "yes", 1), get_promise("sent", 2)]);
    Shop { world, holder, waiter, callee }
}

/// Removes rows, salvages the rest, and returns the losses.
pub fn lose(store: &mut MapStore, unreadable: &BTreeSet<Bytes>) -> Vec<String> {
    store.0.retain(|key, _| !unreadable.contains(key));
    let order = Salvage {
        unreadable,
        applied: Lsn(1_000),
        now: Timestamp(2_000),
        announcement: Some(AnnounceLeader { epoch: 1, state_machine_version: VERSION, ..AnnounceLeader::default() }),
    };
    let losses = salvage(&mut StateMachine::new(PartitionId(0), 1), store, &order).unwrap();
    assert_eq!(store.check(), Ok(()), "without {unreadable:x?}");
    let losses = losses.iter().map(|loss| format!("{} {}", loss.kind.name(), loss.name));
    losses.collect()
}

fn rows(store: &MapStore, table: Table) -> BTreeSet<Bytes> {
    let rows = store.0.range(keys::table_start(table)..keys::table_end(table));
    rows.map(|(key, _)| key.clone()).collect()
}

#[test]
fn the_rows_are_consistent_without_any_single_one() {
    let store = &shop().world.stores[0];
    for key in store.0.keys() {
        lose(&mut store.clone(), &[key.clone()].into());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_rows_are_consistent_without_any_set_of_them(lost in prop::collection::vec(any::<prop::sample::Index>(), 2..30)) {
        let mut store = shop().world.stores[0].clone();
        let all: Vec<_> = store.0.keys().cloned().collect();
        lose(&mut store, &lost.iter().map(|index| index.get(&all).clone()).collect());
    }
}

#[test]
fn indexes_locks_timers_and_counts_are_computed_again() {
    let store = &shop().world.stores[0];
    for table in [Table::Invoked, Table::Lock, Table::Inbox, Table::Timer, Table::PieceUse, Table::Term] {
        let mut salvaged = store.clone();
        let lost = rows(store, table);
        assert!(!lost.is_empty(), "{table:?}");
        assert_eq!(lose(&mut salvaged, &lost), [""; 0], "{table:?}");
        assert_eq!(rows(&salvaged, table), lost, "{table:?}");
    }
}

#[test]
fn a_lost_piece_costs_the_value_that_it_belongs_to() {
    let intact = shop().world.stores[0].clone();
    let lose_piece = |piece: &Bytes| {
        let mut store = intact.clone();
        (lose(&mut store, &[piece.clone()].into()), store)
    };
    let outcomes: BTreeMap<_, _> = rows(&intact, Table::Piece).iter().map(lose_piece).collect();
    let kinds = |losses: &Vec<String>| {
        let kinds = losses.iter().filter_map(|loss| loss.split(' ').next());
        Vec::from_iter(kinds).join(" ")
    };
    let all_kinds = Vec::from_iter(outcomes.keys().map(kinds));
    assert_eq!(all_kinds, ["progress", "promise", "state result journal"]);
    let (losses, store) = outcomes.into_iter().next_back().unwrap();
    assert_eq!(losses[0], "state Obj/doc: v");
    let value = |key| read_state(&store, &keys::state("Obj", key, b"v")).unwrap();
    assert_eq!((value("doc"), value("cart")), (None, Some("1".into())));
    // The step of the workflow, its command and its promise.
    assert_eq!(rows(&store, Table::Piece).len(), 3);
}

#[test]
fn an_invocation_without_its_journal_fails_and_its_caller_hears_of_it() {
    let mut shop = shop();
    let before = shop.world.journal(&shop.holder).len();
    let losses = lose(&mut shop.world.stores[0], &[keys::journal(&shop.callee, 0)].into());
    assert_eq!(losses, [format!("progress {} of Mail/send", shop.callee)]);
    let callee = shop.world.invocation(&shop.callee).unwrap();
    assert_eq!(callee.status(), Status::Completed);
    assert_eq!(shop.world.journal(&shop.holder).len(), before + 1);
}

#[test]
fn the_key_of_a_lost_holder_passes_to_the_next_invocation() {
    let Shop { holder, .. } = shop();
    for lost in [keys::invocation(&holder), keys::journal(&holder, 0)] {
        let mut shop = shop();
        assert_eq!(lose(&mut shop.world.stores[0], &[lost].into()).len(), 1);
        let waiter = shop.world.invocation(&shop.waiter).unwrap();
        assert_eq!(waiter.status(), Status::Invoked);
    }
}
