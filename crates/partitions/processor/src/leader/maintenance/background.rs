//! Operations that run beside the leader's loop, and their outcomes.

use abide_partition_client::Responder;
use abide_snapshots::{Saved, SnapshotRef};
use tokio::task::{JoinError, JoinSet};

use crate::snapshots::{Retained, SnapshotError};

/// The outcome of an operation.
pub(crate) enum Outcome {
    /// The attempt to remove trimmed segments from the log's chain has ended, successfully or not.
    ChainTrimmed,
    /// The list of the partition's retained snapshots was read from the repository.
    SnapshotsRead(Result<Retained, SnapshotError>),
    /// The upload of the snapshot with this ticket has ended.
    SnapshotStored(u64, Result<Saved, SnapshotError>),
    /// The upload of the partition's part of a backup, with this ticket, has ended. A success includes the number of
    /// uploaded bytes.
    BackupStored(u64, Result<(SnapshotRef, u64), SnapshotError>),
    /// The deletion of the snapshots that were set aside has ended. The operator waits for the answer.
    SetAsideDeleted(Responder, Result<(), SnapshotError>),
}

/// The running operations. They are cancelled when this is dropped.
#[derive(Default)]
pub(crate) struct BackgroundTasks(JoinSet<Outcome>);

impl BackgroundTasks {
    /// Starts an operation.
    pub(super) fn spawn(&mut self, task: impl Future<Output = Outcome> + Send + 'static) {
        self.0.spawn(task);
    }

    /// Waits for the next outcome; `None` if nothing runs.
    pub(super) async fn next_outcome(&mut self) -> Option<Outcome> {
        match self.0.join_next().await?.map_err(JoinError::try_into_panic) {
            Ok(outcome) => Some(outcome),
            // The leader would wait for this outcome for ever. It fails instead, and its partition restarts.
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[should_panic(expected = "a bug")]
    async fn the_panic_of_an_operation_reaches_the_leader() {
        let mut tasks = BackgroundTasks::default();
        tasks.spawn(async { panic!("a bug") });
        tasks.next_outcome().await;
    }
}
