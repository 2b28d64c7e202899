//! A replica does not continue with a store that may be incomplete, or belong to another history than its log.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use abide_log::{LogChain, Segment};
use abide_metadata::{Nodes, PartitionEntry, PartitionTable, Txn, keys};
use abide_partition_store::{PartitionStores, StoreOptions};
use abide_processor::{PartitionManager, PartitionRole, PartitionStatus};
use abide_types::{Epoch, Generation, Lsn, NodeId};
use tempfile::TempDir;

use crate::panic::until;
use crate::support::{Node, PARTITION};

/// A node that has no address, and never answers.
const OTHER: NodeId = NodeId(9);

struct Worker {
    node: Node,
    stores: Arc<PartitionStores>,
    directory: TempDir,
}

impl Worker {
    /// A node with an empty log, whose store has applied the records up to `applied`.
    async fn with_store_at(applied: Lsn) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let node = Node::provision(directory.path()).await;
        let stores = PartitionStores::open(directory.path().join("stores"), StoreOptions::default()).unwrap();
        let mut store = stores.partition(PARTITION).unwrap();
        store.set_applied(applied);
        store.flush().unwrap();
        Self { node, stores, directory }
    }

    fn start(&self) -> Arc<PartitionManager> {
        let fatal = Arc::new(|reason| panic!("{reason}"));
        self.node.start(self.directory.path(), self.stores.clone(), Arc::new(|| false), fatal)
    }

    /// Changes the generation with which the metadata lists this node.
    async fn register(&self, generation: Generation) {
        let metadata = &self.node.metadata;
        let mut nodes = Nodes::clone(&metadata.view().nodes);
        nodes.nodes.get_mut(&self.node.incarnation().node).unwrap().generation = generation;
        let version = metadata.commit(Txn::new().replace(&nodes)).await.unwrap();
        metadata.view_at_least(version, Duration::from_secs(60)).await.unwrap();
    }

    /// Discards all records as a recovery does, and grants epoch 3.
    async fn discard_log(&self, leads: bool) {
        let metadata = &self.node.metadata;
        let key = keys::log(PARTITION);
        let chain = LogChain::from_json(&metadata.read(&key).await.unwrap().unwrap().value).unwrap();
        let empty = Segment::open(Epoch(2), Lsn::FIRST, chain.last().unwrap().members().to_vec(), 1).unwrap();
        let mut table = PartitionTable::clone(&metadata.view().partition_table);
        let entry = table.partitions.get_mut(&PARTITION).unwrap();
        entry.epoch = Epoch(3);
        entry.leader = leads.then(|| self.node.incarnation());
        let txn = Txn::new().replace(&table).put(key, chain.continued(Lsn::FIRST, empty).to_json());
        metadata.commit(txn).await.unwrap();
    }
}

fn status(manager: &PartitionManager) -> PartitionStatus {
    manager.statuses().remove(&PARTITION).unwrap()
}

/// Waits until the node lists a former store, and returns whether that is proven.
async fn is_former_store_proven(manager: &PartitionManager) -> bool {
    let deadline = abide_clock::now() + Duration::from_secs(60);
    loop {
        if let [store] = manager.former_stores()[..] {
            assert!(manager.reader(PARTITION).is_none(), "no replica uses the store");
            return store.is_proven;
        }
        assert!(abide_clock::now() < deadline, "{:?}", manager.statuses());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_that_a_learner_finds_needs_proof_even_after_a_restart_as_a_voter() {
    let worker = Worker::with_store_at(Lsn(5)).await;
    let own = worker.node.incarnation().node;
    let as_learner = PartitionEntry { replicas: vec![OTHER], next: vec![own], ..PartitionEntry::default() };
    let as_voter = PartitionEntry { replicas: vec![own], ..PartitionEntry::default() };
    for entry in [as_learner, as_voter] {
        worker.node.place(entry).await;
        let manager = worker.start();
        assert!(!is_former_store_proven(&manager).await);
        manager.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_finds_its_store_although_the_manifest_cannot_be_read_at_that_moment() {
    let worker = Worker::with_store_at(Lsn(5)).await;
    let own = worker.node.incarnation().node;
    worker.node.place(PartitionEntry { replicas: vec![OTHER], next: vec![own], ..PartitionEntry::default() }).await;
    fs::remove_file(worker.stores.dir().join("CURRENT")).unwrap();
    let manager = worker.start();
    assert!(!is_former_store_proven(&manager).await);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_store_is_ahead_of_the_log_stops_and_leaves_it_without_proof() {
    let ahead = "cannot continue with record 1: the last applied record is 1";
    for (applied, failure) in [(Lsn::ZERO, None), (Lsn(1), Some(ahead))] {
        let worker = Worker::with_store_at(applied).await;
        worker.node.place_partition(true).await;
        let manager = worker.start();
        until(&manager, |status| status.applied > applied || status.stopped.is_some()).await;
        assert_eq!(status(&manager).stopped.as_deref(), failure);
        // With one more record in the log, the store would seem to fit after a restart.
        let has_written = worker.node.log.tail(PARTITION).segments.iter().any(|segment| segment.tail > Lsn::FIRST);
        assert_eq!(has_written, failure.is_none());
        worker.node.place(PartitionEntry { replicas: vec![OTHER], epoch: Epoch(2), ..Default::default() }).await;
        assert_eq!(is_former_store_proven(&manager).await, failure.is_none());
        manager.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_and_followers_set_a_store_aside_whose_records_a_recovery_has_discarded() {
    for leads in [true, false] {
        let worker = Worker::with_store_at(Lsn::ZERO).await;
        worker.node.place_partition(true).await;
        let manager = worker.start();
        until(&manager, |status| status.role == PartitionRole::Leader && status.applied > Lsn::ZERO).await;
        assert_eq!(worker.stores.bytes_set_aside(), 0);
        worker.discard_log(leads).await;
        let store = manager.reader(PARTITION).unwrap();
        until(&manager, |status| store.history() == Epoch(2) || status.role == PartitionRole::Stopped).await;
        assert!(worker.stores.bytes_set_aside() > 0, "{:?}", status(&manager));
        manager.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_completes_an_interrupted_rebuild_before_it_follows() {
    let worker = Worker::with_store_at(Lsn(5)).await;
    let mut store = worker.stores.partition(PARTITION).unwrap();
    store.begin_load().unwrap();
    store.finish_load(Lsn(20), Epoch(0)).unwrap();
    drop(store);
    worker.node.place_partition(false).await;
    let manager = worker.start();
    until(&manager, |status| status.role == PartitionRole::Follower).await;
    assert_eq!(status(&manager).applied, Lsn(20));
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_whose_position_is_lost_does_not_follow_from_the_first_record() {
    let mut worker = Worker::with_store_at(Lsn(5)).await;
    let folder = worker.stores.dir().to_owned();
    drop(worker.stores);
    let mut files = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    fs::remove_file(files.find(|file| file.extension() == Some("sst".as_ref())).unwrap()).unwrap();
    worker.stores = PartitionStores::open(folder, StoreOptions::default()).unwrap();
    worker.node.place_partition(false).await;
    let manager = worker.start();
    until(&manager, |status| status.damage.is_some()).await;
    assert_eq!(status(&manager).role, PartitionRole::Stopped);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_from_before_the_start_of_a_node_does_not_decide_on_its_stores() {
    let worker = Worker::with_store_at(Lsn(5)).await;
    let own = worker.node.incarnation();
    worker.node.place_partition(false).await;
    worker.register(Generation(own.generation.0 - 1)).await;
    let manager = worker.start();

    let as_learner = PartitionEntry { replicas: vec![OTHER], next: vec![own.node], ..PartitionEntry::default() };
    worker.node.place(as_learner).await;
    worker.register(own.generation).await;
    assert!(!is_former_store_proven(&manager).await);
    manager.stop().await;
}
