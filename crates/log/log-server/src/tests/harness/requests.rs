//! The leaders in these tests, their records and their requests.

use std::ops::Range;

use abide_log::{
    AppendRequest, FenceRequest, LogChain, PublishedChain, ReadRequest, Record, RecoveryMark, Segment, SegmentReplica,
    StorageId,
};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use crate::keys::Key;

pub const LOG: PartitionId = PartitionId(1);
/// The first leader of [`LOG`]. A file has room for ten of its records, and is nearly empty with one.
pub const FIRST: Leader = Leader { log: LOG, epoch: Epoch(1), base: Lsn(1), record_bytes: 1000, recovery: None };
/// A successor of [`FIRST`], which replaces its records from 3 on.
pub const SECOND: Leader = Leader { epoch: Epoch(2), base: Lsn(3), ..FIRST };
/// Like [`SECOND`], but after a recovery.
pub const RECOVERED: Leader = Leader { recovery: Some(RecoveryMark { epoch: Epoch(2), at: Lsn(3) }), ..SECOND };
/// The leader of another log.
pub const OTHER: Leader = Leader { log: PartitionId(2), ..FIRST };

/// The writer of one segment.
#[derive(Debug, Clone, Copy)]
pub struct Leader {
    pub log: PartitionId,
    pub epoch: Epoch,
    pub base: Lsn,
    pub record_bytes: usize,
    pub recovery: Option<RecoveryMark>,
}

/// A request that changes a log.
#[derive(Clone)]
pub enum Request {
    Append(AppendRequest),
    Fence(FenceRequest),
    Trim(PartitionId, Lsn),
    StoreChain(PublishedChain),
}

impl From<AppendRequest> for Request {
    fn from(request: AppendRequest) -> Self {
        Self::Append(request)
    }
}

impl Leader {
    /// An append of `records`, which says that the earlier ones are committed.
    pub fn append(self, records: Range<u64>) -> AppendRequest {
        AppendRequest {
            partition: self.log,
            epoch: self.epoch,
            base: self.base,
            first: Lsn(records.start),
            committed: Lsn(records.start),
            trimmed: Lsn::ZERO,
            probe: true,
            reserve: false,
            recovery: self.recovery,
            records: records.map(|lsn| self.record(lsn)).collect(),
        }
    }

    /// The fence with which this leader ends the segment of the previous epoch.
    pub fn fence(self) -> Request {
        let segment = Epoch(self.epoch.0 - 1);
        Request::Fence(FenceRequest { partition: self.log, epoch: self.epoch, segment, recovery: self.recovery })
    }

    pub fn trim(self, first: u64) -> Request {
        Request::Trim(self.log, Lsn(first))
    }

    pub fn read(self, records: Range<u64>) -> ReadRequest {
        ReadRequest { end: Some(Lsn(records.end)), ..self.read_committed(records.start) }
    }

    pub fn read_committed(self, from: u64) -> ReadRequest {
        ReadRequest { partition: self.log, epoch: self.epoch, from: Lsn(from), end: None, bytes_max: 1 << 20 }
    }

    /// The unique beginning of a record's payload.
    pub fn label(self, lsn: u64) -> Vec<u8> {
        format!("<{}/{}/{lsn}>", self.log.0, self.epoch.0).into_bytes()
    }

    pub fn record_key(self, lsn: u64) -> Key {
        Key::Record(self.log, self.epoch, Lsn(lsn))
    }

    /// The key of the row of the index that ends with the record `last`.
    pub fn index_key(self, last: u64) -> Key {
        Key::Run(self.log, self.epoch, Lsn(last))
    }

    fn record(self, lsn: u64) -> Record {
        let label = self.label(lsn);
        let mut payload = vec![0; self.record_bytes];
        payload[..label.len()].copy_from_slice(&label);
        Record::new(self.log, self.epoch, Lsn(lsn), payload.into())
    }
}

/// A chain with a segment on the nodes 1 to 3 for each leader.
pub fn chain(version: u64, leaders: &[Leader]) -> PublishedChain {
    let replicas = [1, 2, 3].map(|node| SegmentReplica { node: NodeId(node), storage: Some(StorageId(1)) });
    let mut chain = LogChain::default();
    for leader in leaders {
        chain = chain.extended(Segment::open(leader.epoch, leader.base, replicas.to_vec(), 2).unwrap());
    }
    PublishedChain { version, chain }
}
