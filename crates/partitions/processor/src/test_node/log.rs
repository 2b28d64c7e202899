//! A log server that can only be read, one record at a time.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use abide_log::{
    Answer, AppendReply, AppendRequest, BoxFuture, FenceReply, FenceRequest, LocalLog, PublishedChain, ReadOutcome,
    ReadReply, ReadRequest, Record, SegmentStatus, StorageId, TailReply,
};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::chains::STORAGE;

#[derive(Default)]
pub(crate) struct TestLog {
    segments: Mutex<Vec<SegmentStatus>>,
    /// The first record that is not trimmed.
    pub(crate) first: Mutex<Lsn>,
    pub(crate) damaged: Mutex<Option<Lsn>>,
}

impl TestLog {
    /// Replaces the records of `epoch`. Those below `committed` are known to be committed.
    pub(crate) fn store(&self, epoch: Epoch, records: Range<u64>, committed: Lsn) {
        let mut segments = self.segments.lock();
        segments.retain(|segment| segment.epoch != epoch);
        segments.push(SegmentStatus { epoch, base: Lsn(records.start), tail: Lsn(records.end), committed });
    }

    fn outcome(&self, request: &ReadRequest) -> ReadOutcome {
        let lsn = request.from;
        let trimmed = *self.first.lock();
        if lsn < trimmed {
            return ReadOutcome::Trimmed { trimmed };
        }
        if *self.damaged.lock() == Some(lsn) {
            return ReadOutcome::Corrupt { lsn };
        }
        let segments = self.segments.lock();
        let Some(segment) = segments.iter().find(|segment| segment.epoch == request.epoch) else {
            return ReadOutcome::Unknown;
        };
        let visible = segment.base..request.end.unwrap_or(segment.committed).min(segment.tail);
        let record = visible.contains(&lsn).then(|| Record::new(request.partition, request.epoch, lsn, Bytes::new()));
        ReadOutcome::Records { records: Vec::from_iter(record), tail: segment.tail, committed: segment.committed }
    }
}

impl LocalLog for TestLog {
    fn read_cached(&self, request: &ReadRequest) -> Option<ReadReply> {
        Some(ReadReply { storage: STORAGE, outcome: self.outcome(request) })
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<'static, Option<ReadReply>> {
        Box::pin(ready(self.read_cached(&request)))
    }

    fn tail(&self, _: PartitionId) -> TailReply {
        let segments = self.segments.lock().clone();
        TailReply { storage: STORAGE, promised: Epoch(0), trimmed: *self.first.lock(), segments, chain: None }
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Lsn> {
        let committed = self.segments.lock().iter().map(|segment| segment.committed).max();
        watch::channel(committed.unwrap_or_default()).1
    }

    fn append(&self, _: AppendRequest, _: Answer<AppendReply>) {
        panic!("the log is read-only");
    }

    fn fence(&self, _: FenceRequest, _: Answer<FenceReply>) {
        panic!("the log is read-only");
    }

    fn trim(&self, _: PartitionId, _: Lsn, _: Answer<Lsn>) {
        panic!("the log is read-only");
    }

    fn store_chain(&self, _: PartitionId, _: PublishedChain, _: Answer<StorageId>) {
        panic!("the log is read-only");
    }
}
