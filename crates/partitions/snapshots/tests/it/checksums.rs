//! Uploads to stores that demand checksums, and to stores that reject them.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use abide_snapshots::{Backups, ClusterId, LocalFile, NewSnapshot, PartitionSnapshots, RetryPolicy};
use abide_types::{Epoch, Lsn, PartitionId};
use tempfile::TempDir;

use crate::Leader;
use crate::faulty_store::{self, Checksums};

/// A file of this size is uploaded in two parts.
const LARGE: usize = (8 << 20) + 1;

/// Publishes a snapshot with a file of `bytes`, and begins a backup. Returns the number of refused objects.
async fn refused_objects(checksums: Checksums, bytes: usize) -> usize {
    let (bucket, destination) = faulty_store::start(RetryPolicy::default());
    bucket.lock().checksums = checksums;
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("file");
    let content = vec![7; bytes];
    fs::write(&path, &content).unwrap();
    let files = vec![LocalFile { name: "file".to_owned(), path }];
    let snapshot = NewSnapshot { lsn: Lsn(1), epoch: Epoch(1), node: 1, partitions: 1, created_at: 1, files };
    let cluster = ClusterId::new("test", 1);
    let snapshots = PartitionSnapshots::new(&destination, cluster.clone(), PartitionId(0));

    snapshots.publish(snapshot, &Arc::default(), &Leader::Current, 1, true).await.unwrap();
    Backups::at(destination).begin("run", Some(&cluster), 1).await.unwrap().remove().await;

    let bucket = bucket.lock();
    assert!(bucket.objects.values().any(|object| object.content == content));
    bucket.refused.iter().collect::<BTreeSet<_>>().len()
}

#[tokio::test]
async fn a_bucket_that_demands_checksums_refuses_only_the_first_upload() {
    assert_eq!(refused_objects(Checksums::Demanded, 10).await, 1);
    assert_eq!(refused_objects(Checksums::Demanded, LARGE).await, 1);
}

#[tokio::test]
async fn a_store_that_rejects_checksums_gets_none() {
    assert_eq!(refused_objects(Checksums::Rejected, LARGE).await, 0);
}
