//! Log servers in memory, whose faults a test sets one by one.
//!
//! They decide with the real [`ReplicaLog`]. A call to node N takes N milliseconds, so replies arrive in the order of the
//! nodes. Start at [`Server`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use abide_clock::sleep;
use abide_log::{
    Admission, Answer, AppendOutcome, AppendReply, AppendRequest, BoxFuture, FenceOutcome, FenceReply, FenceRequest,
    Incoming, IncomingCall, LocalLog, LogClient, LogTransport, PublishedChain, ReadOutcome, ReadReply, ReadRequest,
    Record, ReplicaLog, SegmentStatus, StorageId, TailReply, decode_call, decode_message, encode_fence_reply,
    encode_read_reply, encode_store_chain_reply, encode_tail_reply,
};
use abide_rpc::{CallError, SendError};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// What is wrong with a log server.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// It has no connection.
    Down,
    /// Requests to store a chain are lost.
    LosesChains,
    /// Requests for its copy of the chain are lost.
    HidesChain,
    /// It refuses to store a chain.
    RefusesChains,
    /// Requests for records are lost.
    LosesReads,
    /// All reads have this outcome.
    Reads(ReadOutcome),
}

/// One log server with one log.
#[derive(Default)]
pub struct Server {
    pub storage: u64,
    pub log: ReplicaLog,
    pub records: BTreeMap<(Epoch, Lsn), Record>,
    pub chain: Option<PublishedChain>,
    pub fault: Option<Fault>,
    pub last_append: Option<AppendRequest>,
    pub last_fence: Option<FenceRequest>,
    pub fences: usize,
}

/// The log servers of the nodes 1 to 5. As a [`LocalLog`], it is the one of node 1.
#[derive(Default)]
pub struct Servers {
    servers: [Mutex<Server>; 5],
    commits: watch::Sender<Lsn>,
    /// Receives the replies to appends.
    pub client: OnceLock<Weak<LogClient>>,
}

impl Servers {
    pub fn get(&self, node: u32) -> MutexGuard<'_, Server> {
        self.servers[node as usize - 1].lock()
    }
}

impl Server {
    fn append(&mut self, request: AppendRequest) -> AppendReply {
        let AppendRequest { partition, epoch, base, first, committed, .. } = request;
        self.log.trim(request.trimmed);
        let outcome = match self.log.append(epoch, base, first, request.records.len(), committed) {
            Admission::Answer(outcome) => outcome,
            Admission::Store { skip, tail, .. } => {
                for record in &request.records[skip..] {
                    self.records.insert((epoch, record.lsn()), record.clone());
                }
                AppendOutcome::Stored { tail }
            }
        };
        self.last_append = Some(request);
        AppendReply { partition, epoch, storage: StorageId(self.storage), is_full: false, outcome }
    }

    fn call(&mut self, call: IncomingCall) -> Result<Bytes, CallError> {
        match (call, &self.fault) {
            (_, Some(Fault::Down)) => Err(CallError::Unreachable),
            (IncomingCall::StoreChain(..), Some(Fault::LosesChains)) => Err(CallError::TimedOut),
            (IncomingCall::StoreChain(..), Some(Fault::RefusesChains)) => {
                Err(CallError::Refused("invalid epoch".into()))
            }
            (IncomingCall::Read(..), Some(Fault::LosesReads)) => Err(CallError::TimedOut),
            (IncomingCall::Tail(_), Some(Fault::HidesChain)) => Err(CallError::Broken),
            (IncomingCall::StoreChain(_, chain), _) => Ok(encode_store_chain_reply(self.store_chain(chain))),
            (IncomingCall::Tail(_), _) => Ok(encode_tail_reply(&self.tail())),
            (IncomingCall::Fence(request), _) => Ok(encode_fence_reply(&self.fence(request))),
            (IncomingCall::Read(request, _), _) => Ok(encode_read_reply(request.from, &self.read(&request))),
            (IncomingCall::Trim(..), _) => panic!("the log trims only through appends"),
        }
    }

    fn fence(&mut self, request: FenceRequest) -> FenceReply {
        self.last_fence = Some(request);
        self.fences += 1;
        let mut outcome = self.log.fence(request.epoch, request.segment);
        if let (FenceOutcome::Promised { newest, .. }, Some(copy)) = (&mut outcome, &self.chain) {
            *newest = copy.chain.epoch().max(*newest);
        }
        FenceReply { storage: StorageId(self.storage), outcome }
    }

    fn read(&self, request: &ReadRequest) -> ReadReply {
        let trimmed = self.log.trim_point();
        let outcome = match (&self.fault, self.log.tail(request.epoch)) {
            (Some(Fault::Reads(outcome)), _) => outcome.clone(),
            _ if request.from < trimmed => ReadOutcome::Trimmed { trimmed },
            (_, None) => ReadOutcome::Unknown,
            (_, Some(tail)) => {
                let committed = self.log.committed(request.epoch);
                let lsns = request.from.0..request.end.unwrap_or(committed).min(tail).0;
                let records = lsns.map(|lsn| self.records[&(request.epoch, Lsn(lsn))].clone()).collect();
                ReadOutcome::Records { records, tail, committed }
            }
        };
        ReadReply { storage: StorageId(self.storage), outcome }
    }

    fn tail(&self) -> TailReply {
        let segments = self.log.segments().iter().map(|(epoch, segment)| SegmentStatus {
            epoch: *epoch,
            base: segment.base,
            tail: segment.tail,
            committed: segment.committed,
        });
        TailReply {
            storage: StorageId(self.storage),
            promised: self.log.promised(),
            trimmed: self.log.trim_point(),
            segments: segments.collect(),
            chain: self.chain.clone(),
        }
    }

    fn store_chain(&mut self, chain: PublishedChain) -> StorageId {
        if self.chain.as_ref().is_none_or(|stored| chain.is_newer_than(stored)) {
            self.chain = Some(chain);
        }
        StorageId(self.storage)
    }
}

impl LogTransport for Servers {
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        self.connection(to).ok_or(SendError::Unreachable)?;
        let Incoming::Append(request) = decode_message(payload).unwrap() else {
            panic!("a leader sends only intact appends");
        };
        let reply = self.get(to.0).append(request);
        self.client.get().and_then(Weak::upgrade).unwrap().deliver(to, reply);
        Ok(())
    }

    fn call(&self, to: NodeId, payload: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        let reply = self.get(to.0).call(decode_call(payload).unwrap());
        Box::pin(async move {
            sleep(Duration::from_millis(to.0.into())).await;
            reply
        })
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        (self.get(to.0).fault != Some(Fault::Down)).then_some(1)
    }
}

impl LocalLog for Servers {
    fn append(&self, request: AppendRequest, reply: Answer<AppendReply>) {
        reply(self.get(1).append(request));
    }

    fn fence(&self, request: FenceRequest, reply: Answer<FenceReply>) {
        reply(self.get(1).fence(request));
    }

    fn read_cached(&self, _: &ReadRequest) -> Option<ReadReply> {
        None
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<'static, Option<ReadReply>> {
        let reply = self.get(1).read(&request);
        Box::pin(async { Some(reply) })
    }

    fn trim(&self, _: PartitionId, _: Lsn, _: Answer<Lsn>) {
        panic!("the log trims only through appends");
    }

    fn tail(&self, _: PartitionId) -> TailReply {
        self.get(1).tail()
    }

    fn store_chain(&self, _: PartitionId, chain: PublishedChain, reply: Answer<StorageId>) {
        reply(self.get(1).store_chain(chain));
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Lsn> {
        self.commits.subscribe()
    }
}
