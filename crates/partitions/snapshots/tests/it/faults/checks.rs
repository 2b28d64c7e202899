//! When a node reads a stored file again that it has found intact.

use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_snapshots::{BackedUpPartition, Depth, KnownFiles};
use abide_types::PartitionId;

use super::World;
use crate::faulty_store::{Damage, Fault};

/// The backups 0 and 24. Their shared file has decayed after this node has read it.
async fn decayed_backups() -> World {
    let world = World::with_backups(&[0, 24]).await;
    let objects = world.bucket.lock().objects.clone();
    let (key, _) = objects.iter().find(|(_, object)| object.content.starts_with(b"shared")).unwrap();
    world.bucket.lock().damage(key, Damage::Decayed);
    assert!(passes(&world, &world.known, Depth::Changed).await);
    world
}

/// Whether the latest backup passes the check of a node that has read the `known` files.
async fn passes(world: &World, known: &KnownFiles, depth: Depth) -> bool {
    let manifest = world.backups.get(Some("24")).await.unwrap().manifest.unwrap();
    world.backups.check(known).backup(&manifest, depth).await.is_ok()
}

#[tokio::test]
async fn a_stored_file_is_read_again_after_a_day() {
    let _clock = Simulated::begin();
    let world = decayed_backups().await;
    futures::join!(abide_clock::sleep(Duration::from_hours(24)), async { simulated::advance() });
    assert!(!passes(&world, &world.known, Depth::Changed).await);
}

#[tokio::test]
async fn a_node_remembers_damage_that_it_cannot_note() {
    let world = decayed_backups().await;
    world.bucket.lock().fail(4..5, Fault::Refused);
    assert!(!passes(&world, &world.known, Depth::All).await);
    assert!(world.bucket.lock().heal().unwrap().ends_with(".suspect"));
    assert!(!passes(&world, &world.known, Depth::Changed).await);
}

#[tokio::test]
async fn a_note_of_another_node_outlasts_the_deletion_of_a_backup() {
    let world = decayed_backups().await;
    assert!(!passes(&world, &KnownFiles::default(), Depth::All).await);
    world.backups.delete("0", 0).await.unwrap();
    assert!(!passes(&world, &world.known, Depth::Noted).await);
}

#[tokio::test]
async fn a_backup_is_completed_only_with_all_files_of_all_partitions() {
    let mut world = World::new(0);
    let mut manifest = world.upload(0).await.unwrap();
    let stored = world.backups.store(&world.cluster, PartitionId(1), world.state(0), &world.known).await;
    manifest.snapshots.push(BackedUpPartition { partition: 1, snapshot: stored.unwrap().0 });
    manifest.partitions = 2;
    let intact = world.bucket.lock().clone();
    for key in intact.objects.keys() {
        for damage in [Damage::Missing, Damage::Truncated] {
            world.bucket.lock().damage(key, damage);
            assert!(world.backups.finish(&manifest).await.is_err(), "{damage:?} {key}");
            world.reset(&intact, 0..0, Fault::Refused);
        }
    }
    world.backups.finish(&manifest).await.unwrap();
}
