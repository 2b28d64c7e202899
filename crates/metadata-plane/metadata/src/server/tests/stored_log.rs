//! A start trims only applied entries, and rejects a store with missing or misplaced rows.

use std::path::Path;
use std::sync::Arc;

use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use rocksdb::WriteBatch;

use super::disk::MemoryDisk;
use super::machine::{Machine, simulate};
use super::store::{DIRECTORY, Store, entry, log_id, put};
use crate::server::storage::{Database, Key};
use crate::server::trimming::check_and_trim;
use crate::{StartError, Txn};

/// A store with one entry for each of these terms, from index 0.
async fn with_terms(terms: &[u64]) -> Store {
    let mut store = Store::empty();
    for (index, term) in (0..).zip(terms) {
        store.append(put(log_id(*term, index), "a")).await;
    }
    store
}

fn lose(store: &Store, key: Key<'_>) {
    let mut batch = WriteBatch::default();
    batch.delete(key.bytes());
    store.database.write(batch).unwrap();
}

#[test]
fn a_start_keeps_committed_entries_that_are_not_applied() {
    simulate(async {
        let mut store = with_terms(&[1, 1, 1, 1]).await;
        store.apply(put(log_id(1, 1), "a")).await.unwrap();
        store.log.save_committed(Some(log_id(1, 3))).await.unwrap();
        check_and_trim(&store.database, &store.state(), 0).await.unwrap();
        assert_eq!(store.indexes().await, [2, 3]);
    });
}

/// A crash after the installation of a snapshot can leave the entries of another leader in the log.
#[test]
fn a_start_purges_no_entry_with_a_higher_index_or_term_than_the_state() {
    simulate(async {
        let applied = Some(log_id(2, 2));
        assert_eq!(with_terms(&[1, 1, 1, 1]).await.log.check(applied, 0).unwrap(), Some(log_id(1, 2)));
        assert_eq!(with_terms(&[1, 1, 3, 3]).await.log.check(applied, 0).unwrap(), Some(log_id(1, 1)));
    });
}

#[test]
fn a_purge_and_a_truncation_delete_exactly_their_entries() {
    simulate(async {
        let mut store = with_terms(&[1; 5]).await;
        store.log.purge(log_id(1, 1)).await.unwrap();
        store.log.truncate_after(Some(log_id(1, 3))).await.unwrap();
        assert_eq!(store.indexes().await, [2, 3]);
        store.log.purge(log_id(1, 3)).await.unwrap();
        assert_eq!(store.log.last().unwrap(), Some(log_id(1, 3)));
    });
}

#[test]
fn a_start_detects_the_loss_of_the_first_entry_after_a_purge() {
    simulate(async {
        let mut store = with_terms(&[1; 4]).await;
        store.log.purge(log_id(1, 1)).await.unwrap();
        store.log.check(None, 0).unwrap();
        lose(&store, Key::Entry(2));
        store.log.check(None, 0).unwrap_err();
    });
}

#[test]
fn no_read_skips_a_missing_entry() {
    simulate(async {
        let mut store = with_terms(&[1; 4]).await;
        // The large entry ends a batch, so that the gap is between two reads of the visitor.
        store.append(entry(log_id(1, 1), Txn::new().put("a", vec![0; 1 << 20]))).await;
        store.log.visit_from(0, drop).unwrap();
        lose(&store, Key::Entry(2));
        assert!(store.log.visit_from(0, drop).is_err());
        assert!(store.log.try_get_log_entries(..).await.is_err());
        assert!(store.log.check(None, 0).is_err());
    });
}

#[test]
fn an_entry_under_the_key_of_another_index_is_rejected() {
    simulate(async {
        let store = with_terms(&[1, 1]).await;
        let first = store.database.get(Key::Entry(0)).unwrap().unwrap();
        store.database.put_durably(Key::Entry(1), first).await.unwrap();
        store.log.last().unwrap_err();
    });
}

#[test]
fn a_store_that_has_lost_its_format_is_not_taken_for_a_new_one() {
    simulate(async {
        let disk = MemoryDisk::default();
        let mut store = Store::open(&disk);
        store.append(put(log_id(1, 0), "a")).await;
        lose(&store, Key::Format);
        assert!(matches!(Database::open(&disk, Path::new(DIRECTORY), 0), Err(StartError::Corrupt { .. })));
    });
}

#[test]
fn the_store_of_another_node_is_rejected() {
    simulate(async {
        let mut machine = Machine::new("n1", &Arc::default()).found().await;
        machine.stop().await;
        machine.name = "n2";
        assert!(matches!(machine.try_start().await, Err(StartError::OtherNode { .. })));
    });
}

#[test]
fn a_server_does_not_start_with_a_damaged_row() {
    simulate(async {
        for key in [Key::Identity, Key::Applied, Key::Progress, Key::Entry(1)] {
            let mut machine = Machine::new("n1", &Arc::default()).found().await;
            machine.stop().await;
            machine.store().database.put_durably(key, vec![0xff; 9]).await.unwrap();
            assert!(matches!(machine.try_start().await, Err(StartError::Corrupt { .. })), "{key:?}");
        }
    });
}
