//! Records snapshots in a view, in place of the metadata plane.

use std::future::ready;
use std::sync::Arc;

use abide_metadata::{Versioned, View, keys};
use abide_snapshots::{OwnSnapshots, RecordSnapshots, RepositoryError, SnapshotRef};
use abide_types::{Epoch, PartitionId};
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::snapshots::own_snapshots;

pub struct MemoryRecords(pub watch::Sender<Arc<View>>);

impl RecordSnapshots for MemoryRecords {
    fn record<'a>(
        &'a self,
        partition: PartitionId,
        epoch: Epoch,
        id: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        let mut view = View::clone(&self.0.borrow());
        if view.partition_table.partitions[&partition].epoch != epoch {
            return Box::pin(ready(Err(RepositoryError::NotRecorded("deposed".to_owned()))));
        }
        let mut own = own_snapshots(&view, partition);
        own.add(id, retained);
        view.version += 1;
        let stored = Versioned { version: view.version, value: serde_json::to_vec(&own).expect("strings").into() };
        view.set_raw(&keys::snapshots(partition), stored);
        self.0.send_replace(Arc::new(view));
        Box::pin(ready(Ok(own)))
    }
}
