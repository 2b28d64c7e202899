//! Which snapshots belong to a cluster's history after a recovery, and what becomes of the others.

use std::fs;

use abide_snapshots::{
    ClusterId, OwnSnapshots, PartitionSnapshots, Provenance, RecordSnapshots, RepositoryError, SnapshotRef,
};
use abide_types::{Epoch, Lsn, PartitionId};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{World, cluster};
use crate::Leader;

/// The list of a cluster's own snapshots, in memory.
#[derive(Default)]
struct Records(Mutex<OwnSnapshots>);

impl RecordSnapshots for Records {
    fn record<'a>(
        &'a self,
        _: PartitionId,
        _: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        let mut own = self.0.lock();
        own.add(id, retained);
        Box::pin(std::future::ready(Ok(own.clone())))
    }
}

/// The snapshots of a cluster that had the fingerprint `former` before a recovery of its metadata.
fn recovered(world: &World, former: String) -> PartitionSnapshots {
    let snapshots = PartitionSnapshots::new(&world.destination(), ClusterId::new("test", 0xdef), PartitionId(3));
    snapshots.with_former_fingerprints(vec![former])
}

#[tokio::test]
async fn a_snapshot_is_discarded_if_any_later_recovery_has_cut_off_one_of_its_records() {
    let world = World::new();
    let snapshot = world.publish(10, 4, &["a"]).await.unwrap();
    let metadata = world.snapshots().metadata(&snapshot).await.unwrap();
    let own = OwnSnapshots { ids: vec![snapshot.id] };
    let judge = |recoveries: &[(u64, u64)]| {
        let recoveries = recoveries.iter().map(|(epoch, lost)| (Epoch(*epoch), Lsn(*lost)));
        world.snapshots().with_recoveries(recoveries.collect()).judge(&own, &metadata, Epoch(9))
    };
    assert_eq!(judge(&[(5, 10)]), Provenance::Discarded);
    assert_eq!(judge(&[(5, 11)]), Provenance::Own);
    assert_eq!(judge(&[(4, 10)]), Provenance::Own);
    assert_eq!(judge(&[(2, 1), (5, 10), (7, 20)]), Provenance::Discarded);
}

#[tokio::test]
async fn the_remains_of_a_forgotten_snapshot_stay_until_an_operator_deletes_them() {
    let world = World::new();
    let forgotten = world.publish(10, 1, &["a", "b"]).await.unwrap();
    let files = world.snapshots().metadata(&forgotten).await.unwrap().files;
    fs::remove_file(world.path("3/files").join(&files[0].key)).unwrap();

    let snapshots = recovered(&world, cluster().fingerprint);
    let new = world.snapshot(20, 2, &["c"]);
    let saved = snapshots.publish(new, &world.known, &Leader::PutBack, 2, true).await.unwrap();
    assert_eq!(saved.snapshot_lsn, Lsn(20));
    let kept = world.path("3/kept").join(forgotten.folder).join("b.sst");
    assert_eq!(fs::read_to_string(&kept).unwrap(), "b".repeat(1000));

    snapshots.delete_set_aside().await.unwrap();
    assert!(!kept.exists());
    snapshots.verify(&saved.snapshot).await.unwrap();
}

#[tokio::test]
async fn a_recovered_cluster_rejects_the_snapshots_of_another_cluster() {
    let world = World::new();
    let snapshot = world.publish(10, 1, &["a"]).await.unwrap();
    let other = recovered(&world, ClusterId::new("test", 0x123).fingerprint);
    assert!(matches!(other.pointer().await, Err(RepositoryError::OtherCluster { .. })));
    assert!(matches!(other.metadata(&snapshot).await, Err(RepositoryError::OtherCluster { .. })));
    recovered(&world, cluster().fingerprint).verify(&snapshot).await.unwrap();
}

#[tokio::test]
async fn many_failed_attempts_do_not_make_the_last_snapshot_foreign() {
    let world = World::new();
    let snapshots = world.snapshots();
    let records = Records::default();
    let publish = |new| snapshots.publish(new, &world.known, &records, 2, true);
    publish(world.snapshot(10, 1, &["a"])).await.unwrap();
    let unreadable = world.snapshot(20, 1, &["b"]);
    fs::remove_file(&unreadable.files[0].path).unwrap();
    for _ in 0..20 {
        publish(unreadable.clone()).await.unwrap_err();
    }
    assert_eq!(publish(world.snapshot(30, 1, &["c"])).await.unwrap().snapshot_lsn, Lsn(10));
}

#[tokio::test]
async fn each_retained_snapshot_is_set_aside_or_kept_by_its_own_position() {
    let world = World::new();
    let snapshots = world.snapshots().with_recoveries(vec![(Epoch(2), Lsn(15))]);
    let before = world.snapshots();
    for (lsn, content) in [(10, "a"), (20, "b"), (30, "c")] {
        before.publish(world.snapshot(lsn, 1, &[content]), &world.known, &Leader::Current, 3, true).await.unwrap();
    }
    let saved = snapshots.publish(world.snapshot(16, 2, &["d"]), &world.known, &Leader::Current, 3, true).await;
    assert_eq!(saved.unwrap().snapshot_lsn, Lsn(10));
    let objects = world.objects();
    let kept = objects.iter().filter(|name| name.starts_with("3/kept/"));
    let names: Vec<_> = kept.filter_map(|name| name.rsplit('/').next()).collect();
    assert_eq!(names, ["b.sst", "metadata.json", "c.sst", "metadata.json"]);
}

#[tokio::test]
async fn a_copy_at_other_addresses_leaves_the_later_snapshots_of_its_original_alone() {
    let world = World::new();
    let publish = async |snapshots: PartitionSnapshots, addresses: &[&str], leader: Leader| {
        let snapshots = snapshots.with_addresses(addresses.iter().map(ToString::to_string).collect());
        snapshots.publish(world.snapshot(10, 1, &["a"]), &world.known, &leader, 1, true).await
    };
    let original = publish(world.snapshots(), &["a", "b"], Leader::Current).await.unwrap().snapshot;
    for copy in [world.snapshots(), recovered(&world, cluster().fingerprint)] {
        let refused = publish(copy, &["c"], Leader::PutBack).await.unwrap_err();
        assert!(matches!(&refused, RepositoryError::OfOriginal { address } if address == "b"), "{refused}");
    }
    // A recovered copy is also refused if it knows that snapshot.
    let refused = publish(recovered(&world, cluster().fingerprint), &["c"], Leader::Current).await.unwrap_err();
    assert!(matches!(&refused, RepositoryError::OfOriginal { .. }), "{refused}");
    assert_eq!(world.snapshots().pointer().await.unwrap().unwrap().retained, std::slice::from_ref(&original));
    world.snapshots().verify(&original).await.unwrap();
    assert!(!world.path("3/kept").exists());

    // A cluster can move. If that was a copy, the original takes the destination back with any of its addresses.
    publish(world.snapshots(), &["c"], Leader::Current).await.unwrap();
    publish(world.snapshots(), &["b", "d"], Leader::PutBack).await.unwrap();
    // So does a survivor that has stayed.
    publish(recovered(&world, cluster().fingerprint), &["d"], Leader::Current).await.unwrap();
}
