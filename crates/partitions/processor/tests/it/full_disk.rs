//! A partition that could not be created on a full disk does not stay down.

use std::sync::Arc;
use std::time::Duration;

use abide_partition_store::{PartitionStores, StoreOptions};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::Node;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_restarts_when_its_disk_was_full_while_a_partition_was_created() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    node.place_partition(true).await;
    let options = StoreOptions { flush_interval: Duration::from_millis(1), ..StoreOptions::default() };
    let stores_directory = directory.path().join("stores");
    let stores = PartitionStores::open(&stores_directory, options).unwrap();
    crate::store_on_full_disk::reject_options(&stores_directory);
    let (failed, mut failure) = mpsc::unbounded_channel();
    let fatal = Arc::new(move |reason| failed.send(reason).unwrap());
    let manager = node.start(directory.path(), stores, Arc::new(|| false), fatal);
    let reason = timeout(Duration::from_secs(60), failure.recv()).await;
    let reason = reason.expect("the node restarts").unwrap();
    assert!(reason.contains("partition store"), "{reason}");
    manager.stop().await;
}
