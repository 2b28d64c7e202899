//! Messages between log clients (sequencers, takeovers, readers) and log servers.

use std::sync::Arc;

use abide_types::{Epoch, Lsn, PartitionId};

use crate::chain::{PublishedChain, RecoveryMark, StorageId};
use crate::record::Record;

/// Records of one epoch for one replica. An append without records is either a *commit notice*, which only announces
/// the commit position, or a *probe*, which asks for a reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AppendRequest {
    /// The log.
    pub partition: PartitionId,
    /// The epoch of the segment.
    pub epoch: Epoch,
    /// The first LSN of the segment.
    pub base: Lsn,
    /// The LSN of the first record.
    pub first: Lsn,
    /// All records below are committed.
    pub committed: Lsn,
    /// All records below may be deleted.
    pub trimmed: Lsn,
    /// Whether a reply is required even without records.
    pub probe: bool,
    /// Whether a log server with a full disk may store the records in its reserve of free space. See
    /// [`crate::Sequencer::lacks_space`].
    pub reserve: bool,
    /// The last recovery of the log: a takeover without a fence quorum. It may be the takeover that began this segment.
    pub recovery: Option<RecoveryMark>,
    /// Contiguous from `first`, all written under `epoch`. Shared between the replicas.
    pub records: Arc<[Record]>,
}

impl AppendRequest {
    /// The size that counts toward byte limits.
    pub fn weight(&self) -> usize {
        64 + self.records.iter().map(Record::weight).sum::<usize>()
    }

    /// Returns `recovery` if the request proves that the chain contains it, and `None` otherwise.
    ///
    /// A recovery by an earlier epoch is in the chain. A recovery by this epoch is known to be there once the segment
    /// has committed a record, because nothing is committed before publication.
    pub fn published_recovery(&self) -> Option<RecoveryMark> {
        self.recovery.filter(|recovery| recovery.epoch < self.epoch || self.base < self.committed)
    }
}

/// A log server's reply to an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct AppendReply {
    /// The log.
    pub partition: PartitionId,
    /// The epoch of the append.
    pub epoch: Epoch,
    /// The storage ID of the log server that replies.
    pub storage: StorageId,
    /// Whether the log server's disk is full, so that it stores only records that may use its reserve of free space.
    pub is_full: bool,
    /// The result.
    pub outcome: AppendOutcome,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AppendOutcome {
    /// All records of the segment below `tail` are on disk.
    Stored {
        /// The local tail.
        tail: Lsn,
    },
    /// Not stored: records between the local tail and the append are missing.
    Gap {
        /// The local tail, on disk.
        tail: Lsn,
    },
    /// Not stored: the log server has promised a higher epoch.
    Fenced {
        /// The promised epoch.
        promised: Epoch,
    },
    /// Not stored, but a retry may succeed.
    Refused(Refusal),
}

/// Why a log server temporarily rejects an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The disk is nearly full.
    DiskFull,
    /// The write queue is full.
    Overloaded,
    /// The append conflicts with what the log server has stored. Either two takeovers used the same epoch, or the log
    /// server has trimmed records that an unpublished recovery would replace.
    BaseConflict,
    /// A record was corrupted in transit.
    Corrupt,
}

/// A request to reject appends of epochs below `epoch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FenceRequest {
    /// The log.
    pub partition: PartitionId,
    /// The epoch of the takeover.
    pub epoch: Epoch,
    /// The epoch of the chain's last segment, which is fenced.
    pub segment: Epoch,
    /// The last recovery (a takeover without a fence quorum) that the chain records.
    pub recovery: Option<RecoveryMark>,
}

/// A log server's reply to a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FenceReply {
    /// The storage ID of the log server that replies.
    pub storage: StorageId,
    /// The result.
    pub outcome: FenceOutcome,
}

/// The result of a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FenceOutcome {
    /// The log server has durably promised to reject appends below the new epoch.
    Promised {
        /// The log server's tail in the fenced segment; `None` if the log server does not know the segment.
        tail: Option<Lsn>,
        /// All records below are known to be committed; [`Lsn::ZERO`] if none are.
        committed: Lsn,
        /// All records below were committed and deleted.
        trimmed: Lsn,
        /// The epoch of the newest segment that the log server knows. This is the highest epoch below the new one for
        /// which it stores a segment, published or not. If its copy of the chain has a higher epoch, it is that epoch
        /// instead.
        newest: Epoch,
    },
    /// The log server has promised a higher epoch.
    Refused {
        /// The epoch that the log server has promised.
        promised: Epoch,
    },
}

/// A request for records of one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReadRequest {
    /// The log.
    pub partition: PartitionId,
    /// The segment's epoch.
    pub epoch: Epoch,
    /// The first requested LSN.
    pub from: Lsn,
    /// The LSN at which to stop. The log server then also returns records that may never be committed, so the caller
    /// needs other evidence before it applies them. `None`: it returns the records that it knows to be committed.
    pub end: Option<Lsn>,
    /// The reply ends when its records reach this size. It contains at least one record if one exists.
    pub bytes_max: usize,
}

/// A log server's reply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadReply {
    /// The storage ID of the log server that replies.
    pub storage: StorageId,
    /// The result.
    pub outcome: ReadOutcome,
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOutcome {
    /// Contiguous from the requested LSN. Empty if there are no records yet.
    Records {
        /// The records.
        records: Vec<Record>,
        /// The local tail of the segment.
        tail: Lsn,
        /// The end of the records of the segment that are known to be committed.
        committed: Lsn,
    },
    /// The requested records were trimmed. Records from `trimmed` on are available.
    Trimmed {
        /// The trim point.
        trimmed: Lsn,
    },
    /// The checksum of a record does not match.
    Corrupt {
        /// The LSN of the corrupt record.
        lsn: Lsn,
    },
    /// The log server does not know the segment.
    Unknown,
}

/// The state of one log on a log server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailReply {
    /// The storage ID of the log server that replies.
    pub storage: StorageId,
    /// The promised epoch.
    pub promised: Epoch,
    /// The trim point.
    pub trimmed: Lsn,
    /// The segments that the log server stores, ordered by epoch. Some of them may never have been published.
    pub segments: Vec<SegmentStatus>,
    /// The newest chain that a leader has stored here.
    pub chain: Option<PublishedChain>,
}

/// The state of one segment on a log server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentStatus {
    /// The segment's epoch.
    pub epoch: Epoch,
    /// The first LSN of the segment.
    pub base: Lsn,
    /// The local tail.
    pub tail: Lsn,
    /// The end of the records known to be committed.
    pub committed: Lsn,
}
