//! Loading the state of another replica is atomic.

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_store::{OpenError, PartitionStore, PartitionStores, StoreOptions};
use abide_types::{Epoch, Lsn, PartitionId};

const P1: PartitionId = PartitionId(1);
const P2: PartitionId = PartitionId(2);

fn open(dir: &std::path::Path) -> Arc<PartitionStores> {
    PartitionStores::open(dir, StoreOptions::default()).unwrap()
}

fn put(store: &mut PartitionStore, lsn: u64, key: &'static str, value: &'static str) {
    store.put(key.as_bytes(), value.as_bytes());
    store.set_applied(Lsn(lsn));
}

fn load(store: &mut PartitionStore, rows: &[(&str, &str)]) {
    let rows = rows.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
    store.load(rows).unwrap();
}

/// Completes a load, and installs its rows.
pub fn finish(store: &mut PartitionStore, applied: Lsn) {
    store.finish_load(applied, Epoch(0)).unwrap();
    install(store);
}

fn install(store: &mut PartitionStore) {
    while store.is_installing() {
        store.install_some().unwrap();
    }
}

fn all(store: &PartitionStore) -> String {
    let mut rows = Vec::new();
    let mut note = |key: &[u8], value: &bytes::Bytes| {
        rows.push(format!("{}={}", key.escape_ascii(), value.escape_ascii()));
        ControlFlow::Continue(())
    };
    store.scan(b"", b"~", &mut note).unwrap();
    rows.join(" ")
}

#[test]
fn a_load_replaces_all_rows() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 1, "a", "old");
    store.flush().unwrap();
    put(&mut store, 2, "b", "old");
    store.begin_load().unwrap();
    load(&mut store, &[("a", "new")]);
    load(&mut store, &[("c", "new")]);
    finish(&mut store, Lsn(40));
    assert_eq!(all(&store), "a=new c=new");
    put(&mut store, 41, "c", "newer");
    store.flush().unwrap();
    let crashed = crate::crash::copy(stores.dir());
    let again = open(crashed.path()).partition(P1).unwrap();
    assert_eq!((again.applied(), all(&again)), (Lsn(41), "a=new c=newer".to_owned()));
}

#[test]
fn an_incomplete_load_of_an_empty_store_leaves_no_rows() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut other = stores.partition(P2).unwrap();
    put(&mut other, 7, "other", "1");
    other.flush().unwrap();
    let mut store = stores.partition(P1).unwrap();
    store.begin_load().unwrap();
    load(&mut store, &[("a", "new"), ("b", "new")]);
    // RocksDB may flush rows of an incomplete load at any time. Dropping the stores does so, too.
    drop((store, other, stores));
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    assert_eq!((store.applied(), all(&store)), (Lsn::ZERO, String::new()));
    put(&mut store, 1, "a", "replayed");
    store.flush().unwrap();
    assert_eq!(all(&store), "a=replayed");
    let other = stores.partition(P2).unwrap();
    assert_eq!((other.applied(), all(&other)), (Lsn(7), "other=1".to_owned()));
}

#[test]
fn an_aborted_load_leaves_the_former_rows() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "flushed");
    store.flush().unwrap();
    put(&mut store, 2, "b", "in memory");
    store.begin_load().unwrap();
    load(&mut store, &[("c", "half")]);
    store.abort_load().unwrap();
    assert_eq!(all(&store), "a=flushed b=in memory");
    assert_eq!(store.reader().view().unwrap().applied(), Lsn(2));
    store.begin_load().unwrap();
    load(&mut store, &[("d", "new")]);
    finish(&mut store, Lsn(9));
    assert_eq!(all(&store), "d=new", "nothing is left of the first load");
}

#[test]
fn a_crash_at_any_step_of_a_load_leaves_all_former_rows_or_all_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 5, "old", "row");
    store.flush().unwrap();
    // The applied LSN and the keys after a restart. The stores are opened twice, because a node can crash again.
    let mut outcomes = Vec::new();
    let mut crash = || {
        let crashed = crate::crash::copy(stores.dir());
        open(crashed.path()).partition(P1).unwrap().install_some().unwrap();
        let mut store = open(crashed.path()).partition(P1).unwrap();
        install(&mut store);
        let mut keys = Vec::new();
        let mut note = |key: &[u8], _: &bytes::Bytes| {
            keys.push(key.escape_ascii().to_string());
            ControlFlow::Continue(())
        };
        store.scan(b"", b"~", &mut note).unwrap();
        assert_eq!(store.history() == Epoch(3), store.applied() == Lsn(40));
        outcomes.push(format!("{}: {}", store.applied().0, keys.join(" ")));
    };
    store.begin_load().unwrap();
    crash();
    let large = "x".repeat(1 << 20);
    for key in ["a", "b", "c"] {
        load(&mut store, &[(key, &large)]);
    }
    crash();
    store.finish_load(Lsn(40), Epoch(3)).unwrap();
    crash();
    while store.is_installing() {
        store.install_some().unwrap();
        crash();
    }
    assert_eq!(outcomes[..2], ["5: old"; 2]);
    assert_eq!(outcomes[2..], ["40: a b c"; 4]);
    assert_eq!(store.history(), Epoch(3));
}

#[test]
fn a_partition_that_moves_away_during_a_load_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 5, "old", "row");
    store.begin_load().unwrap();
    load(&mut store, &[("new", "row")]);
    store.finish_load(Lsn(40), Epoch(0)).unwrap();
    drop(store);
    assert!(stores.contains(P1));
    stores.drop_partition(P1).unwrap();
    assert!(!stores.contains(P1));
}

#[test]
fn readers_never_see_a_partial_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "old");
    store.flush().unwrap();
    let reader = store.reader();
    let before = reader.view().unwrap();
    store.begin_load().unwrap();
    assert!(reader.view().is_err());
    load(&mut store, &[("b", "new")]);
    assert!(reader.view().is_err());
    finish(&mut store, Lsn(9));
    assert_eq!(before.applied(), Lsn(1));
    assert_eq!(before.get(b"a").unwrap().unwrap(), "old");
    assert_eq!(before.get(b"b").unwrap(), None);
    let after = reader.view().unwrap();
    assert_eq!(after.applied(), Lsn(9));
    assert_eq!(after.get(b"a").unwrap(), None);
    assert_eq!(after.get(b"b").unwrap().unwrap(), "new");
}

#[test]
fn a_store_can_continue_empty() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    put(&mut store, 1, "a", "old");
    store.spill().unwrap();
    store.begin_load().unwrap();
    load(&mut store, &[("b", "half")]);
    store.begin_empty().unwrap();
    put(&mut store, 1, "a", "replayed");
    assert_eq!(all(&store), "a=replayed");
    assert_eq!(store.reader().view().unwrap().applied(), Lsn(1));
    store.flush().unwrap();
    drop(store);
    assert_eq!(all(&open(dir.path()).partition(P1).unwrap()), "a=replayed");
}

#[test]
fn condemned_stores_do_not_open() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    stores.condemn("a compaction failed").unwrap();
    drop(stores);
    let error = PartitionStores::open(dir.path(), StoreOptions::default()).err().unwrap();
    assert!(matches!(error, OpenError::Condemned { .. }) && error.is_damage(), "{error:?}");
    assert!(error.to_string().contains("a compaction failed"), "{error}");
}

#[test]
fn an_abandoned_load_costs_no_unflushed_row_and_adds_none_to_the_next_load() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = open(dir.path()).partition(P1).unwrap();
    store.begin_load().unwrap();
    load(&mut store, &[("a", "half")]);
    store.abort_load().unwrap();
    put(&mut store, 1, "b", "in memory");
    store.begin_load().unwrap();
    load(&mut store, &[("c", "half")]);
    assert_eq!(all(&store), "b=in memory");
    store.begin_load().unwrap();
    load(&mut store, &[("d", "new")]);
    finish(&mut store, Lsn(9));
    assert_eq!(all(&store), "d=new");
}

#[test]
fn only_a_complete_replacement_survives_an_abort_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let loading = || {
        let mut store = stores.partition(P1).unwrap();
        assert!(!store.is_installing());
        put(&mut store, 1, "a", "in memory");
        store.begin_load().unwrap();
        load(&mut store, &[("b", "new")]);
        store
    };
    drop(loading());
    let mut store = loading();
    store.finish_load(Lsn(9), Epoch(0)).unwrap();
    store.abort_load().unwrap();
    drop(store);
    let mut store = stores.partition(P1).unwrap();
    assert!(store.reader().view().is_err(), "the store must not appear empty");
    install(&mut store);
    assert_eq!((store.applied(), all(&store)), (Lsn(9), "b=new".to_owned()));
}

#[test]
fn an_emptied_store_forgets_its_positions_and_loaded_rows_are_durable_only_after_a_flush() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    store.set_history(Epoch(2));
    put(&mut store, 50, "a", "old");
    store.flush().unwrap();
    store.begin_empty().unwrap();
    assert_eq!((store.durable_applied(), store.history()), (Lsn::ZERO, Epoch(0)));
    store.begin_load().unwrap();
    finish(&mut store, Lsn(9));
    assert_eq!(store.durable_applied(), Lsn::ZERO);
    store.put("half", "");
    store.discard_partial_record().unwrap();
    assert_eq!(store.applied(), Lsn(9));
    drop(store);
    let mut store = stores.partition(P1).unwrap();
    assert_eq!((store.applied(), store.durable_applied()), (Lsn(9), Lsn::ZERO));
    store.flush().unwrap();
    assert_eq!(store.durable_applied(), Lsn(9));
}

/// The rows can be the copy of that replacement, if the flush after its installation has failed.
#[test]
fn a_reopened_store_flushes_its_rows_before_it_drops_a_replacement() {
    let dir = tempfile::tempdir().unwrap();
    let stores = open(dir.path());
    let mut store = stores.partition(P1).unwrap();
    put(&mut store, 1, "a", "spilled");
    store.spill().unwrap();
    store.begin_load().unwrap();
    load(&mut store, &[("b", "new")]);
    drop(store);
    assert_eq!(stores.partition(P1).unwrap().durable_applied(), Lsn(1));
}
