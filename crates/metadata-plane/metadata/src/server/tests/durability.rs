//! A store acknowledges a write only if it survives a power failure.

use std::io;

use abide_rpc::proto::metadata as pb;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};

use super::disk::{Fault, MemoryDisk};
use super::machine::simulate;
use super::store::{Store, log_id, put};
use crate::server::types::Vote;

/// `write` returns whether the store has acknowledged it.
fn check(write: impl AsyncFn(&mut Store) -> bool, is_stored: impl Fn(&Store) -> bool) {
    simulate(async {
        for fault in [None, Some(Fault::FailedSyncs), Some(Fault::FailedWrites)] {
            let disk = MemoryDisk::default();
            let mut store = Store::open(&disk);
            if let Some(fault) = fault {
                disk.set_fault(fault);
            }
            assert_eq!(write(&mut store).await, fault.is_none(), "{fault:?}");
            disk.cut_power();
            assert_eq!(is_stored(&Store::open(&disk)), fault.is_none(), "{fault:?}");
        }
    });
}

#[test]
fn a_vote_is_acknowledged_only_after_its_sync() {
    check(
        async |store| store.log.save_vote(&Vote::new(7, 2)).await.is_ok(),
        |store| store.log.stored_vote().unwrap().is_some(),
    );
}

#[test]
fn an_entry_is_acknowledged_only_after_its_sync() {
    check(
        async |store| store.log.blocking_append([put(log_id(1, 0), "a")]).await.is_ok(),
        |store| store.log.last().unwrap().is_some(),
    );
}

#[test]
fn an_identity_is_acknowledged_only_after_its_sync() {
    check(
        async |store| store.database.save_identity(&pb::IdentityRecord::default()).await.is_ok(),
        |store| store.database.identity().unwrap().is_some(),
    );
}

#[test]
fn a_snapshot_is_acknowledged_only_after_its_sync() {
    let install = async |store: &mut Store| {
        let mut leader = Store::empty();
        leader.apply(put(log_id(1, 5), "a")).await.unwrap();
        store.install(leader.snapshot().await).await.is_ok()
    };
    check(install, |store| store.state().version_of("a") == 5);
}

#[test]
fn a_sync_that_ends_without_a_result_has_failed() {
    simulate(async {
        let disk = MemoryDisk::default();
        disk.set_fault(Fault::DroppedSyncs);
        Store::open(&disk).log.save_vote(&Vote::new(7, 2)).await.unwrap_err();
    });
}

#[test]
fn the_state_machine_does_not_skip_an_entry_that_it_cannot_write() {
    simulate(async {
        let disk = MemoryDisk::default();
        let mut store = Store::open(&disk);
        store.apply(put(log_id(1, 1), "a")).await.unwrap();
        disk.set_fault(Fault::FailedWrites);
        store.apply(put(log_id(1, 2), "b")).await.unwrap_err();
    });
}

#[test]
fn the_state_machine_does_not_skip_an_entry_that_it_cannot_read() {
    simulate(async {
        let entries = [Ok((put(log_id(1, 1), "a"), None)), Err(io::Error::other("the read failed"))];
        Store::empty().state_machine.apply(futures::stream::iter(entries)).await.unwrap_err();
    });
}

#[test]
fn a_failed_truncation_is_reported() {
    simulate(async {
        let disk = MemoryDisk::default();
        let mut store = Store::open(&disk);
        disk.set_fault(Fault::FailedWrites);
        store.log.truncate_after(None).await.unwrap_err();
    });
}
