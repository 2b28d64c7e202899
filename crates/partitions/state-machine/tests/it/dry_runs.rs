//! A dry run reads the rows that the deletion will read.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{Batch, Cleanup, Command, FireTimer, command::Kind};
use abide_state_machine::{Deletion, StateMachine, Store, StoreError, VERSION, due_pages};
use abide_types::{Lsn, PartitionId, Timestamp};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{MapStore, World, target};

const RETENTION_MS: u64 = 100_000;
const LATER: Timestamp = Timestamp(2 * RETENTION_MS);

/// Notes which rows of the original store are read before they are changed.
struct Watched {
    store: MapStore,
    unchanged: BTreeSet<Bytes>,
    read: RefCell<BTreeSet<Bytes>>,
}

impl Watched {
    fn new(store: &MapStore) -> Self {
        Self { store: store.clone(), unchanged: store.0.keys().cloned().collect(), read: RefCell::default() }
    }

    fn note(&self, key: &[u8]) {
        self.read.borrow_mut().extend(self.unchanged.get(key).cloned());
    }
}

impl Store for Watched {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.note(key);
        self.store.get(key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.unchanged.remove(&key);
        self.store.put(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.unchanged.remove(&key);
        self.store.delete(key);
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.store.scan(from, to, &mut |key, value| {
            self.note(key);
            visit(key, value)
        })
    }
}

/// Completed workflows with small and large state, promises and results, and a plain invocation.
fn history(version: u32) -> MapStore {
    let mut world = World::at_version(1, version);
    for (number, bytes) in [(1, 1000), (2, 10_000), (3, 400_000)] {
        let text = |seed: usize| (0..bytes / 8).map(|word| format!("{:08x}", word * 31 + seed)).collect::<String>();
        let (id, _) = world.invoke_as(&target("Wf", Some(&number.to_string()), "run"), number, 0, RETENTION_MS);
        let effects = vec![set("a", &text(1)), complete_promise("p", &text(2), 1), output(&text(3)), end()];
        world.effects(&id, world.share(&id, effects));
    }
    let (id, _) = world.invoke_as(&target("Svc", None, "go"), 4, 0, RETENTION_MS);
    world.effects(&id, vec![output("x"), end()]);
    world.stores.remove(0)
}

fn read_by_dry_runs(store: &MapStore, deletions: impl Iterator<Item = Deletion>) -> BTreeSet<Bytes> {
    let mut scratch = Watched::new(store);
    let mut machine = StateMachine::new(PartitionId(0), 1);
    deletions.for_each(|deletion| _ = machine.dry_run(&mut scratch, &deletion).unwrap());
    scratch.read.into_inner()
}

/// Applies each command in a record of its own.
fn apply(store: &MapStore, commands: impl Iterator<Item = Kind>) -> Watched {
    let mut store = Watched::new(store);
    let mut machine = StateMachine::new(PartitionId(0), 1);
    for (lsn, kind) in (100..).zip(commands) {
        let batch = Batch { at: LATER.0, commands: vec![Command { kind: Some(kind) }], ..Batch::default() };
        machine.apply(&mut store, Lsn(lsn), batch).unwrap();
    }
    store
}

fn keys_of(store: &MapStore, table: Table) -> impl Iterator<Item = Bytes> {
    store.0.range(keys::table_start(table)..keys::table_end(table)).map(|(key, _)| key.clone())
}

#[test]
fn the_dry_runs_of_pages_read_all_that_the_upkeep_reads() {
    for version in [11, VERSION] {
        let store = history(version);
        let pages = due_pages(&store, &keys::table_start(Table::Expiry), LATER, usize::MAX).unwrap().pages;
        let mut read = read_by_dry_runs(&store, pages.iter().flat_map(|page| page.deletions.clone()));
        read.extend(pages.into_iter().map(|page| page.key));
        if version == VERSION {
            // All row lists of a page share one read of its tally.
            read.extend(keys_of(&store, Table::Tally));
        }
        let cleanups = (100..105).map(|seen| Kind::Cleanup(Cleanup { rows_max: 1000, seen, ..Cleanup::default() }));
        let applied = apply(&store, cleanups);
        for table in [Table::Invocation, Table::State, Table::Promise, Table::Piece] {
            assert!(keys_of(&store, table).count() >= 3 && keys_of(&applied.store, table).count() == 0, "{table:?}");
        }
        assert_eq!(applied.read.into_inner(), read);
    }
}

#[test]
fn the_dry_runs_of_timers_read_all_that_their_firing_reads() {
    // Since version 12, only shorter retentions have timers.
    let store = history(11);
    let read = read_by_dry_runs(&store, keys_of(&store, Table::Timer).map(Deletion::Workflow));
    let applied = apply(&store, keys_of(&store, Table::Timer).map(|key| Kind::FireTimer(FireTimer { key })));
    assert_eq!((keys_of(&store, Table::State).count(), keys_of(&applied.store, Table::State).count()), (3, 0));
    assert!(applied.read.into_inner().is_subset(&read));
}

#[test]
fn pages_are_listed_when_they_are_due_and_in_parts() {
    let store = history(VERSION);
    let start = keys::table_start(Table::Expiry);
    let early = due_pages(&store, &start, Timestamp(RETENTION_MS), 1).unwrap();
    let first = due_pages(&store, &early.next, LATER, 1).unwrap();
    let second = due_pages(&store, &first.next, LATER, 1).unwrap();
    assert_eq!([&early, &first, &second].map(|listed| listed.pages.len()), [0, 1, 1]);
    assert_eq!(first.pages[0].invocations + second.pages[0].invocations, 4);
    assert_eq!(first.pages[0].deletions.len() + second.pages[0].deletions.len(), 2);
    assert_eq!(second.next, keys::expiring_at(Timestamp(LATER.0 + 1000)));
}
