//! A store continues only with the records of its own history.

use std::time::Duration;

use abide_log::{Found, Record};
use abide_partition_store::PartitionStore;
use abide_types::{Epoch, Lsn};
use bytes::Bytes;

use crate::error::PartitionError;
use crate::node::chain_store::superseded;
use crate::replica::apply::{Applier, check_history};
use crate::test_node::{Disk, PARTITION, TestNode, chain, pass, recovered};

/// The durable position after a few seconds of maintenance, long before the regular flush.
async fn soon_durable(store: &mut PartitionStore) -> Lsn {
    for _ in 0..4 {
        pass(Duration::from_secs(1)).await;
        store.maintain().unwrap();
    }
    store.durable_applied()
}

fn record(lsn: u64, payload: &'static [u8]) -> Record {
    Record::new(PARTITION, Epoch(1), Lsn(lsn), Bytes::from_static(payload))
}

#[test]
fn each_recovery_that_a_state_does_not_know_can_supersede_it() {
    // The recoveries have the epochs 2, 3 and 4.
    let log = [30, 10, 20].into_iter().fold(chain(&[(1, &[1])]), |log, at| recovered(&log, Lsn(at)));
    let superseded_by = |known, applied| superseded(&log, known, applied).map(|mark| mark.epoch);
    assert_eq!(superseded_by(Epoch(0), Lsn(9)), None);
    assert_eq!(superseded_by(Epoch(0), Lsn(10)), Some(Epoch(3)));
    assert_eq!(superseded_by(Epoch(3), Lsn(19)), None);
    assert_eq!(superseded_by(Epoch(3), Lsn(20)), Some(Epoch(4)));
    assert_eq!(superseded_by(Epoch(4), Lsn(99)), None);
}

#[tokio::test]
async fn a_store_adopts_a_recovery_only_if_that_keeps_its_unflushed_records_too() {
    let _node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    store.set_applied(Lsn(5));
    let log = chain(&[(1, &[1])]);
    let checked = check_history(&mut store, &recovered(&log, Lsn(5)));
    assert!(matches!(checked, Err(PartitionError::Superseded { at: Lsn(5), .. })), "{checked:?}");
    assert_eq!(store.history(), Epoch(0));
    assert_eq!(soon_durable(&mut store).await, Lsn::ZERO);

    assert!(check_history(&mut store, &recovered(&log, Lsn(6))).unwrap());
    assert_eq!(soon_durable(&mut store).await, Lsn(5));
    drop(store);
    let mut store = disk.store();
    store.set_applied(Lsn(6));
    assert!(!check_history(&mut store, &recovered(&log, Lsn(6))).unwrap());
}

#[tokio::test]
async fn records_that_the_own_log_server_lacks_are_flushed_soon() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    let mut applier = Applier::new(PARTITION, 1);
    for (lsn, borrowed, durable) in [(1, false, Lsn::ZERO), (2, true, Lsn(2))] {
        let found = Found { records: vec![record(lsn, b"")], borrowed };
        applier.apply_found(&node.context, &mut store, found, Default::default()).await.unwrap();
        assert_eq!(soon_durable(&mut store).await, durable);
    }
}

#[tokio::test]
async fn a_replica_stops_at_a_record_that_it_cannot_decode() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    let records = vec![record(1, b""), record(2, b"\xff"), record(3, b"")];
    let applied = Applier::new(PARTITION, 1).apply(&node.context, &mut store, records).await;
    assert!(matches!(applied, Err(PartitionError::Apply(_))), "{applied:?}");
    assert_eq!(store.applied(), Lsn(1));
}
