//! Keeps the list of each partition's own snapshots in the metadata. [`OwnSnapshots`] says why.

use abide_metadata::{Document as _, Metadata, PartitionTable, Txn, Versioned, View, keys};
use abide_snapshots::{OwnSnapshots, RecordSnapshots, RepositoryError, SnapshotRef};
use abide_types::{Epoch, PartitionId, error_chain};
use futures::future::BoxFuture;

/// Records snapshots in the metadata plane.
pub(crate) struct SnapshotRecords(pub(crate) Metadata);

impl RecordSnapshots for SnapshotRecords {
    fn record<'a>(
        &'a self,
        partition: PartitionId,
        epoch: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        Box::pin(async move {
            let key = keys::snapshots(partition);
            // The view of a deposed leader can still have its epoch.
            let stored = self.0.read_all(&[key.clone(), PartitionTable::KEY.to_owned()]).await.map_err(failed)?;
            let table = stored.get(PartitionTable::KEY).map(PartitionTable::from_versioned);
            let table = table.transpose().map_err(failed)?.unwrap_or_default();
            if table.partitions.get(&partition).is_none_or(|entry| entry.epoch != epoch) {
                return Err(RepositoryError::NotRecorded("the partition has a new leader".to_owned()));
            }
            let version = stored.get(&key).map_or(0, |stored| stored.version);
            let mut own = parse(stored.get(&key));
            own.add(id, retained);
            let txn = Txn::new().expect(&key, version).put(&key, serde_json::to_vec(&own).map_err(failed)?);
            self.0.commit(txn).await.map_err(failed)?;
            Ok(own)
        })
    }
}

/// The snapshots that `view` knows as the cluster's own. A late view only lacks some.
pub fn own_snapshots(view: &View, partition: PartitionId) -> OwnSnapshots {
    parse(view.raw(&keys::snapshots(partition)))
}

/// An invalid document proves nothing, and the next snapshot replaces it.
fn parse(stored: Option<&Versioned>) -> OwnSnapshots {
    stored.and_then(|stored| serde_json::from_slice(&stored.value).ok()).unwrap_or_default()
}

fn failed(error: impl std::error::Error + 'static) -> RepositoryError {
    RepositoryError::NotRecorded(error_chain(&error))
}
