//! Which backup a plan is compared with, and when a restored cluster can continue from its backup.

use std::sync::Arc;

use abide_metadata::keys;
use abide_processor::RestoreSource;
use abide_rpc::proto::recovery::BackupsSurvey;
use abide_snapshots::{Backups, ClusterId, NewSnapshot};
use serde_json::json;

use super::losses::Fact::*;
use super::losses::{NONE_LEFT, loss};
use super::scripted::{Cluster, PARTITION};
use crate::recovery::backups;

#[tokio::test]
async fn the_latest_intact_backup_of_the_own_history_is_found() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let other = ClusterId::new("other", 9);
    restore(&cluster, &back_up(&cluster, "b", other.clone(), cluster.export(10, 2)).await).await;
    back_up(&cluster, "b", other, cluster.export(90, 2)).await;
    assert_eq!(end(&cluster).await, 11);

    back_up(&cluster, "a", cluster.add_former_id().await, cluster.export(20, 2)).await;
    assert_eq!(end(&cluster).await, 21);

    let latest = back_up(&cluster, "a", cluster.id(), cluster.export(30, 2)).await;
    assert_eq!(end(&cluster).await, 31);

    damage(&latest);
    assert_eq!(end(&cluster).await, 21);
    assert!(survey(&cluster).await.problems[0].starts_with("the backup 30 is damaged"));
}

#[tokio::test]
async fn a_backup_counts_only_up_to_the_cut_of_a_later_recovery() {
    let cluster = Cluster::start(loss(&[RecoveredAt(60)])).await;
    restore(&cluster, &back_up(&cluster, "b", ClusterId::new("other", 9), cluster.export(70, 9)).await).await;
    assert_eq!(end(&cluster).await, 60);
    back_up(&cluster, "a", cluster.id(), cluster.export(80, 2)).await;
    assert_eq!(end(&cluster).await, 60);
    back_up(&cluster, "a", cluster.id(), cluster.export(90, 4)).await;
    assert_eq!(end(&cluster).await, 91);
}

#[tokio::test]
async fn the_restored_backup_is_a_copy_unless_it_is_damaged_or_has_discarded_records() {
    let cluster = Cluster::start(loss(&[RecoveredAt(70)])).await;
    let origin = back_up(&cluster, "a", ClusterId::new("other", 9), cluster.export(70, 9)).await;
    restore(&cluster, &origin).await;
    assert_eq!(cluster.plan().await.ends, [1]);
    cluster.reset(loss(&[RecoveredAt(71)])).await;
    assert_eq!(cluster.plan().await.ends, [71]);
    damage(&origin);
    assert_eq!(cluster.plan().await.ends, [1]);
}

fn url(cluster: &Cluster, folder: &str) -> String {
    format!("file://{}", cluster.directory.path().join(folder).display())
}

/// Lists the folder `a`, and the destinations that the metadata knows.
async fn survey(cluster: &Cluster) -> BackupsSurvey {
    backups::survey(&cluster.repository, &cluster.view(), &[url(cluster, "a")]).await
}

/// The first record that the latest backup lacks.
async fn end(cluster: &Cluster) -> u64 {
    survey(cluster).await.latest.unwrap().ends[0]
}

/// Stores a backup whose ID and time are the LSN of `export`.
async fn back_up(cluster: &Cluster, folder: &str, owner: ClusterId, export: NewSnapshot) -> RestoreSource {
    let url = url(cluster, folder);
    let backups = Backups::at(cluster.repository.destination(&url).unwrap());
    let (snapshot, _) = backups.store(&owner, PARTITION, export, &Arc::default()).await.unwrap();
    let id = snapshot.lsn.to_string();
    let manifest = json!({
        "format": 1,
        "id": id,
        "cluster": owner,
        "partitions": 1,
        "version": "0.6.0",
        "created_at": snapshot.created_at,
        "snapshots": [{ "partition": 0, "snapshot": snapshot }],
        "documents": [],
    });
    backups.finish(&serde_json::from_value(manifest).unwrap()).await.unwrap();
    RestoreSource { url, backup: id, cluster: owner, partitions: 1, snapshot }
}

async fn restore(cluster: &Cluster, origin: &RestoreSource) {
    cluster.put(keys::origin(PARTITION), serde_json::to_vec(origin).unwrap()).await;
}

/// Deletes the files of all backups that have the same destination and owner.
fn damage(backup: &RestoreSource) {
    let root = backup.url.strip_prefix("file://").unwrap();
    std::fs::remove_dir_all(format!("{root}/backup-data/{}/0/files", backup.cluster.fingerprint)).unwrap();
}
