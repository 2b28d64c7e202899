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
    publish(&cluster, cluster.add_former_id().await, PartitionId(1)).await;
    assert_eq!(cluster.plan().await.ends, [90, 71]);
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
    let own = OwnSnapshots { ids: vec![id.to_owned()] };
    cluster.put(keys::snapshots(PARTITION), serde_json::to_vec(&own).unwrap()).await;
}

/// Publishes a snapshot of record 70, which the metadata does not know.
async fn publish(cluster: &Cluster, owner: ClusterId, partition: PartitionId) -> SnapshotRef {
    let destination = cluster.repository.destination(cluster.repository.url().unwrap()).unwrap();
    let snapshots = PartitionSnapshots::new(&destination, owner, partition);
    snapshots.publish(cluster.export(70, 2), &Arc::default(), &OtherMetadata, 1, false).await.unwrap().snapshot
}

struct OtherMetadata;

impl RecordSnapshots for OtherMetadata {
    fn record<'a>(
        &'a self,
        _: PartitionId,
        _: Epoch,
        id: &'a str,
        _: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        Box::pin(async move { Ok(OwnSnapshots { ids: vec![id.to_owned()] }) })
    }
}
