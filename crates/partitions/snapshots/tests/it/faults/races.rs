//! Two operations on one store. The second one runs while a request of the first one is delayed.

use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_snapshots::{NewSnapshot, OwnSnapshots, RecordSnapshots, RepositoryError, SnapshotRef};
use abide_types::{Epoch, PartitionId};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{HOUR, Outcome, World};
use crate::Leader;
use crate::faulty_store::{Fault, interrupt};

/// The metadata of a partition whose epoch the test changes.
struct LatestEpoch(Mutex<Epoch>);

impl RecordSnapshots for LatestEpoch {
    fn record<'a>(
        &'a self,
        partition: PartitionId,
        epoch: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Outcome<OwnSnapshots>> {
        let leader = if epoch == *self.0.lock() { &Leader::Current } else { &Leader::Deposed };
        leader.record(partition, epoch, id, retained)
    }
}

#[tokio::test]
async fn a_delayed_leader_neither_replaces_nor_deletes_the_snapshot_of_its_successor() {
    let mut world = World::new(0);
    let empty = world.bucket.lock().clone();
    world.publish(1).await.unwrap();
    let filled = world.bucket.lock().clone();
    for before in [empty, filled] {
        for at in 0.. {
            world.reset(&before, 0..0, Fault::Refused);
            let latest = LatestEpoch(Mutex::new(Epoch(1)));
            let former = world.snapshots.publish(world.state(2), &world.known, &latest, 1, true);
            let successor = async {
                let found = world.fetch_snapshot().await;
                *latest.0.lock() = Epoch(2);
                let new = NewSnapshot { epoch: Epoch(2), ..world.state(3) };
                world.snapshots.publish(new, &world.known, &latest, 1, true).await.unwrap();
                found
            };
            let Some((published, found)) = interrupt(&world.bucket, at, former, successor).await else {
                assert_eq!(world.fetch_snapshot().await, Some(2));
                break;
            };
            assert_eq!(published.is_ok(), found == Some(2), "request {at}: {published:?}");
            assert_eq!(world.fetch_snapshot().await, Some(3), "request {at}");
        }
    }
}

#[tokio::test]
async fn a_backup_that_is_created_during_a_deletion_is_refused_or_stays_complete() {
    let mut world = World::with_backups(&[0]).await;
    let before = world.bucket.lock().clone();
    for at in 0.. {
        world.reset(&before, 0..0, Fault::Refused);
        let deletion = world.backups.delete("0", HOUR);
        let Some((deleted, created)) = interrupt(&world.bucket, at, deletion, world.create(1)).await else {
            assert_eq!(world.restorable().await, (vec![], 0));
            break;
        };
        deleted.unwrap();
        let expected = if created.is_ok() { vec![1] } else { vec![] };
        assert_eq!(world.restorable().await, (expected, 0), "request {at}");
    }
}

#[tokio::test]
async fn a_deletion_takes_no_file_from_a_backup_that_has_begun() {
    let mut world = World::with_backups(&[0]).await;
    let before = world.bucket.lock().clone();
    for at in 0.. {
        world.reset(&before, 0..0, Fault::Refused);
        let upload = async {
            let _marker = world.backups.begin("run", None, HOUR).await?;
            world.upload(1).await
        };
        match interrupt(&world.bucket, at, world.backups.delete("0", HOUR), upload).await {
            Some((Err(RepositoryError::Busy { .. }), Ok(manifest))) => {
                assert_eq!(world.restore(Ok(manifest)).await.unwrap(), 1);
            }
            Some((Ok(_), Err(RepositoryError::Busy { .. }))) => {}
            Some(outcomes) => panic!("request {at}: {outcomes:?}"),
            None => break,
        }
    }
}

#[tokio::test]
async fn no_operation_begins_unless_it_has_written_its_marker_and_listed_the_others() {
    let world = World::new(0);
    for (request, begins) in [(0, false), (1, false), (2, true)] {
        world.bucket.lock().fail(request..request + 1, Fault::Refused);
        assert_eq!(world.backups.begin("run", Some(&world.cluster), 0).await.is_ok(), begins, "request {request}");
    }
}

#[tokio::test]
async fn a_stalled_deletion_stops_well_before_its_marker_expires() {
    let _clock = Simulated::begin();
    let world = World::with_backups(&[0]).await;
    let backup_after_time_limit = async {
        let begun = abide_clock::now();
        assert!(simulated::advance(), "the deletion has a time limit");
        let later = abide_clock::now() - begun + Duration::from_mins(10);
        world.backups.begin("run", None, later.as_millis() as u64).await
    };
    let deletion = world.backups.delete("0", 0);
    let (deleted, begun) = interrupt(&world.bucket, 2, deletion, backup_after_time_limit).await.unwrap();
    assert!(matches!(deleted, Err(RepositoryError::TimedOut(_))), "{deleted:?}");
    assert!(matches!(begun, Err(RepositoryError::Busy { .. })), "{begun:?}");
}

#[tokio::test]
async fn a_running_backup_is_found_behind_a_marker_that_has_expired_or_has_just_been_removed() {
    const FIRST: &str = "backup-marks/making-0.json";
    for is_removed in [false, true] {
        let world = World::with_backups(&[0]).await;
        let _crashed = world.backups.begin("run", None, 0).await.unwrap();
        let key = world.keys().into_iter().find(|key| key.contains("making")).unwrap();
        let expired = world.bucket.lock().objects.remove(&key).unwrap();
        world.bucket.lock().objects.insert(FIRST.to_owned(), expired);
        let _running = world.backups.begin("run", None, 48 * HOUR).await.unwrap();

        let after_listing = async { world.bucket.lock().objects.retain(|key, _| !is_removed || key != FIRST) };
        let deletion = world.backups.delete("0", 48 * HOUR);
        let (deleted, ()) = interrupt(&world.bucket, 2, deletion, after_listing).await.unwrap();
        assert!(matches!(deleted, Err(RepositoryError::Busy { .. })), "{deleted:?}");
    }
}
