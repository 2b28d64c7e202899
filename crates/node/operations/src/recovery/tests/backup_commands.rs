//! Which backups the commands of an operator delete, or let the schedule delete.

use std::sync::Arc;

use abide_metadata::{ClusterDocument, keys};
use abide_node_status::backup_schedule::{Event, Schedule};
use abide_processor::{Dependencies, PartitionManager, ProcessorOptions};
use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_rpc::proto::snapshots::{
    BackupProgress, CreateBackupRequest, DeleteBackupRequest, PlanRestoreRequest, SetBackupScheduleRequest,
    VerifyBackupRequest,
};
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_snapshots::Backups;
use abide_types::NodeIncarnation;
use futures::StreamExt as _;
use tokio::sync::watch;
use tonic::{Code, Response, Status, Streaming};

use super::backups::{back_up, damage, restore, url};
use super::losses::{NONE_LEFT, loss};
use super::scripted::Cluster;

const FOLDER: &str = "backups";

async fn steps(response: Result<Response<Streaming<BackupProgress>>, Status>) -> Vec<Step> {
    response.unwrap().into_inner().map(|progress| progress.unwrap().step.unwrap()).collect().await
}

async fn stored(cluster: &Cluster) -> Vec<String> {
    let backups = Backups::at(cluster.repository.destination(&url(cluster, FOLDER)).unwrap());
    backups.list().await.unwrap().into_iter().map(|backup| backup.id).collect()
}

fn schedule(cluster: &Cluster) -> Schedule {
    Schedule::of(&cluster.view()).unwrap()
}

async fn set_last_backup(cluster: &Cluster, id: &str) {
    let url = url(cluster, FOLDER);
    cluster.change(|schedule: &mut Schedule| _ = schedule.note(&url, id, Event::Created { at: 1 })).await;
}

#[tokio::test]
async fn a_dry_run_deletes_nothing_and_warns_of_the_backup_that_the_cluster_was_restored_from() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    restore(&cluster, &back_up(&cluster, FOLDER, cluster.id(), cluster.export(10, 2)).await).await;
    back_up(&cluster, FOLDER, cluster.id(), cluster.export(20, 2)).await;
    for (id, warns) in [("10", true), ("20", false)] {
        let request = DeleteBackupRequest { url: url(&cluster, FOLDER), id: id.to_owned(), dry_run: true };
        let shown = steps(cluster.snapshots_client().delete_backup(request).await).await;
        assert_eq!(matches!(&shown[0], Step::Doing(text) if text.contains("restored from this backup")), warns);
    }
    assert_eq!(stored(&cluster).await, ["10", "20"]);
}

#[tokio::test]
async fn a_deleted_or_damaged_backup_no_longer_counts_as_the_last_one() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let damaged = back_up(&cluster, FOLDER, cluster.id(), cluster.export(10, 2)).await;
    let deleted = back_up(&cluster, FOLDER, cluster.id(), cluster.export(20, 2)).await;
    set_last_backup(&cluster, &deleted.backup).await;
    let request = DeleteBackupRequest { url: deleted.url, id: deleted.backup, dry_run: false };
    steps(cluster.snapshots_client().delete_backup(request).await).await;
    assert_eq!(stored(&cluster).await, ["10"]);
    assert_eq!(schedule(&cluster).last_backup(), None);

    set_last_backup(&cluster, &damaged.backup).await;
    damage(&damaged);
    let request = VerifyBackupRequest { url: damaged.url, id: damaged.backup };
    let shown = steps(cluster.snapshots_client().verify_backup(request).await).await;
    assert!(matches!(shown.last(), Some(Step::Failed(_))), "{shown:?}");
    assert_eq!(schedule(&cluster).last_backup(), None);
}

#[tokio::test]
async fn a_schedule_keeps_fewer_backups_only_if_the_operator_names_a_number() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    for lsn in [10, 20, 30] {
        back_up(&cluster, FOLDER, cluster.id(), cluster.export(lsn, 2)).await;
    }
    // Returns the number of backups to keep, and of those that the next run deletes.
    let set = async |keep: Option<u32>| {
        let request = SetBackupScheduleRequest {
            url: url(&cluster, FOLDER),
            every_ms: 1000,
            keep: keep.unwrap_or(2),
            is_keep_omitted: keep.is_none(),
        };
        let reply = cluster.snapshots_client().set_backup_schedule(request).await.ok()?;
        Some((schedule(&cluster).keep().unwrap(), reply.into_inner().surplus))
    };
    assert_eq!(set(None).await, Some((3, 0)));
    assert_eq!(set(Some(9)).await, Some((9, 0)));
    assert_eq!(set(None).await, Some((9, 0)));
    assert_eq!(set(Some(1)).await, Some((1, 2)));
    assert_eq!(set(Some(0)).await, None);
}

#[tokio::test]
async fn the_backup_of_an_operator_does_not_belong_to_the_schedule() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    // Without partitions, a backup needs no leaders.
    cluster.change(|document: &mut ClusterDocument| document.partitions = 0).await;
    start_routing(&cluster);
    let request = CreateBackupRequest { url: url(&cluster, FOLDER) };
    let shown = steps(cluster.snapshots_client().create_backup(request).await).await;
    assert!(matches!(shown.last(), Some(Step::Done(backup)) if !backup.scheduled), "{shown:?}");
}

#[tokio::test]
async fn a_deletion_without_an_id_does_not_mean_the_latest_backup() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let backup = back_up(&cluster, FOLDER, cluster.id(), cluster.export(10, 2)).await;
    let request = DeleteBackupRequest { url: backup.url, id: String::new(), dry_run: false };
    assert_eq!(cluster.snapshots_client().delete_backup(request).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(stored(&cluster).await, ["10"]);
}

#[tokio::test]
async fn a_schedule_cannot_replace_its_backups_more_often_than_once_a_second() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let backup = back_up(&cluster, FOLDER, cluster.id(), cluster.export(10, 2)).await;
    let request = SetBackupScheduleRequest { url: backup.url, every_ms: 999, keep: 2, is_keep_omitted: false };
    let refusal = cluster.snapshots_client().set_backup_schedule(request).await.unwrap_err();
    assert_eq!(refusal.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_restored_cluster_is_paused_only_on_request() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let backup = back_up(&cluster, FOLDER, cluster.id(), cluster.export(10, 2)).await;
    for paused in [false, true] {
        let request = PlanRestoreRequest { url: backup.url.clone(), id: backup.backup.clone(), paused };
        let plan = cluster.snapshots_client().plan_restore(request).await.unwrap().into_inner();
        assert_eq!(plan.documents.iter().any(|document| document.key == keys::PAUSED), paused);
    }
}

/// Gives the node a client for partitions, which has no connections.
fn start_routing(cluster: &Cluster) {
    let member = cluster.member();
    let node = member.joined.node;
    let generation = member.joined.generation;
    let dependencies = Dependencies {
        node: NodeIncarnation { node, generation },
        partitions: 1,
        fabric: Fabric::new(Identity { fingerprint: 1, node, generation }, FabricOptions::default()),
        metadata: member.metadata.clone(),
        log: member.log.clone(),
        schema: watch::channel(Arc::default()).1,
        options: ProcessorOptions::default(),
        snapshots: cluster.repository.clone(),
        disk_full: Arc::new(|| false),
        fatal: Arc::new(|reason| panic!("{reason}")),
    };
    member.processors.get_or_init(|| PartitionManager::start(dependencies, None));
}
