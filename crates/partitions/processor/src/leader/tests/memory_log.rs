//! A log server and its chains in memory.

use std::collections::BTreeMap;
use std::future::ready;
use std::mem;
use std::sync::Arc;

use abide_log::{
    Admission, Answer, AppendOutcome, AppendReply, AppendRequest, BoxFuture, ChainStore, ChainStoreError, FenceReply,
    FenceRequest, LocalLog, LogChain, PublishedChain, ReadOutcome, ReadReply, ReadRequest, Record, Refusal, ReplicaLog,
    StorageId, TailReply,
};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;

const STORAGE: StorageId = StorageId(1);

/// Stores the records of all logs. While it is stalled it answers no appends, so that nothing is committed.
#[derive(Default)]
pub struct MemoryLog(Mutex<Logs>);

#[derive(Default)]
struct Logs {
    logs: BTreeMap<PartitionId, Log>,
    stalled: bool,
    is_full: bool,
    replies: Vec<(Answer<AppendReply>, AppendReply)>,
}

#[derive(Default)]
struct Log {
    replica: ReplicaLog,
    records: BTreeMap<(Epoch, Lsn), Record>,
}

impl MemoryLog {
    pub fn stall(&self) {
        self.0.lock().stalled = true;
    }

    /// While the disk is full, only records that may use its reserve are stored.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Answers what was appended in the meantime.
    pub fn resume(&self) {
        self.0.lock().stalled = false;
        self.answer(usize::MAX);
    }

    /// Answers the first appends, and remains stalled.
    pub fn answer(&self, count: usize) {
        let replies = {
            let mut logs = self.0.lock();
            let count = count.min(logs.replies.len());
            let rest = logs.replies.split_off(count);
            mem::replace(&mut logs.replies, rest)
        };
        for (answer, reply) in replies {
            answer(reply);
        }
    }
}

impl LocalLog for MemoryLog {
    fn append(&self, request: AppendRequest, answer: Answer<AppendReply>) {
        let mut logs = self.0.lock();
        let is_full = logs.is_full;
        let log = logs.logs.entry(request.partition).or_default();
        let epoch = request.epoch;
        let count = request.records.len();
        let admission = if is_full && count > 0 && !request.reserve {
            Admission::Answer(AppendOutcome::Refused(Refusal::DiskFull))
        } else {
            log.replica.append(epoch, request.base, request.first, count, request.committed)
        };
        let outcome = match admission {
            Admission::Answer(outcome) => outcome,
            Admission::Store { skip, tail, .. } => {
                for record in &request.records[skip..] {
                    log.records.insert((epoch, record.lsn()), record.clone());
                }
                if request.records.is_empty() && !request.probe {
                    return;
                }
                AppendOutcome::Stored { tail }
            }
        };
        let reply = AppendReply { partition: request.partition, epoch, storage: STORAGE, is_full, outcome };
        if logs.stalled {
            logs.replies.push((answer, reply));
            return;
        }
        drop(logs);
        answer(reply);
    }

    fn fence(&self, request: FenceRequest, answer: Answer<FenceReply>) {
        let outcome = {
            let mut logs = self.0.lock();
            let log = logs.logs.entry(request.partition).or_default();
            log.replica.fence(request.epoch, request.segment)
        };
        answer(FenceReply { storage: STORAGE, outcome });
    }

    fn read_cached(&self, request: &ReadRequest) -> Option<ReadReply> {
        let logs = self.0.lock();
        let log = logs.logs.get(&request.partition);
        let tail = log.and_then(|log| log.replica.tail(request.epoch));
        let outcome = match log.zip(tail) {
            None => ReadOutcome::Unknown,
            Some((log, tail)) => {
                let committed = log.replica.committed(request.epoch);
                let end = request.end.unwrap_or(committed).min(tail);
                let range = (request.epoch, request.from)..(request.epoch, end.max(request.from));
                let records = log.records.range(range).map(|(_, record)| record.clone());
                ReadOutcome::Records { records: records.collect(), tail, committed }
            }
        };
        Some(ReadReply { storage: STORAGE, outcome })
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<'static, Option<ReadReply>> {
        Box::pin(ready(self.read_cached(&request)))
    }

    fn trim(&self, partition: PartitionId, trimmed: Lsn, answer: Answer<Lsn>) {
        let trim_point = {
            let mut logs = self.0.lock();
            let log = logs.logs.entry(partition).or_default();
            log.replica.trim(trimmed);
            log.replica.trim_point()
        };
        answer(trim_point);
    }

    fn tail(&self, partition: PartitionId) -> TailReply {
        let mut logs = self.0.lock();
        let log = logs.logs.entry(partition).or_default();
        TailReply {
            storage: STORAGE,
            promised: log.replica.promised(),
            trimmed: log.replica.trim_point(),
            segments: Vec::new(),
            chain: None,
        }
    }

    fn store_chain(&self, _: PartitionId, _: PublishedChain, answer: Answer<StorageId>) {
        answer(STORAGE);
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Lsn> {
        // Only followers subscribe.
        watch::channel(Lsn::ZERO).1
    }
}

/// Stores the chains of all logs.
#[derive(Default)]
pub struct MemoryChains(Mutex<BTreeMap<PartitionId, VersionedChain>>);

type VersionedChain = (u64, watch::Sender<Arc<LogChain>>);

impl ChainStore for MemoryChains {
    fn load(&self, partition: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        let mut chains = self.0.lock();
        let (version, chain) = chains.entry(partition).or_default();
        let loaded = (*version, (**chain.borrow()).clone());
        Box::pin(async move { Ok(loaded) })
    }

    fn publish<'a>(
        &'a self,
        partition: PartitionId,
        expected: u64,
        new: &'a LogChain,
    ) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        let mut chains = self.0.lock();
        let (version, chain) = chains.entry(partition).or_default();
        let published = if *version == expected {
            *version += 1;
            chain.send_replace(Arc::new(new.clone()));
            Ok(*version)
        } else {
            Err(ChainStoreError::Conflict)
        };
        Box::pin(async move { published })
    }

    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        let mut chains = self.0.lock();
        chains.entry(partition).or_default().1.subscribe()
    }
}
