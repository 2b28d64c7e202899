//! Tests of snapshots and backups through the public interface of the crate.

#![allow(clippy::unwrap_used, reason = "tests")]

mod checksums;
mod conditions;
mod faults;
mod faulty_store;
mod partition_snapshots;
mod stores;

use abide_snapshots::{
    Author, ClusterId, KnownBackups, OwnBackups, OwnSnapshots, RecordSnapshots, RepositoryError, SnapshotRef,
};
use abide_types::{Epoch, PartitionId};
use futures::future::BoxFuture;

/// What the metadata of a cluster says to a leader.
#[derive(Clone, Copy)]
enum Leader {
    /// It leads, and the cluster has made all retained snapshots.
    Current,
    /// It leads, and the cluster has made none of them.
    PutBack,
    Deposed,
}

impl RecordSnapshots for Leader {
    fn record<'a>(
        &'a self,
        _: PartitionId,
        _: Epoch,
        _: &'a str,
        retained: &'a [SnapshotRef],
    ) -> BoxFuture<'a, Result<OwnSnapshots, RepositoryError>> {
        Box::pin(std::future::ready(match self {
            Self::Current => Ok(OwnSnapshots { ids: retained.iter().map(|snapshot| snapshot.id.clone()).collect() }),
            Self::PutBack => Ok(OwnSnapshots::default()),
            Self::Deposed => Err(RepositoryError::NotRecorded("deposed".to_owned())),
        }))
    }
}

fn unlimited() -> abide_pacing::Bandwidth {
    abide_pacing::Bandwidth::new(u64::MAX)
}

/// The list of a cluster that has the run `run`, and adopts all scheduled backups without an ancestry.
fn adopting(cluster: ClusterId, recoveries: usize) -> KnownBackups {
    let mut own = OwnBackups::default();
    own.adopt("", u64::MAX, ["run".to_owned()]);
    own.at("", Author { cluster, recoveries, addresses: [].into() })
}
