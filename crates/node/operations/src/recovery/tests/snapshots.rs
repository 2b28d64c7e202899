//! Which snapshots a recovery continues from, and when the repository stops it.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use abide_metadata::keys;
use abide_processor::{SnapshotOptions, SnapshotRepository, own_snapshots};
use abide_rpc::proto::recovery::{PartitionCopy, SnapshotCopies};
use abide_snapshots::{
    Backups, ClusterId, OwnSnapshots, PartitionSnapshots, Pointer, RecordSnapshots, RepositoryError, SnapshotRef,
};
use abide_types::{Epoch, PartitionId};
use futures::future::BoxFuture;

use super::backups::decay;
use super::losses::Fact::*;
use super::losses::{NONE_LEFT, ONE_LEFT, loss, two_partitions};
use super::scripted::{Cluster, PARTITION};

#[tokio::test]
async fn a_snapshot_counts_only_if_it_is_recorded_intact_and_not_discarded() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let snapshot = publish(&cluster, cluster.id(), PARTITION).await;
    assert_eq!(best(&cluster).await, None);
    record(&cluster, &snapshot.id).await;
    assert!(best(&cluster).await.unwrap().is_proven);

    cluster.reset(loss(&[RecoveredAt(70), Empty(4), Empty(5)])).await;
    assert_eq!(best(&cluster).await, None);

    cluster.reset(loss(NONE_LEFT)).await;
    decay(&folder(&cluster).join("files"));
    assert_eq!(best(&cluster).await, None);
    fs::remove_dir_all(folder(&cluster).join("files")).unwrap();
    assert_eq!(best(&cluster).await, None);
}

#[tokio::test]
async fn a_snapshot_that_recovered_metadata_has_forgotten_is_proven_by_the_confirmation() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let snapshot = publish(&cluster, cluster.add_former_id().await, PARTITION).await;
    record(&cluster, "earlier").await;
    assert!(!best(&cluster).await.unwrap().is_proven);
    cluster.carry_out(&cluster.plan().await).await.unwrap();
    assert_eq!(cluster.cuts(), [71]);
    assert_eq!(own_snapshots(&cluster.view(), PARTITION).ids, ["earlier", &snapshot.id]);
}

#[tokio::test]
async fn a_snapshot_of_a_version_that_recorded_none_has_no_proof() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    // The snapshots in backups still have that format.
    let backups = Backups::at(cluster.repository.destination(cluster.repository.url().unwrap()).unwrap());
    let (snapshot, _) = backups.store(&cluster.id(), PARTITION, cluster.export(70, 2), &Arc::default()).await.unwrap();
    let stored = format!("snapshots/backup-data/{}/0", cluster.id().fingerprint);
    fs::rename(cluster.directory.path().join(stored), folder(&cluster)).unwrap();
    let pointer = Pointer { format: 1, cluster: cluster.id(), partition: 0, epoch: 2, retained: vec![snapshot] };
    fs::write(folder(&cluster).join("latest.json"), serde_json::to_vec(&pointer).unwrap()).unwrap();
    assert!(!best(&cluster).await.unwrap().is_proven);
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_read_does_not_count_as_damaged() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let snapshot = publish(&cluster, cluster.id(), PARTITION).await;
    let path = folder(&cluster).join(&snapshot.folder).join("metadata.json");
    fs::remove_file(&path).unwrap();
    // A link to itself causes an I/O error for every user.
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(cluster.plan().await.repository_problem.starts_with("cannot read the snapshots of partition 0"));
}

#[tokio::test]
async fn a_repository_without_the_recorded_snapshots_stops_a_confirmed_plan() {
    let mut cluster = Cluster::start(loss(ONE_LEFT)).await;
    let plan = cluster.plan().await;
    record(&cluster, "unmounted").await;
    assert!(cluster.carry_out(&plan).await.unwrap_err().contains("the cluster has recorded snapshots"));
    assert!(cluster.cuts().is_empty());
    cluster.options.without_snapshots = true;
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![0]));
}

#[tokio::test]
async fn a_node_without_a_repository_asks_the_workers() {
    let mut cluster = Cluster::start(loss(NONE_LEFT)).await;
    let options = SnapshotOptions { staging: cluster.directory.path().join("staging"), ..SnapshotOptions::default() };
    cluster.repository = SnapshotRepository::open(options).unwrap();
    let copies = vec![PartitionCopy { applied: 70, ..PartitionCopy::default() }];
    cluster.script().snapshots.partitions = vec![SnapshotCopies { copies, ..SnapshotCopies::default() }];
    cluster.listen(cluster.server(5));
    assert_eq!(cluster.plan().await.ends, [71]);
}

#[tokio::test]
async fn an_intact_partition_does_not_take_the_snapshots_of_the_next_one() {
    let cluster =
        Cluster::start(two_partitions(&[Log(1, 1..90), Leads(1), Log(2, 1..90)], &[Empty(1), Empty(2)])).await;
    let snapshot = publish(&cluster, cluster.add_former_id().await, PartitionId(1)).await;
    let plan = cluster.plan().await;
    assert_eq!(plan.ends, [90, 71]);
    assert_eq!(cluster.carry_out(&plan).await, Ok(vec![1]));
    assert_eq!(own_snapshots(&cluster.view(), PartitionId(1)).ids, [snapshot.id]);
}

#[tokio::test]
async fn each_partition_is_compared_with_the_snapshots_that_were_recorded_for_it() {
    let cluster = Cluster::start(two_partitions(NONE_LEFT, NONE_LEFT)).await;
    for partition in [PARTITION, PartitionId(1)] {
        record_all(&cluster, partition, &["unmounted"]).await;
        let problem = cluster.plan().await.repository_problem;
        assert!(problem.starts_with(&format!("cannot read the snapshots of partition {partition}")), "{problem}");
        record_all(&cluster, partition, &[]).await;
    }
    let snapshot = publish(&cluster, cluster.id(), PartitionId(1)).await;
    record_all(&cluster, PartitionId(1), &[&snapshot.id]).await;
    assert_eq!(cluster.plan().await.ends, [1, 71]);
}

#[tokio::test]
async fn a_damaged_snapshot_hides_neither_an_older_nor_a_newer_one() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let older = publish_at(&cluster, cluster.id(), PARTITION, 60).await;
    let newer = publish_at(&cluster, cluster.id(), PARTITION, 70).await;
    record_all(&cluster, PARTITION, &[&older.id, &newer.id]).await;
    for (damaged, intact) in [(&older, &newer), (&newer, &older)] {
        let path = folder(&cluster).join(&damaged.folder).join("metadata.json");
        let content = fs::read(&path).unwrap();
        fs::write(&path, "damage").unwrap();
        assert_eq!(best(&cluster).await.unwrap().name, intact.id);
        fs::write(&path, content).unwrap();
    }
}

async fn best(cluster: &Cluster) -> Option<PartitionCopy> {
    let mut plan = cluster.plan().await;
    assert_eq!(plan.repository_problem, "");
    plan.partitions.remove(0).best
}

fn folder(cluster: &Cluster) -> PathBuf {
    cluster.directory.path().join("snapshots/0")
}

async fn record(cluster: &Cluster, id: &str) {
    record_all(cluster, PARTITION, &[id]).await;
}

async fn record_all(cluster: &Cluster, partition: PartitionId, ids: &[&str]) {
    let own = OwnSnapshots { ids: ids.iter().map(|id| (*id).to_owned()).collect() };
    cluster.put(keys::snapshots(partition), serde_json::to_vec(&own).unwrap()).await;
}

/// Publishes a snapshot of record 70, which the metadata does not know.
async fn publish(cluster: &Cluster, owner: ClusterId, partition: PartitionId) -> SnapshotRef {
    publish_at(cluster, owner, partition, 70).await
}

/// Like [`publish`], for any record. The previous snapshot is retained.
async fn publish_at(cluster: &Cluster, owner: ClusterId, partition: PartitionId, lsn: u64) -> SnapshotRef {
    let destination = cluster.repository.destination(cluster.repository.url().unwrap()).unwrap();
    let snapshots = PartitionSnapshots::new(&destination, owner, partition);
    snapshots.publish(cluster.export(lsn, 2), &Arc::default(), &OtherMetadata, 2, false).await.unwrap().snapshot
}

struct OtherMetadata;

impl RecordSnapshots for OtherMetadata {
    fn record<'a>(
        &'a self,
        _: PartitionId,
        _: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        let ids = retained.iter().map(|snapshot| snapshot.id.clone()).chain([id.to_owned()]).collect();
        Box::pin(async move { Ok(OwnSnapshots { ids }) })
    }
}
