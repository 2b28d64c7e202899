//! A recovery keeps all that its server has, and never overrules a majority.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Epoch, NodeId, PartitionId};
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use openraft::{EmptyNode, EntryPayload};

use super::calls::Caller;
use super::machine::{Machine, simulate, survivor};
use super::store::{Store, entry, log_id, put};
use crate::server::recovery::execute_order;
use crate::server::types::{Entry, LogId, Membership, Vote};
use crate::{Directories, LogPosition, PartitionEntry, PartitionTable, RecoveryError, Txn, keys};

/// Sends an entry of term 5 to the server, without telling it that the entry is committed.
async fn append(machine: &Machine, txn: Txn) -> LogId {
    let last = machine.last_entry();
    let next = log_id(5, last.index + 1);
    Caller::of(machine).await.append(5, Some(last), &[entry(next, txn)]).await.unwrap();
    next
}

/// Orders a recovery from a log that ends with two uncommitted entries. Then `change` edits the store.
/// It receives the index of the last entry. Returns whether the recovery takes place.
async fn recovers_after(change: impl AsyncFnOnce(&mut Store, u64)) -> bool {
    let mut machine = survivor().await;
    append(&machine, Txn::new()).await;
    let last = append(&machine, Txn::new()).await;
    let fingerprint = machine.order_recovery().await;
    machine.stop().await;
    change(&mut machine.store(), last.index).await;
    machine.start().await;
    assert_eq!(machine.store().identity().recovery, None);
    machine.fingerprint() == fingerprint
}

/// Makes `id` the last entry of the log, and commits it without applying it.
async fn commit(store: &mut Store, id: LogId) {
    store.log.save_vote(&Vote::new_committed(6, 1)).await.unwrap();
    store.log.truncate_after(Some(id)).await.unwrap();
    store.append(put(id, "a")).await;
    store.log.save_committed(Some(id)).await.unwrap();
}

#[test]
fn only_a_commit_beyond_the_confirmed_entry_cancels_a_recovery() {
    simulate(async {
        assert!(recovers_after(async |store, last| commit(store, log_id(5, last)).await).await);
        assert!(recovers_after(async |store, last| store.append(put(log_id(5, last + 1), "a")).await).await);
        assert!(!recovers_after(async |store, last| commit(store, log_id(5, last + 1)).await).await);
    });
}

#[test]
fn a_commit_of_a_later_leader_at_a_lower_index_cancels_a_recovery() {
    simulate(async {
        assert!(!recovers_after(async |store, last| commit(store, log_id(6, last - 1)).await).await);
    });
}

#[test]
fn a_commit_of_an_earlier_term_at_a_higher_index_cancels_a_recovery() {
    simulate(async {
        let replace_entries = async |store: &mut Store, last: u64| {
            for index in last - 1..=last + 1 {
                commit(store, log_id(4, index)).await;
            }
        };
        assert!(!recovers_after(replace_entries).await);
    });
}

#[test]
fn a_later_snapshot_cancels_a_recovery() {
    simulate(async {
        let install = async |store: &mut Store, last: u64| {
            let mut snapshot = store.snapshot().await;
            snapshot.meta.last_log_id = Some(log_id(5, last + 10));
            store.install(snapshot).await.unwrap();
        };
        assert!(!recovers_after(install).await);
    });
}

#[test]
fn an_order_for_more_than_the_server_has_or_less_than_is_committed_is_rejected() {
    simulate(async {
        let machine = survivor().await;
        let last = machine.holdings().last;
        for index in [last.index + 1, last.index - 1] {
            let ordered = machine.server().order_recovery(LogPosition { index, ..last }, Directories::Current).await;
            assert!(matches!(ordered, Err(RecoveryError::Moved { .. })), "{ordered:?}");
        }
        assert_eq!(machine.store().identity().recovery, None);
    });
}

#[test]
fn the_operator_sees_a_change_of_the_voters_that_is_not_applied_yet() {
    simulate(async {
        let machine = survivor().await;
        let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 4, 5])];
        let nodes: BTreeMap<u64, _> = (1..=5).map(|node| (node, EmptyNode {})).collect();
        let payload = EntryPayload::Membership(Membership::new(sets, nodes).unwrap());
        let last = machine.last_entry();
        let change = Entry { log_id: log_id(5, last.index + 1), payload };
        Caller::of(&machine).await.append(5, Some(last), &[change]).await.unwrap();
        let sizes: Vec<usize> = machine.holdings().voter_sets.iter().map(Vec::len).collect();
        assert_eq!(sizes, [3, 5]);
    });
}

/// The lost leader may have acknowledged an entry before it told this server about the commit.
#[test]
fn a_recovery_durably_applies_the_whole_log_and_leaves_nothing_for_new_servers_to_replay() {
    simulate(async {
        let machine = survivor().await;
        let acknowledged = append(&machine, Txn::new().put("a", "{}")).await;
        let fingerprint = machine.order_recovery().await;
        machine.stop().await;
        let mut store = machine.store();
        store.snapshot().await;
        let mut identity = store.identity();
        let order = identity.recovery.take().unwrap();
        execute_order(&store.database, &store.log, &store.state(), identity, order, Default::default()).await.unwrap();

        machine.disk.cut_power();
        let mut store = machine.store();
        assert_eq!(store.identity().fingerprint, fingerprint);
        assert_eq!(store.state().version_of("a"), acknowledged.index);
        assert!(store.log.stored_vote().unwrap().unwrap().leader_id.term > acknowledged.leader_id.term);
        assert!(store.indexes().await.is_empty());
        assert!(store.state_machine.get_current_snapshot().await.unwrap().is_none());
    });
}

#[test]
fn a_recovery_frees_only_the_names_of_the_lost_servers() {
    simulate(async {
        let mut machine = survivor().await;
        machine.order_recovery().await;
        machine.restart().await;
        let nodes = machine.server().nodes();
        let directories = [1, 2, 3].map(|node| nodes.get(NodeId(node)).unwrap().directory);
        assert_eq!(directories, [0, 0, machine.store().identity().directory]);
    });
}

#[test]
fn the_cluster_remembers_the_fingerprint_before_each_recovery() {
    simulate(async {
        let mut machine = survivor().await;
        let mut former = Vec::new();
        for _ in 0..2 {
            former.push(format!("{:016x}", machine.fingerprint()));
            machine.recover().await;
            assert_eq!(machine.server().view().cluster.unwrap().former_fingerprints, former);
        }
    });
}

#[test]
fn two_recoveries_from_one_state_choose_different_epochs_above_all_granted_ones() {
    simulate(async {
        let highest = Epoch(1 << 60);
        let mut table = PartitionTable::default();
        for (partition, epoch) in [(0, Epoch(1)), (1, highest), (2, Epoch(1))] {
            table.partitions.insert(PartitionId(partition), PartitionEntry { epoch, ..Default::default() });
        }
        let mut epochs = BTreeSet::new();
        for _ in 0..2 {
            let mut machine = survivor().await;
            append(&machine, Txn::new().replace(&table)).await;
            machine.recover().await;
            epochs.extend(machine.server().view().partition_table.partitions.values().map(|entry| entry.epoch));
        }
        assert_eq!(epochs.len(), 2);
        assert!(epochs.iter().all(|epoch| *epoch > highest), "{epochs:?}");
    });
}

#[test]
fn a_recovery_among_old_copies_takes_the_votes_in_the_first_and_the_last_log() {
    simulate(async {
        let mut machine = survivor().await;
        let partitions = machine.server().view().cluster.unwrap().partitions;
        let logs = [0, partitions - 1].map(PartitionId).map(keys::log);
        let chain = r#"{"segments":[{"replicas":[{"node":1,"storage":"0a"},{"node":2,"storage":"0a"}]}]}"#;
        for key in &logs {
            append(&machine, Txn::new().put(key, chain)).await;
        }
        let fingerprint =
            machine.server().order_recovery(machine.holdings().last, Directories::OldCopies).await.unwrap();
        machine.restart().await;
        let expected = chain.replace("0a", &format!("{fingerprint:016x}"));
        for key in &logs {
            assert_eq!(machine.server().view().raw(key).unwrap().value, expected, "{key}");
        }
    });
}

#[test]
fn only_a_recovery_among_old_copies_takes_votes_and_only_in_the_open_segment() {
    simulate(async {
        let key = keys::log(PartitionId(0));
        let chain =
            r#"{"segments":[{"replicas":[{"node":1,"storage":"0a"}]},{"replicas":[{"node":1,"storage":"0b"}]}]}"#;
        for directories in [Directories::Current, Directories::OldCopies] {
            let mut machine = survivor().await;
            append(&machine, Txn::new().put(&key, chain)).await;
            let fingerprint = machine.server().order_recovery(machine.holdings().last, directories).await.unwrap();
            machine.restart().await;
            let expected = match directories {
                Directories::Current => chain.to_owned(),
                Directories::OldCopies => chain.replace("0b", &format!("{fingerprint:016x}")),
            };
            assert_eq!(machine.server().view().raw(&key).unwrap().value, expected);
        }
    });
}

#[test]
fn a_recovery_gives_new_epochs_to_partitions_without_an_entry() {
    simulate(async {
        let mut machine = survivor().await;
        machine.recover().await;
        let view = machine.server().view();
        let renewed = view.partition_table.partitions.values().filter(|entry| entry.epoch > Epoch(1));
        assert_eq!(renewed.count(), usize::from(view.cluster.as_ref().unwrap().partitions));
    });
}

#[test]
fn an_order_for_an_entry_of_a_later_term_is_rejected() {
    simulate(async {
        let machine = survivor().await;
        let last = machine.holdings().last;
        let later = LogPosition { term: last.term + 1, ..last };
        let ordered = machine.server().order_recovery(later, Directories::Current).await;
        assert!(matches!(ordered, Err(RecoveryError::Moved { .. })), "{ordered:?}");
    });
}

#[test]
fn a_recovery_applies_the_entries_after_a_change_of_the_leader() {
    simulate(async {
        let mut machine = survivor().await;
        let last = machine.last_entry();
        let first_of_term = Entry { log_id: log_id(5, last.index + 1), payload: EntryPayload::Blank };
        Caller::of(&machine).await.append(5, Some(last), &[first_of_term]).await.unwrap();
        let acknowledged = append(&machine, Txn::new().put("a", "{}")).await;
        machine.recover().await;
        assert_eq!(machine.store().state().version_of("a"), acknowledged.index);
    });
}
