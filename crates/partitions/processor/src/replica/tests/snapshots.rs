//! Which snapshots a replica loads.

use std::fs;

use abide_metadata::{ClusterDocument, keys};
use abide_partition_store::{Export, PartitionStore};
use abide_snapshots::{ClusterId, OwnSnapshots, SnapshotRef};
use abide_types::{Epoch, Lsn, PartitionId};
use serde_json::json;
use tokio::sync::oneshot;

use super::{host, repair};
use crate::replica::restore::origin;
use crate::snapshots::{RestoreSource, SnapshotAuthor, SnapshotOptions, cluster_id};
use crate::test_node::{Disk, PARTITION, TestNode, chain, content, incarnation, nodes, recovered, write};

const AUTHOR: SnapshotAuthor = SnapshotAuthor { epoch: Epoch(3), node: 1, partitions: 1 };
/// The folder of a backup that has the same layout as a destination for snapshots.
const SHELF: &str = "backup-data/0000000000000000";

/// The only replica and leader of a partition, whose store ends at record 5 and whose log is lost.
struct Restoring {
    node: TestNode,
    store: PartitionStore,
    /// A state after record 9, which knows the recovery of epoch 2.
    export: Export,
    url: String,
    disk: Disk,
}

impl Restoring {
    async fn new() -> Self {
        let disk = Disk::new();
        let url = format!("file://{}/backup", disk.dir.path().display());
        let node =
            TestNode::with(SnapshotOptions { destination: Some(format!("{url}/{SHELF}")), ..Default::default() });
        node.place(|entry| {
            entry.epoch = AUTHOR.epoch;
            entry.replicas = nodes(&[1]);
            entry.leader = Some(incarnation(1));
        });
        let mut store = disk.store();
        store.set_history(Epoch(2));
        write(&mut store, Lsn(9), "snapshot");
        let (done, export) = oneshot::channel();
        store.begin_export(disk.dir.path().join("export"), |export| drop(done.send(export))).unwrap();
        let export = export.await.unwrap().unwrap();
        store.begin_empty().unwrap();
        write(&mut store, Lsn(5), "own");
        Self { node, store, export, url, disk }
    }

    fn cluster(&self) -> ClusterId {
        cluster_id(&self.node.context.view()).unwrap()
    }

    /// Uploads the export as a part of a backup. Like a snapshot of version 0.4.0, it has no evidence of its history.
    async fn upload(&self, author: SnapshotAuthor) -> SnapshotRef {
        let repository = &self.node.context.snapshots;
        repository.back_up(&self.url, &self.cluster(), PARTITION, &self.export, author).await.unwrap().0
    }

    /// Lists `snapshots` as the retained ones.
    fn retain(&self, snapshots: &[&SnapshotRef]) {
        let list = json!({"format": 1, "cluster": self.cluster(), "partition": 0, "epoch": 3, "retained": snapshots});
        fs::write(self.disk.dir.path().join(format!("backup/{SHELF}/0/latest.json")), list.to_string()).unwrap();
    }

    /// Makes the export the only retained snapshot, and records it as the cluster's own.
    async fn publish(&self, author: SnapshotAuthor) -> SnapshotRef {
        let snapshot = self.upload(author).await;
        self.retain(&[&snapshot]);
        let own = OwnSnapshots { ids: vec![snapshot.id.clone()] };
        self.node.set_document(&keys::snapshots(PARTITION), serde_json::to_vec(&own).unwrap());
        snapshot
    }

    /// The content of the store after an attempt to replace it.
    async fn repaired(&mut self) -> String {
        repair(&self.node, &mut self.store).await;
        content(&self.store)
    }
}

#[tokio::test]
async fn an_own_snapshot_is_loaded_only_if_its_files_fit_the_cluster_the_log_and_the_disk() {
    let mut test = Restoring::new().await;
    test.publish(SnapshotAuthor { partitions: 2, ..AUTHOR }).await;
    assert_eq!(test.repaired().await, "5: own", "another number of partitions");
    test.export.applied = Lsn(10);
    test.publish(AUTHOR).await;
    assert_eq!(test.repaired().await, "5: own", "the files end at another record");

    test.export.applied = Lsn(9);
    test.publish(AUTHOR).await;
    let known = recovered(&chain(&[(1, &[1])]), Lsn(7));
    test.node.set_chain(recovered(&known, Lsn(9)));
    assert_eq!(test.repaired().await, "5: own", "a later recovery has discarded record 9");
    test.node.set_chain(known);
    test.node.set_disk_full(true);
    assert_eq!(test.repaired().await, "5: own");
    test.node.set_disk_full(false);
    assert_eq!(test.repaired().await, "9: snapshot");
    assert_eq!(test.store.history(), Epoch(2));

    write(&mut test.store, Lsn(10), "later");
    assert_eq!(test.repaired().await, "10: later snapshot", "the log lacks record 10");
}

#[tokio::test]
async fn a_snapshot_without_evidence_is_loaded_only_by_a_leader_that_reaches_a_quorum() {
    let mut test = Restoring::new().await;
    test.retain(&[&test.upload(AUTHOR).await]);
    test.node.place(|entry| entry.replicas = nodes(&[1, 2, 3]));
    test.node.connect(4).await;
    assert_eq!(test.repaired().await, "5: own");
    test.node.connect(2).await;
    test.node.place(|entry| entry.leader = Some(incarnation(2)));
    assert_eq!(test.repaired().await, "5: own");
    test.node.place(|entry| entry.leader = Some(incarnation(1)));
    assert_eq!(test.repaired().await, "9: snapshot");
}

#[tokio::test]
async fn a_snapshot_without_evidence_yields_to_each_other_source() {
    let mut test = Restoring::new().await;
    let unproven = test.upload(AUTHOR).await;
    let unusable = test.publish(SnapshotAuthor { partitions: 2, ..AUTHOR }).await;
    test.retain(&[&unproven, &unusable]);
    assert_eq!(test.repaired().await, "5: own", "an own snapshot exists");

    test.retain(&[&unproven]);
    let mut source = test.disk.stores.partition(PartitionId(1)).unwrap();
    write(&mut source, Lsn(6), "peer");
    host(&test.node.connect(2).await, &source);
    test.node.place(|entry| entry.replicas = nodes(&[1, 2]));
    assert_eq!(test.repaired().await, "6: peer");

    test.node.place(|entry| entry.replicas = nodes(&[1]));
    test.node.set_chain(chain(&[(1, &[1])]));
    test.node.log.store(Epoch(1), 1..7, Lsn(7));
    assert_eq!(test.repaired().await, "0:", "the log is complete");
}

#[tokio::test]
async fn a_snapshot_of_another_history_is_not_even_the_last_resort() {
    let mut test = Restoring::new().await;
    test.retain(&[&test.upload(SnapshotAuthor { epoch: AUTHOR.epoch.next(), ..AUTHOR }).await]);
    assert_eq!(test.repaired().await, "5: own");
    test.retain(&[&test.upload(AUTHOR).await]);
    assert_eq!(test.repaired().await, "9: snapshot");
}

#[tokio::test]
async fn a_restored_backup_knows_no_recovery_of_the_new_log_and_ends_with_one_that_discards_it() {
    let mut test = Restoring::new().await;
    let snapshot = test.upload(AUTHOR).await;
    let source = RestoreSource {
        url: test.url.clone(),
        backup: String::new(),
        cluster: test.cluster(),
        ancestors: [].into(),
        partitions: 1,
        snapshot,
    };
    test.node.set_document(&keys::origin(PARTITION), serde_json::to_vec(&source).unwrap());
    assert_eq!(test.repaired().await, "9: snapshot");
    assert_eq!(test.store.history(), Epoch(0));
    write(&mut test.store, Lsn(10), "later");
    assert_eq!(test.repaired().await, "10: later snapshot", "the log lacks record 10");

    let log = chain(&[(10, &[1])]);
    test.node.set_chain(recovered(&log, Lsn(10)));
    assert_eq!(origin(&test.node.context, PARTITION), Some(source));
    test.node.set_chain(recovered(&log, Lsn::FIRST));
    assert_eq!(origin(&test.node.context, PARTITION), None);
}

#[tokio::test]
async fn after_a_recovery_of_the_metadata_only_a_recorded_snapshot_is_loaded() {
    let mut test = Restoring::new().await;
    let forgotten = test.upload(SnapshotAuthor { epoch: AUTHOR.epoch.next(), ..AUTHOR }).await;
    let recorded = test.publish(AUTHOR).await;
    let former_fingerprints = vec![test.cluster().fingerprint];
    test.node.set_cluster(ClusterDocument { fingerprint: 2, former_fingerprints, ..Default::default() });
    test.retain(&[&forgotten]);
    assert_eq!(test.repaired().await, "5: own");

    test.retain(&[&recorded]);
    assert_eq!(test.repaired().await, "9: snapshot");
}

#[tokio::test]
async fn an_older_snapshot_takes_the_place_of_an_unusable_one() {
    let mut test = Restoring::new().await;
    let older = test.upload(AUTHOR).await;
    let unusable = test.upload(SnapshotAuthor { partitions: 2, ..AUTHOR }).await;
    test.retain(&[&older, &unusable]);
    let own = OwnSnapshots { ids: vec![older.id, unusable.id] };
    test.node.set_document(&keys::snapshots(PARTITION), serde_json::to_vec(&own).unwrap());
    assert_eq!(test.repaired().await, "9: snapshot");
}
