//! Transactions have the same effect in memory, after a restart, and after a snapshot.

use abide_rpc::proto::metadata as pb;
use openraft::EntryPayload;
use openraft::storage::RaftStateMachine as _;

use super::disk::MemoryDisk;
use super::machine::simulate;
use super::store::{Store, entry, log_id, put};
use crate::server::storage::{Effects, Key, State, StateMachine};
use crate::server::transaction;
use crate::server::types::{Entry, Outcome};
use crate::{ClusterDocument, Txn};

/// Applies the entries on a leader, and installs its snapshot on a follower that has applied only the first one.
/// Returns both stores, each before and after a restart.
async fn replicas_after(entries: &[Entry]) -> [Store; 4] {
    let disks = [MemoryDisk::default(), MemoryDisk::default()];
    let [mut leader, mut follower] = disks.each_ref().map(Store::open);
    follower.apply(entries[0].clone()).await.unwrap();
    for entry in entries {
        leader.apply(entry.clone()).await.unwrap();
    }
    follower.install(leader.snapshot().await).await.unwrap();
    [leader, follower, Store::open(&disks[0]), Store::open(&disks[1])]
}

#[test]
fn a_transaction_commits_only_with_the_exact_version() {
    simulate(async {
        let mut store = Store::empty();
        store.apply(put(log_id(1, 5), "present")).await.unwrap();
        for (key, actual) in [("present", 5), ("absent", 0)] {
            for expected in [0, 4, 5, 6] {
                let change = transaction(Txn::new().expect(key, expected).put("new", "{}").delete("present"));
                let mut state = store.state();
                let outcome = state.apply(9, &change, &mut Effects::default());
                if expected == actual {
                    assert_eq!(outcome, Outcome::Committed(9));
                } else {
                    assert_eq!(outcome, Outcome::Conflict { key: key.into(), expected, actual });
                    assert_eq!(state.documents, store.state().documents);
                }
            }
        }
    });
}

#[test]
fn a_late_retry_overwrites_nothing_on_any_replica() {
    simulate(async {
        let entries = [1, 2, 3].map(|index| put(log_id(1, index), "a"));
        for mut replica in replicas_after(&entries).await {
            let retry = Entry { log_id: log_id(1, 4), ..entries[1].clone() };
            replica.apply(retry).await.unwrap();
            assert_eq!(replica.state().version_of("a"), 3);
        }
    });
}

#[test]
fn all_replicas_remember_the_same_transactions() {
    simulate(async {
        // A server remembers one transaction less than these.
        let entries = Vec::from_iter((1..=1025).map(|index| put(log_id(1, index), "a")));
        for replica in replicas_after(&entries).await {
            let mut state = replica.state();
            let mut retry = |first: usize, index| {
                let EntryPayload::Normal(command) = &entries[first - 1].payload else { unreachable!() };
                state.apply(index, &command.0, &mut Effects::default())
            };
            assert_eq!(retry(2, 1026), Outcome::Committed(2));
            assert_eq!(retry(1, 1027), Outcome::Committed(1027));
            assert_eq!(retry(1025, 1028), Outcome::Committed(1025));
        }
    });
}

#[test]
fn the_retry_of_a_rejected_transaction_is_rejected() {
    let mut state = State::default();
    let change = transaction(Txn::new().expect("a", 7).put("a", "{}"));
    for index in [1, 2] {
        assert!(matches!(state.apply(index, &change, &mut Effects::default()), Outcome::Conflict { .. }));
    }
}

#[test]
fn a_transaction_without_an_id_is_never_taken_for_a_retry() {
    let mut state = State::default();
    for index in [1, 2] {
        assert_eq!(state.apply(index, &pb::Transaction::default(), &mut Effects::default()), Outcome::Committed(index));
    }
}

#[test]
fn a_deletion_reaches_each_replica_and_its_watchers() {
    simulate(async {
        let entries = [put(log_id(1, 1), "a"), entry(log_id(1, 2), Txn::new().delete("a").put("b", "{}"))];
        for replica in replicas_after(&entries).await {
            let state = replica.state();
            assert_eq!(Vec::from_iter(state.documents.keys()), ["b"]);
            let change = state.changes_since(1).unwrap();
            assert!(change.full || change.deleted == ["a"], "{change:?}");
        }
    });
}

#[test]
fn a_watcher_does_not_receive_the_deletion_of_a_document_that_was_written_again() {
    simulate(async {
        let mut store = Store::empty();
        for change in [put(log_id(1, 1), "a"), entry(log_id(1, 2), Txn::new().delete("a")), put(log_id(1, 3), "a")] {
            store.apply(change).await.unwrap();
        }
        assert!(store.state().changes_since(1).unwrap().deleted.is_empty());
    });
}

#[test]
fn a_watcher_receives_the_complete_state_after_more_deletions_than_a_server_remembers() {
    simulate(async {
        let keys = (0..1100).map(|number| number.to_string());
        let puts = keys.clone().fold(Txn::new(), |txn, key| txn.put(key, "{}"));
        let deletes = keys.fold(Txn::new(), Txn::delete);
        let mut store = Store::empty();
        store.apply(entry(log_id(1, 1), puts)).await.unwrap();
        store.apply(entry(log_id(1, 2), deletes)).await.unwrap();
        assert!(store.state().changes_since(1).unwrap().full);
    });
}

#[test]
fn a_snapshot_that_is_built_during_an_installation_does_not_replace_the_newer_one() {
    simulate(async {
        let mut leader = Store::empty();
        leader.apply(put(log_id(1, 5), "a")).await.unwrap();
        let newer = leader.snapshot().await;
        let disk = MemoryDisk::default();
        let mut follower = Store::open(&disk);
        let mut installer = follower.state_machine.clone();
        let install = installer.install_snapshot(&newer.meta, newer.snapshot);
        let (installed, older) = futures::future::join(install, follower.snapshot()).await;
        installed.unwrap();
        assert_eq!(older.meta.last_log_id, None);

        for mut store in [follower, Store::open(&disk)] {
            assert_eq!(store.state_machine.get_current_snapshot().await.unwrap().unwrap().meta, newer.meta);
        }
    });
}

#[test]
fn a_start_detects_a_snapshot_with_a_damaged_image() {
    simulate(async {
        let mut store = Store::empty();
        let mut snapshot = store.snapshot().await;
        snapshot.snapshot = vec![0xff; 9].into();
        let value = store.database.format().snapshot(&snapshot).unwrap();
        store.database.put_durably(Key::Snapshot, value).await.unwrap();
        StateMachine::load(&store.database).unwrap_err();
    });
}

#[test]
fn the_format_changes_only_at_the_floor() {
    simulate(async {
        let mut store = Store::empty();
        store.apply(put(log_id(1, 1), "a")).await.unwrap();
        assert_eq!(store.database.format().name(), "abide metadata 1");

        let mut cluster = ClusterDocument::default();
        cluster.raise_to_floor();
        store.apply(entry(log_id(1, 2), Txn::new().replace(&cluster))).await.unwrap();
        assert_eq!(store.database.format().name(), "abide metadata 2");
    });
}
