//! Documents that are well-formed, but are in the wrong place or come from a later version.

use std::fs;
use std::path::Path;

use abide_snapshots::{BackupManifest, Backups, PartitionSnapshots, RepositoryError, SnapshotRef};
use abide_types::PartitionId;
use serde_json::Value;

use super::{World, cluster, stored};
use crate::Leader;

/// Changes a field of a document, and removes the checksum, which documents need not have.
fn set_field(path: &Path, field: &str, value: u64) {
    let mut document: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    document.as_object_mut().unwrap().remove("checksum");
    document[field] = value.into();
    fs::write(path, document.to_string()).unwrap();
}

#[tokio::test]
async fn a_pointer_of_a_later_format_is_not_replaced() {
    let world = World::new();
    let first = world.publish(10, 1, &["a"]).await.unwrap();
    set_field(&world.path("3/latest.json"), "format", 2);
    world.publish(20, 1, &["b"]).await.unwrap_err();
    world.snapshots().verify(&first).await.unwrap();
    set_field(&world.path("3/latest.json"), "format", 1);
    world.publish(20, 1, &["b"]).await.unwrap();
}

#[tokio::test]
async fn the_snapshots_of_another_partition_are_rejected() {
    let world = World::new();
    let snapshot = world.publish(10, 1, &["a"]).await.unwrap();
    fs::rename(world.path("3"), world.path("2")).unwrap();
    let other = PartitionSnapshots::new(&world.destination(), cluster(), PartitionId(2));
    assert!(matches!(other.pointer().await, Err(RepositoryError::Malformed { .. })));
    assert!(matches!(other.verify(&snapshot).await, Err(RepositoryError::Malformed { .. })));
}

#[tokio::test]
async fn a_snapshot_must_have_the_position_and_the_checksum_of_its_reference() {
    let world = World::new();
    let snapshots = world.snapshots();
    let snapshot = world.publish(10, 1, &["a"]).await.unwrap();
    snapshots.verify(&snapshot).await.unwrap();
    snapshots.verify(&SnapshotRef { lsn: 11, ..snapshot.clone() }).await.unwrap_err();
    set_field(&world.path("3").join(&snapshot.folder).join("metadata.json"), "epoch", 2);
    snapshots.verify(&snapshot).await.unwrap_err();
}

#[tokio::test]
async fn a_download_writes_no_file_outside_of_its_folder() {
    let world = World::new();
    let snapshots = world.snapshots();
    let mut new = world.snapshot(10, 1, &["a"]);
    new.files[0].name = "../outside".to_owned();
    let saved = snapshots.publish(new, &world.known, &Leader::Current, 1, false).await.unwrap();
    let to = world.path("download");
    fs::create_dir(&to).unwrap();
    snapshots.fetch(&saved.snapshot, &to, &crate::unlimited()).await.unwrap_err();
    assert!(!world.path("outside").exists());
}

#[tokio::test]
async fn a_manifest_must_have_the_id_of_its_folder_and_all_partitions() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    let (manifest, _) = stored(&world, &backups, "whole", 10, &["a"]).await;
    for (id, partitions) in [("whole", 1), ("partial", 2), ("original", 1)] {
        backups.finish(&BackupManifest { id: id.to_owned(), partitions, ..manifest.clone() }).await.unwrap();
    }
    fs::rename(world.path("backups/original"), world.path("backups/moved")).unwrap();
    for (id, is_valid) in [("whole", true), ("partial", false), ("moved", false)] {
        assert_eq!(backups.get(Some(id)).await.unwrap().manifest.is_ok(), is_valid, "{id}");
    }
}
