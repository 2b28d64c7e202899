//! Compares the files of replicas, whatever version has written them. Start at [`compare_replicas`].

use std::collections::BTreeSet;

use abide_partition_store::{ExportError, Exported};
use abide_test_cluster::Cluster;
use abide_test_cluster::observe::{eventually, require};
use abide_types::{PartitionId, error_chain};

/// Waits until all nodes have flushed the same records, and panics if their rows differ. The cluster must be idle.
pub async fn compare_replicas(cluster: &Cluster, partitions: u16) {
    for partition in (0..partitions).map(PartitionId) {
        let read = |node| -> Result<_, ExportError> {
            let mut files = Exported::open(&cluster.data(node).join("partitions"), partition)?;
            Ok((files.applied(), BTreeSet::from_iter(files.next_rows(usize::MAX)?)))
        };
        let replicas = eventually("the replicas have flushed the same records", async || {
            let read: Result<(Vec<_>, Vec<_>), _> = (0..cluster.len()).map(read).collect();
            let (applied, replicas) = read.map_err(|error| error_chain(&error))?;
            require(applied.iter().all(|lsn| *lsn == applied[0]), &applied)?;
            Ok(replicas)
        })
        .await;
        assert!(!replicas[0].is_empty(), "partition {partition} has no rows");
        for (node, rows) in replicas.iter().enumerate() {
            let different: Vec<_> = rows.symmetric_difference(&replicas[0]).take(4).collect();
            assert!(different.is_empty(), "partition {partition} differs on the nodes 0 and {node}: {different:#?}");
        }
    }
}
