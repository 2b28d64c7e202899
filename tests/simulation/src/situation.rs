//! The situations that seeds of the scenarios `recoveries` and `copies` must reach. Probes mark the code of the product
//! instead.

/// A situation that a run has passed through, and whose checks have applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    /// Logs were recovered after the loss of disks.
    LostDisks,
    /// Logs were recovered from copies of different moments.
    OldCopies,
    /// The plan has named a later backup than the metadata has recorded.
    UnrecordedBackup,
    /// The cluster knew no destination of backups, so the operator has named it.
    NamedDestination,
    /// Logs were recovered beside a backup that had none of the lost records.
    BackupBehind,
    /// The operator has restored the recommended backup.
    RestoredBackup,
    /// A backup that was ahead of the recovered cluster has outlasted later backups.
    BackupAhead,
    /// The plan has recommended copies without proof, and the operator has accepted them.
    AcceptedUnproven,
    /// Nodes got new addresses before a recovery.
    MovedBefore,
    /// Nodes got new addresses while the command ran.
    MovedDuring,
    /// Nodes have taken each other's addresses.
    SwappedAddresses,
    /// Lost nodes have returned with their disks after a recovery.
    LateReturn,
    /// Most of the former metadata servers have returned while the source of the recovered metadata was stopped.
    ReturnedMajority,
    /// The same, and they knew the address of no running server of the recovered cluster.
    UninformedMajority,
    /// A copy was recovered, and has called the original.
    RecoveredCopy,
    /// A backup was restored beside the original.
    RestoredCopy,
    /// A copy has acknowledged calls of its own.
    CopyHasServed,
    /// A copy has waited because its original ran.
    QuarantinedDuplicate,
    /// A copy has waited because it had a new address.
    CopyHasWaited,
    /// A node of the original has waited because a restored cluster had the address of a member.
    QuarantinedByRestore,
}

impl Situation {
    /// The situations of the scenario `copies`.
    pub const OF_COPIES: [Self; 6] = [
        Self::RecoveredCopy,
        Self::RestoredCopy,
        Self::CopyHasServed,
        Self::QuarantinedDuplicate,
        Self::CopyHasWaited,
        Self::QuarantinedByRestore,
    ];

    /// The situations of the scenario `recoveries`.
    pub const OF_RECOVERIES: [Self; 14] = [
        Self::LostDisks,
        Self::OldCopies,
        Self::UnrecordedBackup,
        Self::NamedDestination,
        Self::BackupBehind,
        Self::RestoredBackup,
        Self::BackupAhead,
        Self::AcceptedUnproven,
        Self::MovedBefore,
        Self::MovedDuring,
        Self::SwappedAddresses,
        Self::LateReturn,
        Self::ReturnedMajority,
        Self::UninformedMajority,
    ];
}
