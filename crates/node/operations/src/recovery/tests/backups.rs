//! Which backup a plan is compared with, and when a restored cluster can continue from its backup.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use abide_metadata::keys;
use abide_node_status::backup_schedule::{Event, Schedule};
use abide_processor::RestoreSource;
use abide_rpc::proto::recovery::BackupsSurvey;
use abide_snapshots::{Backups, ClusterId, NewSnapshot};
use abide_types::PartitionId;
use serde_json::{Value, json};

use super::losses::Fact::*;
use super::losses::{NONE_LEFT, loss, two_partitions};
use super::scripted::{Cluster, PARTITION};
use crate::backups::list::List;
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

    let noted = back_up(&cluster, "c", cluster.id(), cluster.export(40, 2)).await;
    let created = Event::Created { at: 40 };
    cluster.change(|schedule: &mut Schedule| _ = schedule.note(&noted.url, &noted.backup, created)).await;
    assert_eq!(end(&cluster).await, 41);
}

#[tokio::test]
async fn a_plan_names_no_backup_of_a_copy_and_does_not_choose_between_two_histories() {
    let cluster = Cluster::start(loss(NONE_LEFT)).await;
    let add = async |lsn, history: &[&str]| {
        let ancestry = json!({ "backups": history });
        back_up_with(&cluster, "a", cluster.id(), cluster.export(lsn, 2), ancestry).await;
    };
    let list = async |id: &str| {
        cluster.change(|list: &mut List| list.own.adopt(&url(&cluster, "a"), 0, [id.to_owned()])).await;
    };
    add(10, &["10"]).await;
    list("10").await;
    add(20, &["10", "20"]).await;
    assert_eq!(end(&cluster).await, 21, "the metadata may have missed it");

    add(30, &["10", "30"]).await;
    let ambiguous = survey(&cluster).await;
    assert_eq!(ambiguous.latest, None);
    assert!(ambiguous.problems[0].starts_with("cannot choose between the backups 30 and 20"), "{ambiguous:?}");

    list("20").await;
    assert_eq!(end(&cluster).await, 21);
    assert!(survey(&cluster).await.problems[0].ends_with("belongs to another history of this cluster"));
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
    cluster.reset(loss(&[RecoveredAt(60), RecoveredAt(70), RecoveredAt(85), RecoveredAt(99)])).await;
    assert_eq!(end(&cluster).await, 85);
}

#[tokio::test]
async fn the_restored_backup_is_a_copy_unless_it_is_damaged_or_has_discarded_records() {
    let cluster = Cluster::start(loss(&[RecoveredAt(70)])).await;
    let origin = back_up(&cluster, "a", ClusterId::new("other", 9), cluster.export(70, 9)).await;
    restore(&cluster, &origin).await;
    assert_eq!(cluster.plan().await.ends, [1]);
    cluster.reset(loss(&[RecoveredAt(70), RecoveredAt(95)])).await;
    assert_eq!(cluster.plan().await.ends, [1]);
    cluster.reset(loss(&[RecoveredAt(71)])).await;
    assert_eq!(cluster.plan().await.ends, [71]);
    damage(&origin);
    assert_eq!(cluster.plan().await.ends, [1]);
}

#[tokio::test]
async fn each_partition_continues_from_its_own_part_of_the_restored_backup() {
    let cluster = Cluster::start(two_partitions(NONE_LEFT, NONE_LEFT)).await;
    let first = back_up(&cluster, "a", ClusterId::new("other", 9), cluster.export(60, 9)).await;
    restore(&cluster, &first).await;
    let backups = Backups::at(cluster.repository.destination(&first.url).unwrap());
    let export = cluster.export(70, 9);
    let (snapshot, _) = backups.store(&first.cluster, PartitionId(1), export, &Arc::default()).await.unwrap();
    let second = RestoreSource { snapshot, ..first };
    cluster.put(keys::origin(PartitionId(1)), serde_json::to_vec(&second).unwrap()).await;
    assert_eq!(cluster.plan().await.ends, [61, 71]);
}

pub(super) fn url(cluster: &Cluster, folder: &str) -> String {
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

/// Stores a scheduled backup whose ID and time are the LSN of `export`.
pub(super) async fn back_up(cluster: &Cluster, folder: &str, owner: ClusterId, export: NewSnapshot) -> RestoreSource {
    back_up_with(cluster, folder, owner, export, Value::Null).await
}

async fn back_up_with(
    cluster: &Cluster,
    folder: &str,
    owner: ClusterId,
    export: NewSnapshot,
    ancestry: Value,
) -> RestoreSource {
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
        "scheduled": true,
        "ancestry": ancestry,
    });
    backups.finish(&serde_json::from_value(manifest).unwrap()).await.unwrap();
    RestoreSource { url, backup: id, cluster: owner, ancestors: [].into(), partitions: 1, snapshot }
}

pub(super) async fn restore(cluster: &Cluster, origin: &RestoreSource) {
    cluster.put(keys::origin(PARTITION), serde_json::to_vec(origin).unwrap()).await;
}

/// Damages the files of all backups that have the same destination and owner.
pub(super) fn damage(backup: &RestoreSource) {
    let root = backup.url.strip_prefix("file://").unwrap();
    decay(Path::new(&format!("{root}/backup-data/{}/0/files", backup.cluster.fingerprint)));
}

/// Changes the content of all files in `folder` but not their sizes, and notes the damage as a failed download does.
pub(super) fn decay(folder: &Path) {
    let files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    for file in files {
        fs::write(&file, "x".repeat(fs::read(&file).unwrap().len())).unwrap();
        fs::write(format!("{}.suspect", file.display()), "").unwrap();
    }
}
