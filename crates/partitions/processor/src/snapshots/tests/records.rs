//! The list of a partition's own snapshots in the metadata plane.

use abide_snapshots::{RecordSnapshots as _, SnapshotRef};
use abide_types::{Epoch, PartitionId};

use super::Cluster;
use crate::snapshots::SnapshotRecords;

const PARTITION: PartitionId = PartitionId(1);

#[test]
fn only_the_latest_leader_records_a_snapshot_even_if_its_view_is_late() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start());
    // The view of this client stands still, because its runtime does.
    let stalled = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (metadata, _) = stalled.block_on(cluster.server.join()).unwrap();
    let records = SnapshotRecords(metadata);
    runtime.block_on(async {
        cluster.grant(Epoch(2)).await;
        assert_eq!(records.0.view().partition_table.partitions[&PARTITION].epoch, Epoch(1));
        records.record(PARTITION, Epoch(1), "deposed", &[]).await.unwrap_err();
        records.record(PARTITION, Epoch(3), "of lost metadata", &[]).await.unwrap_err();
        assert_eq!(records.record(PARTITION, Epoch(2), "latest", &[]).await.unwrap().ids, ["latest"]);
    });
}

#[tokio::test]
async fn concurrent_leaders_do_not_erase_each_others_snapshots() {
    let cluster = Cluster::start().await;
    let records = SnapshotRecords(cluster.metadata.clone());
    let record = |id| records.record(PARTITION, Epoch(1), id, &[]);
    let (first, second) = tokio::join!(record("first"), record("second"));
    assert!(first.is_ok() || second.is_ok());
    let own = record("third").await.unwrap();
    assert_eq!(own.ids.contains(&"first".to_owned()), first.is_ok());
    assert_eq!(own.ids.contains(&"second".to_owned()), second.is_ok());
}

#[tokio::test]
async fn a_retained_snapshot_stays_recorded_after_many_attempts() {
    let cluster = Cluster::start().await;
    let records = SnapshotRecords(cluster.metadata.clone());
    let retained = [SnapshotRef {
        id: "0".to_owned(),
        lsn: 1,
        folder: String::new(),
        created_at: 0,
        bytes: 0,
        metadata_sha256: String::new(),
    }];
    for id in 0..12 {
        let own = records.record(PARTITION, Epoch(1), &id.to_string(), &retained).await.unwrap();
        assert_eq!(own.ids[0], "0");
    }
}
