//! Rejects requests that no correct leader can have sent, because their effect would be permanent. For example, after a
//! promise of the highest possible epoch, no leader could write the log again. Start at [`RequestCheck`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use abide_log::AppendRequest;
use abide_types::{Epoch, Lsn, PartitionId};

/// Returns the latest epoch of a partition that this node knows from the metadata.
pub type GrantedEpoch = Arc<dyn Fn(PartitionId) -> Epoch + Send + Sync>;

/// How far an epoch may be ahead of the latest one that this node knows. The margin is large, because this node may
/// learn of a new epoch late, and a new epoch can skip many numbers.
const EPOCHS_AHEAD_MAX: u64 = 1 << 50;
/// No log reaches this position: a million records a second would take 36,000 years.
const LSN_MAX: Lsn = Lsn(1 << 60);

/// Why a request was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidRequest {
    #[error("invalid epoch {epoch} of log {partition}: the latest one is {latest}")]
    Epoch { partition: PartitionId, epoch: Epoch, latest: Epoch },
    #[error("invalid position {lsn} in log {partition}")]
    Position { partition: PartitionId, lsn: Lsn },
    #[error("cannot trim log {partition} to {trimmed}: its committed records end at {committed}")]
    Trim { partition: PartitionId, trimmed: Lsn, committed: Lsn },
}

/// Checks requests from the network.
#[derive(Default)]
pub(crate) struct RequestCheck {
    granted: OnceLock<GrantedEpoch>,
    /// The highest accepted epoch, so that most requests need no look at the metadata.
    accepted: AtomicU64,
}

impl RequestCheck {
    /// Checks epochs from now on. Only the first call has an effect.
    pub(crate) fn compare_with(&self, granted: GrantedEpoch) {
        let _ = self.granted.set(granted);
    }

    pub(crate) fn epoch(&self, partition: PartitionId, epoch: Epoch) -> Result<(), InvalidRequest> {
        let Some(granted) = self.granted.get() else {
            return Ok(());
        };
        if epoch.0 <= self.accepted.load(Ordering::Relaxed) {
            return Ok(());
        }
        let latest = granted(partition);
        if latest.0.saturating_add(EPOCHS_AHEAD_MAX) < epoch.0 {
            return Err(InvalidRequest::Epoch { partition, epoch, latest });
        }
        self.accepted.fetch_max(epoch.0, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn append(&self, request: &AppendRequest) -> Result<(), InvalidRequest> {
        let partition = request.partition;
        let lsn = request.base.max(request.first).max(request.committed);
        if lsn > LSN_MAX {
            return Err(InvalidRequest::Position { partition, lsn });
        }
        Self::trim(partition, request.trimmed, request.committed)?;
        self.epoch(partition, request.epoch)
    }

    /// Checks that a trim deletes only committed records.
    pub(crate) fn trim(partition: PartitionId, trimmed: Lsn, committed: Lsn) -> Result<(), InvalidRequest> {
        if committed < trimmed {
            return Err(InvalidRequest::Trim { partition, trimmed, committed });
        }
        Ok(())
    }
}
