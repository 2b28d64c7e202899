//! A partition that panics or cannot be opened does not stay down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_partition_store::{PartitionStores, StoreOptions};
use abide_processor::{PartitionManager, PartitionRole, PartitionStatus};

use crate::support::{Node, PARTITION};

const WITHIN: Duration = Duration::from_secs(60);

/// Polls, because partitions do not announce changes of their status.
pub async fn until(manager: &PartitionManager, holds: impl Fn(&PartitionStatus) -> bool) {
    let deadline = abide_clock::now() + WITHIN;
    while !manager.statuses().get(&PARTITION).is_some_and(&holds) {
        assert!(abide_clock::now() < deadline, "{:?}", manager.statuses());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_panics_starts_again() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    node.place_partition(false).await;
    let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default());
    let panicked = AtomicBool::new(false);
    // Called by the partition's task.
    let disk_full = Arc::new(move || {
        assert!(panicked.swap(true, Ordering::Relaxed), "expected by a test");
        false
    });
    let fatal = Arc::new(|reason| panic!("{reason}"));
    let manager = node.start(directory.path(), stores.unwrap(), disk_full, fatal);
    until(&manager, |status| {
        let reason = status.stopped.as_deref().unwrap_or_default();
        reason.starts_with("panicked ") && reason.ends_with("expected by a test")
    })
    .await;
    until(&manager, |status| status.role == PartitionRole::Follower).await;
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_whose_store_cannot_be_opened_starts_later() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    node.place_partition(true).await;
    let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default());
    let stores = stores.unwrap();
    let in_use = stores.partition(PARTITION).unwrap();
    let fatal = Arc::new(|reason| panic!("{reason}"));
    let manager = node.start(directory.path(), stores, Arc::new(|| false), fatal);
    until(&manager, |status| status.role == PartitionRole::Stopped).await;
    drop(in_use);
    until(&manager, |status| status.role == PartitionRole::Leader && status.stopped.is_none()).await;
    manager.stop().await;
}
