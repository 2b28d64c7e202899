//! What a node checks before it uploads an export, and when it reads the list of snapshots.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use abide_metadata::{Txn, View, keys};
use abide_partition_store::{Export, PartitionStores, StoreOptions};
use abide_snapshots::{Pointer, Provenance, Saved, SnapshotRef};
use abide_types::{Epoch, Lsn, PartitionId};

use super::{Cluster, recovered_chain};
use crate::snapshots::export::Staged;
use crate::snapshots::{
    SnapshotAuthor, SnapshotError, SnapshotOptions, SnapshotRecords, SnapshotRepository, addresses, read_retained,
};

const PARTITION: PartitionId = PartitionId(0);
const AUTHOR: SnapshotAuthor = SnapshotAuthor { epoch: Epoch(1), node: 1, partitions: 2 };

/// A node that has exported a store with several blocks of rows.
struct Node {
    repository: Arc<SnapshotRepository>,
    export: Export,
    _staged: Staged,
    cluster: Cluster,
}

impl Node {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let staging = cluster.directory.path().join("staging");
        let options = SnapshotOptions { destination: Some(cluster.url()), staging, ..SnapshotOptions::default() };
        let repository = SnapshotRepository::open(options).unwrap();
        let stores = PartitionStores::open(cluster.directory.path().join("stores"), StoreOptions::default());
        let mut store = stores.unwrap().partition(PARTITION).unwrap();
        for row in 0..2000 {
            store.put(format!("\x07{row}").into_bytes(), row.to_string().repeat(30).into_bytes());
        }
        store.set_applied(Lsn(1));
        let (_, exporting) = repository.begin_export(&mut store, 1).unwrap();
        let (export, _staged) = exporting.done().await.unwrap();
        Self { repository, export, _staged, cluster }
    }

    fn damage_export(&self) {
        let table = self.export.files.iter().rfind(|name| name.ends_with(".sst")).unwrap();
        let file = File::options().write(true).open(self.export.dir.join(table)).unwrap();
        file.write_all_at(b"damage", file.metadata().unwrap().len() / 2).unwrap();
    }

    async fn publish(&self) -> Result<Saved, SnapshotError> {
        let metadata = self.cluster.metadata.clone();
        let snapshots = self.repository.snapshots_of(&metadata.view(), PARTITION).unwrap();
        self.repository.publish(snapshots, &SnapshotRecords(metadata), &self.export, AUTHOR).await
    }

    async fn back_up(&self, author: SnapshotAuthor) -> Result<(SnapshotRef, u64), SnapshotError> {
        self.repository.back_up(&self.cluster.url(), &self.cluster.id(), PARTITION, &self.export, author).await
    }

    /// The provenance of the first retained snapshot.
    async fn provenance(&self) -> Result<Provenance, SnapshotError> {
        let view = self.cluster.server.view();
        let snapshots = self.repository.snapshots_of(&view, PARTITION).unwrap();
        Ok(read_retained(&snapshots, &view, PARTITION).await?.snapshots[0].1)
    }
}

#[tokio::test]
async fn a_file_that_the_disk_has_damaged_enters_no_snapshot() {
    let node = Node::start().await;
    node.damage_export();
    assert!(matches!(node.publish().await, Err(SnapshotError::Unreadable(_))));
}

#[tokio::test]
async fn a_backup_finds_damage_in_a_file_that_has_passed_earlier_checks() {
    let node = Node::start().await;
    node.publish().await.unwrap();
    node.back_up(AUTHOR).await.unwrap();
    node.damage_export();
    assert!(matches!(node.back_up(AUTHOR).await, Err(SnapshotError::Unreadable(_))));
}

#[tokio::test]
async fn a_failed_read_says_nothing_about_the_history_of_a_snapshot() {
    let node = Node::start().await;
    let folder = node.publish().await.unwrap().snapshot.folder;
    assert_eq!(node.provenance().await.unwrap(), Provenance::Own);
    let document = node.cluster.directory.path().join("0").join(folder).join("metadata.json");
    fs::remove_file(&document).unwrap();
    assert_eq!(node.provenance().await.unwrap(), Provenance::Unproven);
    // Reading a directory fails, as a request to an object store can.
    fs::create_dir(&document).unwrap();
    node.provenance().await.unwrap_err();
}

#[tokio::test]
async fn an_unrecorded_snapshot_of_an_epoch_that_was_not_granted_is_foreign() {
    let node = Node::start().await;
    // The snapshot of a backup is unrecorded, like one of version 0.4.0.
    let (snapshot, _) = node.back_up(SnapshotAuthor { epoch: Epoch(2), ..AUTHOR }).await.unwrap();
    let cluster = node.cluster.id();
    let root = node.cluster.directory.path();
    fs::rename(root.join(format!("backup-data/{}/0", cluster.fingerprint)), root.join("0")).unwrap();
    let pointer = Pointer { format: 1, cluster, partition: 0, epoch: 2, retained: vec![snapshot] };
    fs::write(root.join("0/latest.json"), serde_json::to_vec(&pointer).unwrap()).unwrap();
    assert_eq!(node.provenance().await.unwrap(), Provenance::Foreign);
    node.cluster.grant(Epoch(2)).await;
    assert_eq!(node.provenance().await.unwrap(), Provenance::Unproven);
}

#[tokio::test]
async fn a_snapshot_stays_discarded_after_a_further_recovery() {
    let node = Node::start().await;
    node.publish().await.unwrap();
    let chain = recovered_chain(&[(Epoch(2), Lsn(1)), (Epoch(3), Lsn(5))]);
    node.cluster.commit(Txn::new().put(keys::log(PARTITION), chain)).await;
    assert_eq!(node.provenance().await.unwrap(), Provenance::Discarded);
}

#[tokio::test]
async fn a_node_retains_the_configured_number_of_snapshots() {
    let mut node = Node::start().await;
    Arc::get_mut(&mut node.repository).unwrap().options.num_retained = 2;
    for (applied, oldest) in [(1, 1), (2, 1), (3, 2)] {
        node.export.applied = Lsn(applied);
        assert_eq!(node.publish().await.unwrap().snapshot_lsn, Lsn(oldest));
    }
}

#[tokio::test]
async fn the_address_of_a_replaced_server_counts_only_after_its_return() {
    let cluster = Cluster::start().await;
    let mut view = View::clone(&cluster.metadata.view());
    let all = addresses(&view);
    assert_eq!(all.len(), 1);
    Arc::make_mut(view.cluster.as_mut().unwrap()).former_addresses.clone_from(&all);
    assert_eq!(addresses(&view), all);
    let mut without_servers = view.clone();
    Arc::make_mut(&mut without_servers.nodes).nodes.values_mut().for_each(|node| node.roles.clear());
    assert!(addresses(&without_servers).is_empty());
    Arc::make_mut(&mut view.nodes).nodes.values_mut().for_each(|node| node.directory = 0);
    assert!(addresses(&view).is_empty());
}
