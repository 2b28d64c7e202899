//! Conditional writes, on stores that want an ETag with its quotes and on stores that want it without.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_snapshots::{
    ClusterId, Destination, LocalFile, NewSnapshot, OwnSnapshots, PartitionSnapshots, RecordSnapshots, RepositoryError,
    RetryPolicy, SnapshotRef,
};
use abide_types::{Epoch, Lsn, PartitionId};
use futures::future::BoxFuture;
use tempfile::TempDir;

use crate::Leader;
use crate::faulty_store::{self, interrupt};

/// The metadata of a cluster, which deposes a leader as soon as it knows a higher epoch.
#[derive(Default)]
struct Epochs {
    highest: AtomicU64,
}

impl RecordSnapshots for Epochs {
    fn record<'a>(
        &'a self,
        partition: PartitionId,
        epoch: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        let is_deposed = self.highest.fetch_max(epoch.0, Ordering::Relaxed) > epoch.0;
        let leader = if is_deposed { &Leader::Deposed } else { &Leader::Current };
        leader.record(partition, epoch, id, retained)
    }
}

/// Whether the leader of an epoch has published a snapshot.
async fn publishes(destination: &Destination, epochs: &Epochs, epoch: u32, lsn: u64) -> bool {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("file");
    fs::write(&path, lsn.to_string()).unwrap();
    let files = vec![LocalFile { name: format!("file-{lsn}"), path }];
    let epoch = Epoch(epoch.into());
    let snapshot = NewSnapshot { lsn: Lsn(lsn), epoch, node: 1, partitions: 1, created_at: lsn, files };
    let snapshots = PartitionSnapshots::new(destination, ClusterId::new("test", 1), PartitionId(0));
    snapshots.publish(snapshot, &Arc::default(), epochs, 5, true).await.is_ok()
}

#[tokio::test]
async fn each_snapshot_is_published_on_both_kinds_of_store() {
    for wants_bare_tags in [false, true] {
        let (bucket, destination) = faulty_store::start(RetryPolicy::default());
        bucket.lock().wants_bare_tags = wants_bare_tags;
        for lsn in 1..=3 {
            assert!(publishes(&destination, &Epochs::default(), 1, lsn).await, "{wants_bare_tags} {lsn}");
        }
    }
}

#[tokio::test]
async fn a_stale_writer_loses_at_each_of_its_requests() {
    for wants_bare_tags in [false, true] {
        let mut losses = 0;
        for at in 0.. {
            let (bucket, destination) = faulty_store::start(RetryPolicy::default());
            bucket.lock().wants_bare_tags = wants_bare_tags;
            let epochs = Epochs::default();
            assert!(publishes(&destination, &epochs, 1, 1).await);
            let stale = publishes(&destination, &epochs, 1, 2);
            let next = publishes(&destination, &epochs, 2, 3);
            let Some((has_stale_won, has_next_won)) = interrupt(&bucket, at, stale, next).await else {
                break;
            };
            assert!(has_next_won);
            losses += usize::from(!has_stale_won);
            let snapshots = PartitionSnapshots::new(&destination, ClusterId::new("test", 1), PartitionId(0));
            assert_eq!(snapshots.pointer().await.unwrap().unwrap().latest().unwrap().lsn, 3, "{wants_bare_tags} {at}");
        }
        // The first loss is due to the epoch, and the later ones to the condition.
        assert!(losses > 1);
    }
}
