//! Messages between log clients (sequencers, takeovers, readers) and log servers.

use std::sync::Arc;

use abide_types::{Epoch, Lsn, PartitionId};

use crate::chain::{PublishedChain, Salvaged, StorageId};
use crate::record::Record;

/// Records of one epoch for one replica. Without records, it is a commit notice or a probe.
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
    /// The last recovery of the log, which may be the takeover of this segment.
    pub recovery: Option<Salvaged>,
    /// Contiguous from `first`, all written under `epoch`. Shared between the replicas.
    pub records: Arc<[Record]>,
}

impl AppendRequest {
    /// The size that counts toward byte limits.
    pub fn weight(&self) -> usize {
        64 + self.records.iter().map(Record::weight).sum::<usize>()
    }

    /// The recovery, if the chain contains it. A segment commits nothing before it is published.
    pub fn published_recovery(&self) -> Option<Salvaged> {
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
    /// The storage that replies.
    pub storage: StorageId,
    /// Whether its disk is full, so that it stores only records that may use the reserve.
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
    /// The segment does not fit: two takeovers used the same epoch, or the log server has trimmed
    /// records that an unpublished recovery would replace.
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
    /// The last recovery in the chain.
    pub recovery: Option<Salvaged>,
}

/// A log server's reply to a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FenceReply {
    /// The storage that replies.
    pub storage: StorageId,
    /// The result.
    pub outcome: FenceOutcome,
}

/// The result of a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FenceOutcome {
    /// The log server has durably promised to reject appends below the new epoch.
    Promised {
        /// Tail in the fenced segment; `None` if no record of it was ever stored here.
        tail: Option<Lsn>,
        /// All records below are known to be committed; [`Lsn::ZERO`] if none are.
        committed: Lsn,
        /// All records below were committed and deleted.
        trimmed: Lsn,
        /// The highest epoch below the new one with a segment stored here, published or not, or the
        /// epoch of the stored chain if it is higher.
        newest: Epoch,
    },
    /// The log server has promised a higher epoch.
    Refused {
        /// That epoch.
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
    /// The LSN at which to stop. The caller must know that all records below it are committed, or
    /// must have fenced the segment. `None`: the log server returns the records that it knows to
    /// be committed.
    pub end: Option<Lsn>,
    /// Size after which the reply ends. It contains at least one record if one exists.
    pub bytes_max: usize,
}

/// A log server's reply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadReply {
    /// The storage that replies.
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
        /// Its position.
        lsn: Lsn,
    },
    /// No record of the segment was ever stored here.
    Unknown,
}

/// The state of one log on a log server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TailReply {
    /// The storage that replies.
    pub storage: StorageId,
    /// The promised epoch.
    pub promised: Epoch,
    /// The trim point.
    pub trimmed: Lsn,
    /// Its segments by epoch. Some of them may never have been published.
    pub segments: Vec<SegmentStatus>,
    /// The newest chain that a leader has stored here.
    pub chain: Option<PublishedChain>,
}

/// The state of one segment on a log server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentStatus {
    /// The segment's epoch.
    pub epoch: Epoch,
    /// Its first LSN.
    pub base: Lsn,
    /// The local tail.
    pub tail: Lsn,
    /// The end of the records known to be committed.
    pub committed: Lsn,
}
