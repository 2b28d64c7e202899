//! The files of a destination in a directory, and the local files that are uploaded to it.

use std::fs::{self, File};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use abide_snapshots::{Backups, RepositoryError};

use super::World;

#[tokio::test]
async fn an_unreadable_file_or_folder_is_not_taken_for_a_missing_one() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    assert_eq!(world.snapshots().pointer().await.unwrap(), None);
    assert!(backups.list().await.unwrap().is_empty());
    fs::create_dir_all(world.path("3/latest.json")).unwrap();
    fs::write(world.path("backups"), "").unwrap();
    assert!(matches!(world.snapshots().pointer().await, Err(RepositoryError::Store { .. })));
    assert!(matches!(backups.list().await, Err(RepositoryError::Store { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_waits_for_the_lock_of_the_pointer_and_then_sees_the_change() {
    let world = Arc::new(World::new());
    let lock = world.path("3/.latest.json.lock");
    fs::create_dir_all(world.path("3")).unwrap();
    fs::write(&lock, "").unwrap();
    let leader = Arc::clone(&world);
    let publication = tokio::spawn(async move { leader.publish(10, 1, &[]).await });
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    while !publication.is_finished() && !world.objects().iter().any(|name| name.ends_with("metadata.json")) {
        pause().await;
    }
    // A leader that ignores the lock writes the pointer in this time.
    pause().await;
    fs::write(world.path("3/latest.json"), "another pointer").unwrap();
    fs::remove_file(lock).unwrap();
    let published = publication.await.unwrap();
    assert!(matches!(published, Err(RepositoryError::Superseded { .. })), "{published:?}");
}

#[tokio::test]
async fn a_local_file_does_not_get_the_checksum_of_another_one_with_the_same_size() {
    let world = World::new();
    let snapshots = world.snapshots();
    // The second file differs from the first only in its inode, and the third from the second only in its time.
    for (name, content, nanos) in [("a", "one", 0), ("b", "two", 0), ("b", "six", 1000)] {
        let path = world.files.path().join(name);
        fs::write(&path, content).unwrap();
        File::open(&path).unwrap().set_modified(UNIX_EPOCH + Duration::new(1, nanos)).unwrap();
        let snapshot = world.publish(10, 1, &[name]).await.unwrap();
        snapshots.fetch(&snapshot, world.files.path(), &crate::unlimited()).await.unwrap();
        assert_eq!(fs::read_to_string(path.with_extension("sst")).unwrap(), content);
    }
}

#[tokio::test]
async fn a_download_fails_if_its_file_cannot_be_written() {
    let world = World::new();
    // With an empty file, the step that fails is the last one.
    fs::write(world.files.path().join("empty"), "").unwrap();
    let snapshot = world.publish(10, 1, &["empty"]).await.unwrap();
    world.snapshots().fetch(&snapshot, &world.path("absent"), &crate::unlimited()).await.unwrap_err();
}
