//! Rows that contradict each other come from a bug. All replicas have them, so none may delete its store.

use std::sync::Arc;

use abide_partition_store::{PartitionStores, StoreOptions};
use abide_processor::PartitionRole;
use abide_state_machine::keys::{self, Table};
use abide_types::{Epoch, Lsn};

use crate::panic::until;
use crate::support::{Node, PARTITION};

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_contradict_each_other_stop_the_partition_and_stay() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    node.place_partition(true).await;
    let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default());
    let stores = stores.unwrap();
    // The first record reads the progress of the index. A wrong count of references or a missing tally has the same
    // error.
    let progress = keys::table_start(Table::Unfinished);
    let cart = keys::state("Cart", "ada", b"items");
    let mut store = stores.partition(PARTITION).unwrap();
    store.begin_load().unwrap();
    store.load([(&cart[..], &b"tea"[..]), (&progress[..], b"not an id")]).unwrap();
    store.finish_load(Lsn::ZERO, Epoch(0)).unwrap();
    drop(store);

    let fatal = Arc::new(|reason| panic!("{reason}"));
    let manager = node.start(directory.path(), stores.clone(), Arc::new(|| false), fatal);
    until(&manager, |status| status.role == PartitionRole::Stopped).await;
    let status = manager.statuses().remove(&PARTITION).unwrap();
    assert!(status.stopped.unwrap().contains("contradict each other"));
    assert_eq!(status.damage, None);
    manager.stop().await;
    let store = stores.partition(PARTITION).unwrap();
    assert_eq!(store.get(&cart).unwrap().unwrap(), "tea");
}
