//! Which snapshots, backups and markers outlast a cleanup, also if a request fails.

use abide_snapshots::{BackedUpPartition, BackupManifest, ClusterId, History, NewSnapshot, Retention};
use abide_types::{Epoch, Lsn, PartitionId};

use super::{DAILY, HOUR, Outcome, World};
use crate::Leader;
use crate::faulty_store::{Damage, Fault};

const ONE_REFUSAL: [(Fault, usize); 1] = [(Fault::Refused, 1)];

/// The ID of a backup that begins at this hour.
fn id(hour: u64) -> String {
    ulid::Ulid::from_parts(hour * HOUR, 0).to_string()
}

#[tokio::test]
async fn a_failed_request_costs_no_retained_snapshot() {
    let mut world = World::new(0);
    world.publish(1).await.unwrap();
    let publish =
        async |world: &World| world.snapshots.publish(world.state(2), &world.known, &Leader::Current, 2, true).await;
    let check = async |world: &World, published: Outcome<_>| {
        let mut hours = Vec::new();
        for snapshot in world.snapshots.pointer().await.unwrap().unwrap().retained {
            hours.push(world.fetch(&world.snapshots, &snapshot).await.unwrap());
        }
        assert_eq!(hours, if published.is_ok() { vec![1, 2] } else { vec![1] });
    };
    world.at_each_request(&ONE_REFUSAL, publish, check).await;
}

#[tokio::test]
async fn a_discarded_snapshot_is_set_aside_completely_whichever_request_fails() {
    let mut world = World::new(0);
    world.publish(5).await.unwrap();
    world.snapshots = world.snapshots.with_recoveries(vec![(Epoch(2), Lsn(3))]);
    let publish = async |world: &World| {
        let new = NewSnapshot { epoch: Epoch(2), ..world.state(6) };
        world.snapshots.publish(new, &world.known, &Leader::Current, 1, true).await
    };
    let check = async |world: &World, _| {
        publish(world).await.unwrap();
        let keys = world.keys();
        let kept = keys.iter().filter(|key| key.starts_with("0/kept/"));
        let names: Vec<_> = kept.filter_map(|key| key.rsplit('/').next()).collect();
        assert_eq!(names, ["metadata.json", "own5", "shared0"]);
    };
    world.at_each_request(&ONE_REFUSAL, publish, check).await;
}

#[tokio::test]
async fn a_schedule_leaves_the_backups_of_other_clusters_and_of_forgotten_recoveries_alone() {
    let world = World::with_backups(&[24, 48, 72, 96]).await;
    let recovered = BackupManifest { recoveries: 1, ..world.upload(1).await.unwrap() };
    world.backups.finish(&recovered).await.unwrap();
    let other = ClusterId::new("test", 2);
    let mut foreign = BackupManifest { id: id(2), cluster: other.clone(), ..world.upload(2).await.unwrap() };
    let stored = world.backups.store(&other, PartitionId(0), world.state(2), &world.known).await;
    foreign.snapshots[0].snapshot = stored.unwrap().0;
    world.backups.finish(&foreign).await.unwrap();

    world.prune(96).await.unwrap();

    assert_eq!(world.restorable().await.0, [1, 48, 72, 96]);
    assert_eq!(world.backups.count_scheduled(&crate::adopting(other.clone(), 0)).await.unwrap(), 1);
    let snapshots = world.backups.shelf(&other, PartitionId(0));
    assert_eq!(world.fetch(&snapshots, &foreign.snapshots[0].snapshot).await.unwrap(), 2);
}

#[tokio::test]
async fn a_schedule_removes_only_its_own_markers() {
    let world = World::new(0);
    let _of_operator = world.backups.begin("run", None, 0).await.unwrap();
    let _of_other_cluster = world.backups.begin("other", Some(&ClusterId::new("test", 2)), 0).await.unwrap();
    let _of_copy = world.backups.begin("copy", Some(&world.cluster), 0).await.unwrap();
    let others = world.keys();
    let _own = world.backups.begin("run", Some(&world.cluster), 0).await.unwrap();
    let object = world.bucket.lock().objects[&others[0]].clone();
    let of_older_version = format!("backup-marks/making-1-schedule-{}.json", world.cluster.fingerprint);
    world.bucket.lock().objects.insert(of_older_version, object);
    world.backups.abandon(&world.own(0)).await.unwrap();
    assert_eq!(world.keys().len(), others.len() + 1);
    world.backups.abandon_unlisted(&world.cluster, Some(&id(1))).await.unwrap();
    assert_eq!(world.keys(), others);
}

#[tokio::test]
async fn an_unreadable_backup_stays_while_too_few_others_are_intact() {
    let world = World::with_backups(&[0, 24, 96]).await;
    let metadata = world.keys().into_iter().find(|key| key.ends_with("metadata.json")).unwrap();
    world.bucket.lock().damage(&metadata, Damage::Unreadable);
    world.prune(96).await.unwrap();
    assert_eq!(world.restorable().await, (vec![24, 96], 1));
    world.create(120).await.unwrap();
    world.prune(120).await.unwrap();
    assert_eq!(world.restorable().await, (vec![24, 96, 120], 0));
}

#[tokio::test]
async fn a_retention_of_zero_keeps_the_latest_snapshot_and_backup() {
    let world = World::with_backups(&[0, 24]).await;
    world.snapshots.publish(world.state(1), &world.known, &Leader::Current, 0, true).await.unwrap();
    assert_eq!(world.fetch_snapshot().await, Some(1));
    let mut history = History::read(&world.backups, &world.own(0), "24", &world.known).await.unwrap();
    history.prune(&world.backups, &world.own(0), "run", Retention { keep: 0, ..DAILY }, 0).await.unwrap();
    assert_eq!(world.restorable().await, (vec![24], 0));
}

#[tokio::test]
async fn a_deletion_does_not_trust_a_list_of_files_that_belongs_to_another_backup() {
    for (has_unreadable, expected) in [(false, (vec![24, 48], 0)), (true, (vec![24], 1))] {
        let world = World::with_backups(&[0, 24, 48]).await;
        if has_unreadable {
            world.bucket.lock().damage("backups/48/manifest.json", Damage::Unreadable);
        }
        let lists: Vec<_> = world.keys().into_iter().filter(|key| key.ends_with("metadata.json")).collect();
        let wrong = world.bucket.lock().objects[&lists[0]].clone();
        let right = world.bucket.lock().objects.insert(lists[1].clone(), wrong).unwrap();
        world.backups.delete("0", 0).await.unwrap();
        world.bucket.lock().objects.insert(lists[1].clone(), right);
        assert_eq!(world.restorable().await, expected);
    }
}

#[tokio::test]
async fn a_deletion_keeps_the_files_of_each_partition_of_other_backups() {
    let world = World::with_backups(&[0]).await;
    let mut manifest = BackupManifest { partitions: 2, ..world.upload(24).await.unwrap() };
    let stored = world.backups.store(&world.cluster, PartitionId(1), world.state(24), &world.known).await;
    manifest.snapshots.push(BackedUpPartition { partition: 1, snapshot: stored.unwrap().0 });
    world.backups.finish(&manifest).await.unwrap();

    world.backups.delete("0", 0).await.unwrap();
    for found in manifest.snapshots {
        let snapshots = world.backups.shelf(&world.cluster, PartitionId(found.partition));
        assert_eq!(world.fetch(&snapshots, &found.snapshot).await.unwrap(), 24);
    }
}

#[tokio::test]
async fn pruning_a_backup_that_has_become_unreadable_takes_nothing_from_another_cluster() {
    let world = World::with_backups(&[0, 24, 48, 72, 96]).await;
    let other = ClusterId::new("test", 2);
    let mut foreign = BackupManifest { cluster: other.clone(), ..world.upload(2).await.unwrap() };
    let stored = world.backups.store(&other, PartitionId(0), world.state(2), &world.known).await;
    foreign.snapshots[0].snapshot = stored.unwrap().0;
    world.backups.finish(&foreign).await.unwrap();

    let mut history = History::read(&world.backups, &world.own(0), "96", &world.known).await.unwrap();
    world.bucket.lock().damage("backups/0/manifest.json", Damage::Unreadable);
    history.prune(&world.backups, &world.own(0), "run", DAILY, 96 * HOUR).await.unwrap();
    assert_eq!(world.restorable().await.0, [48, 72, 96]);
    let snapshots = world.backups.shelf(&other, PartitionId(0));
    assert_eq!(world.fetch(&snapshots, &foreign.snapshots[0].snapshot).await.unwrap(), 2);
}
