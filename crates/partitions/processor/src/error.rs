//! Why a partition stops on this node.

use abide_log::ReadError;
use abide_partition_store::ExportError;
use abide_state_machine::{ApplyError, Contradiction, StoreError};
use abide_types::{Epoch, Lsn};

/// A failure that a partition cannot ignore. `replica::rebuild` repairs the failures that a new copy of the store can
/// fix.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartitionError {
    #[error("cannot apply a record")]
    Apply(#[from] ApplyError),
    #[error("the partition store failed")]
    Store(#[from] StoreError),
    #[error("cannot read the log")]
    Read(#[from] ReadError),
    #[error("the partition store was rebuilt {0} times and is damaged again: check the disk")]
    DamagedAgain(u32),
    #[error(
        "the partition store ends before record {first}, where the log begins, and there is no other replica; \
         `abidectl recover` shows the remaining copies"
    )]
    Lost { first: Lsn },
    #[error("cannot continue with record {next}: the last applied record is {applied}")]
    Gap { applied: Lsn, next: Lsn },
    #[error("the log was recovered by {epoch} without the records from {at} on that are applied")]
    Superseded { epoch: Epoch, at: Lsn },
    #[error("cannot set the store aside, which is ahead of the recovered log")]
    SetAside(#[source] Box<ExportError>),
}

impl PartitionError {
    /// Fails unless `next` directly follows `applied`. A replica that skipped a record would differ from the others
    /// without any sign.
    pub(crate) fn check_sequence(applied: Lsn, next: Lsn) -> Result<(), Self> {
        if applied.next() == next { Ok(()) } else { Err(Self::Gap { applied, next }) }
    }

    /// Whether the cause can go away without an operator, as a shortage of file descriptors or memory can. Rows that
    /// contradict each other do not count: they come from a bug, which a restart would only repeat.
    pub(crate) fn is_temporary(&self) -> bool {
        let is_bug = |error: &StoreError| error.source.as_ref().is_some_and(|source| source.is::<Contradiction>());
        self.of_store().is_some_and(|error| !is_bug(error)) || matches!(self, Self::Read(_) | Self::SetAside(_))
    }

    /// The failure of the partition store, if that is the cause.
    pub(crate) fn of_store(&self) -> Option<&StoreError> {
        match self {
            Self::Apply(ApplyError::Store { source, .. }) | Self::Store(source) => Some(source),
            _ => None,
        }
    }
}
