//! A node that no longer leads a partition reports none of a leader's gauges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_metadata::PartitionEntry;
use abide_partition_store::{PartitionStores, StoreOptions};
use abide_processor::{PartitionManager, PartitionRole};
use abide_types::Epoch;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::panic::until;
use crate::support::Node;

/// Records only gauges, by their names.
#[derive(Default)]
struct Gauges(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Gauges {
    fn above_zero(&self) -> Vec<String> {
        let gauges = self.0.lock();
        let set = gauges.iter().filter(|(_, bits)| f64::from_bits(bits.load(Ordering::Acquire)) > 0.0);
        set.map(|(name, _)| name.clone()).filter(|name| name.contains("_partition_")).collect()
    }
}

impl Recorder for Gauges {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let value: Arc<AtomicU64> = Arc::clone(self.0.lock().entry(key.name().to_owned()).or_default());
        Gauge::from_arc(value)
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Starts a node, and waits until it reports the position of a leader.
async fn lead(directory: &TempDir, gauges: &Gauges) -> (Node, Arc<PartitionManager>) {
    let node = Node::provision(directory.path()).await;
    node.place_partition(true).await;
    let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default()).unwrap();
    let fatal = Arc::new(|reason| panic!("{reason}"));
    let manager =
        metrics::with_local_recorder(gauges, || node.start(directory.path(), stores, Arc::new(|| false), fatal));
    until(&manager, |_| gauges.above_zero().iter().any(|name| name == "abide_partition_applied_lsn")).await;
    (node, manager)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_steps_down_clears_its_gauges() {
    let directory = TempDir::new().unwrap();
    let gauges = Gauges::default();
    let (node, manager) = lead(&directory, &gauges).await;
    let replicas = vec![node.incarnation().node];
    node.place(PartitionEntry { epoch: Epoch(9), replicas, write_quorum: 1, ..PartitionEntry::default() }).await;
    until(&manager, |status| status.role == PartitionRole::Follower && gauges.above_zero().is_empty()).await;
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cancelled_clears_its_gauges() {
    let directory = TempDir::new().unwrap();
    let gauges = Gauges::default();
    let (_node, manager) = lead(&directory, &gauges).await;
    manager.stop().await;
    assert_eq!(gauges.above_zero(), [""; 0]);
}
