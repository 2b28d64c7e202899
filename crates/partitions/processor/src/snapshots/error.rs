//! Why a snapshot was not stored or fetched.

use std::time::Duration;

use abide_partition_store::ExportError;
use abide_snapshots::RepositoryError;
use abide_state_machine::StoreError;

/// Why a snapshot was not stored or fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("cannot export the state")]
    Export(#[from] ExportError),
    #[error("cannot export the state: its thread ended without a result")]
    Gone,
    #[error("cannot read the files of the leader; check its disk, and let another replica lead")]
    Unreadable(#[source] ExportError),
    #[error("the snapshot repository failed")]
    Repository(#[from] RepositoryError),
    #[error("the snapshot repository did not finish within {0:?}")]
    TimedOut(Duration),
    #[error("the client of the snapshot repository panicked; see the log of the node")]
    Panicked,
    #[error("{0}")]
    NoRoom(String),
    #[error("this node's store failed")]
    Store(#[source] StoreError),
}
