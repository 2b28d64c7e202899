//! Client of the log servers: calls the local one directly and the others over the network.
//!
//! Appends and their replies are one-way messages; fence, read, trim and tail are calls. Start at
//! [`LogClient::send`].

use std::collections::BTreeMap;
use std::future::Future;
use std::mem;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::{Fabric, SendError, Service};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot, watch};

use crate::chain::{PublishedChain, StorageId};
use crate::message::{
    AppendOutcome, AppendReply, AppendRequest, FenceReply, FenceRequest, ReadReply, ReadRequest, TailReply,
};
use crate::sequencer::Sequencer;
use crate::wire::{
    DecodeError, decode_fence_reply, decode_read_reply, decode_store_chain_reply, decode_tail_reply, decode_trim_reply,
    encode_append, encode_fence, encode_read, encode_store_chain, encode_tail, encode_trim,
};

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Receives the replies to a log's appends. Called on the log server's writer thread and on
/// connection tasks, so it must not block.
pub type ReplyCallback = Arc<dyn Fn(NodeId, AppendReply) + Send + Sync>;

/// Receives one reply of the local log server. Called on its writer thread, so it must not block.
pub type Answer<T> = Box<dyn FnOnce(T) + Send>;

/// Carries messages between the log services of the nodes. Implemented by [`Fabric`] and by tests.
pub trait LogTransport: Send + Sync + 'static {
    /// Queues a message without waiting. Messages arrive in order.
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError>;

    /// Sends a request and waits for the reply.
    fn call(
        &self,
        to: NodeId,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, abide_rpc::CallError>>;

    /// Identifies the current connection to another node; `None` while there is none. When the
    /// number changes, messages may have been lost.
    fn connection(&self, to: NodeId) -> Option<u64>;
}

impl LogTransport for Fabric {
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        Fabric::send(self, to, Service::Log, payload)
    }

    fn call(
        &self,
        to: NodeId,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, abide_rpc::CallError>> {
        Box::pin(Fabric::call(self, to, Service::Log, payload, deadline))
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        Fabric::connection(self, to)
    }
}

/// The log server of this node, called without serialization.
pub trait LocalLog: Send + Sync + 'static {
    /// Stores the records durably, then replies. Does not block the caller. A commit notice gets no reply if it only
    /// raises the commit position of a stored segment that is not fenced.
    fn append(&self, request: AppendRequest, reply: Answer<AppendReply>);

    /// Durably promises to reject older epochs, then replies.
    fn fence(&self, request: FenceRequest, reply: Answer<FenceReply>);

    /// Reads from memory; `None` if a disk read is needed.
    fn read_cached(&self, request: &ReadRequest) -> Option<ReadReply>;

    /// Reads from memory or disk. Returns `None` if the process is shutting down.
    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<'static, Option<ReadReply>>;

    /// Durably deletes all records below `trimmed`, then replies with the trim point.
    fn trim(&self, partition: PartitionId, trimmed: Lsn, reply: Answer<Lsn>);

    /// The state of a log.
    fn tail(&self, partition: PartitionId) -> TailReply;

    /// The approximate size of a range of records on this log server; 0 if it is unknown.
    fn stored_bytes(&self, _partition: PartitionId, _records: Range<Lsn>) -> u64 {
        0
    }

    /// Whether the log server's disk is so full that it stores only records that may use its reserve of free space.
    fn is_full(&self) -> bool {
        false
    }

    /// Durably stores a copy of the log's chain unless a newer one is stored, then replies.
    fn store_chain(&self, partition: PartitionId, chain: PublishedChain, reply: Answer<StorageId>);

    /// Subscribes to the end of the records that are both stored here and known to be committed.
    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Lsn>;
}

/// Why a call to a log server failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The call failed. The source tells whether the request may have been executed.
    #[error("cannot call the log server of {node}")]
    Call {
        /// The log server's node.
        node: NodeId,
        /// The cause.
        source: abide_rpc::CallError,
    },
    /// The response is invalid.
    #[error("the log server of {node} sent an invalid response")]
    Decode {
        /// The log server's node.
        node: NodeId,
        /// The cause.
        source: DecodeError,
    },
    /// The local log server is shutting down.
    #[error("the local log server is shutting down")]
    Gone,
}

/// Sends requests to the log servers and dispatches their replies.
pub struct LogClient {
    node: NodeId,
    transport: Arc<dyn LogTransport>,
    local: Option<Arc<dyn LocalLog>>,
    callbacks: Arc<Callbacks>,
    attempted: Mutex<BTreeMap<PartitionId, Epoch>>,
}

#[derive(Default)]
struct Callbacks(RwLock<BTreeMap<PartitionId, ReplyCallback>>);

impl Callbacks {
    fn deliver(&self, from: NodeId, reply: AppendReply) {
        // Cloned, so that the callback may register another one.
        let callback = self.0.read().get(&reply.partition).cloned();
        if let Some(callback) = callback {
            callback(from, reply);
        }
    }
}

impl LogClient {
    /// Creates the client of `node`. `local` is the node's own log server, if it has one.
    pub fn new(node: NodeId, transport: Arc<dyn LogTransport>, local: Option<Arc<dyn LocalLog>>) -> Arc<Self> {
        Arc::new(Self { node, transport, local, callbacks: Arc::default(), attempted: Mutex::default() })
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// This node's log server.
    pub fn local(&self) -> Option<&Arc<dyn LocalLog>> {
        self.local.as_ref()
    }

    /// Identifies the current connection to the log server of `node`; `None` while there is none.
    pub fn connection(&self, node: NodeId) -> Option<u64> {
        match self.local_of(node) {
            Some(_) => Some(0),
            None => self.transport.connection(node),
        }
    }

    /// Passes the replies to the appends of `partition` to `callback` from now on.
    pub fn register(&self, partition: PartitionId, callback: ReplyCallback) {
        self.callbacks.0.write().insert(partition, callback);
    }

    /// Drops the answers to the appends of `partition` from now on.
    pub fn unregister(&self, partition: PartitionId) {
        self.callbacks.0.write().remove(&partition);
    }

    /// Dispatches a reply that arrived over the network.
    pub fn deliver(&self, from: NodeId, reply: AppendReply) {
        self.callbacks.deliver(from, reply);
    }

    /// Sends the pending appends of `sequencer` and reports failures to it; `out` is a reusable
    /// buffer.
    pub fn send(&self, sequencer: &mut Sequencer, out: &mut Vec<(NodeId, AppendRequest)>) {
        self.send_except(&[], sequencer, out);
    }

    /// Like [`Self::send`], but skips the replicas in `delayed`. Their records wait for a later call.
    pub(crate) fn send_except(
        &self,
        delayed: &[NodeId],
        sequencer: &mut Sequencer,
        out: &mut Vec<(NodeId, AppendRequest)>,
    ) {
        out.clear();
        sequencer.poll_send_except(delayed, out);
        self.send_all(sequencer, out);
    }

    /// Sends the commit position to replicas that do not know it yet.
    pub fn send_commit(&self, sequencer: &mut Sequencer, out: &mut Vec<(NodeId, AppendRequest)>) {
        out.clear();
        sequencer.poll_commit(out);
        self.send_all(sequencer, out);
    }

    fn send_all(&self, sequencer: &mut Sequencer, out: &mut Vec<(NodeId, AppendRequest)>) {
        let mut encoded: Option<(AppendRequest, Bytes)> = None;
        // Remote replicas first, because they take longer.
        for remote in [true, false] {
            for (node, request) in &*out {
                if remote == (*node == self.node && self.local.is_some()) {
                    continue;
                }
                if !remote {
                    self.append_locally(request.clone());
                    continue;
                }
                let payload = match &encoded {
                    Some((same, payload)) if is_same(same, request) => payload.clone(),
                    _ => {
                        let payload = encode_append(request);
                        encoded = Some((request.clone(), payload.clone()));
                        payload
                    }
                };
                match self.transport.send(*node, payload) {
                    Ok(()) => {}
                    Err(SendError::Unreachable) => sequencer.on_disconnected(*node),
                    Err(error @ (SendError::Full | SendError::TooLarge { .. })) => {
                        tracing::warn!(
                            partition = %request.partition, %node, lsn = %request.first, %error,
                            "append not sent"
                        );
                        sequencer.on_stalled(*node);
                    }
                }
            }
        }
        out.clear();
    }

    fn append_locally(&self, request: AppendRequest) {
        if let Some(local) = &self.local {
            let callbacks = self.callbacks.clone();
            let node = self.node;
            local.append(request, Box::new(move |reply| callbacks.deliver(node, reply)));
        }
    }

    /// Asks the log server of `node` to reject older epochs.
    pub async fn fence(
        &self,
        node: NodeId,
        request: FenceRequest,
        deadline: Duration,
    ) -> Result<FenceReply, CallError> {
        if let Some(local) = self.local_of(node) {
            let (reply, answer) = oneshot::channel();
            local.fence(
                request,
                Box::new(move |promise| {
                    // The receiver is gone if the takeover was cancelled.
                    let _ = reply.send(promise);
                }),
            );
            return answer.await.map_err(|_| CallError::Gone);
        }
        let bytes = self.call(node, encode_fence(&request), deadline).await?;
        decode_fence_reply(bytes).map_err(|source| CallError::Decode { node, source })
    }

    /// Reads from the log server of `node`; a remote one waits up to `wait` for the first record.
    pub async fn read(
        &self,
        node: NodeId,
        request: ReadRequest,
        wait: Duration,
        deadline: Duration,
    ) -> Result<ReadReply, CallError> {
        if let Some(local) = self.local_of(node) {
            if let Some(reply) = local.read_cached(&request) {
                return Ok(reply);
            }
            return local.clone().read(request).await.ok_or(CallError::Gone);
        }
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let payload = encode_read(&request, wait_ms);
        let bytes = self.call(node, payload, wait + deadline).await?;
        decode_read_reply(&request, bytes).map_err(|source| CallError::Decode { node, source })
    }

    /// Deletes all records below `trimmed` on `node` and returns its trim point. The records must
    /// be committed, and no replica of the partition may still need them.
    pub async fn trim(
        &self,
        node: NodeId,
        partition: PartitionId,
        trimmed: Lsn,
        deadline: Duration,
    ) -> Result<Lsn, CallError> {
        if let Some(local) = self.local_of(node) {
            let (reply, answer) = oneshot::channel();
            local.trim(
                partition,
                trimmed,
                Box::new(move |point| {
                    // The receiver is gone if the caller was cancelled.
                    let _ = reply.send(point);
                }),
            );
            return answer.await.map_err(|_| CallError::Gone);
        }
        let bytes = self.call(node, encode_trim(partition, trimmed), deadline).await?;
        decode_trim_reply(bytes).map_err(|source| CallError::Decode { node, source })
    }

    /// Returns the state of a log on `node`.
    pub async fn tail(&self, node: NodeId, partition: PartitionId, deadline: Duration) -> Result<TailReply, CallError> {
        if let Some(local) = self.local_of(node) {
            return Ok(local.tail(partition));
        }
        let bytes = self.call(node, encode_tail(partition), deadline).await?;
        decode_tail_reply(bytes).map_err(|source| CallError::Decode { node, source })
    }

    /// Stores a copy of a log's chain on `node`. Returns the storage ID of its log server.
    pub(crate) async fn store_chain(
        &self,
        node: NodeId,
        partition: PartitionId,
        chain: Arc<PublishedChain>,
        deadline: Duration,
    ) -> Result<StorageId, CallError> {
        if let Some(local) = self.local_of(node) {
            let (reply, answer) = oneshot::channel();
            local.store_chain(
                partition,
                PublishedChain::clone(&chain),
                Box::new(move |storage| {
                    // The receiver is gone if enough other replicas have answered.
                    let _ = reply.send(storage);
                }),
            );
            return answer.await.map_err(|_| CallError::Gone);
        }
        let bytes = self.call(node, encode_store_chain(partition, &chain), deadline).await?;
        decode_store_chain_reply(bytes).map_err(|source| CallError::Decode { node, source })
    }

    /// Marks `epoch` as used for `partition`. Returns false if this epoch or a higher one was used
    /// before.
    pub(crate) fn attempt(&self, partition: PartitionId, epoch: Epoch) -> bool {
        let mut attempted = self.attempted.lock();
        let last = attempted.entry(partition).or_default();
        let fresh = *last < epoch;
        *last = epoch.max(*last);
        fresh
    }

    fn local_of(&self, node: NodeId) -> Option<&Arc<dyn LocalLog>> {
        self.local.as_ref().filter(|_| node == self.node)
    }

    async fn call(&self, node: NodeId, payload: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        let answer = self.transport.call(node, payload, deadline).await;
        answer.map_err(|source| CallError::Call { node, source })
    }
}

fn is_same(a: &AppendRequest, b: &AppendRequest) -> bool {
    let same_records = Arc::ptr_eq(&a.records, &b.records) || (a.records.is_empty() && b.records.is_empty());
    same_records
        && (a.partition, a.epoch, a.base, a.first) == (b.partition, b.epoch, b.base, b.first)
        && (a.committed, a.trimmed) == (b.committed, b.trimmed)
        && (a.probe, a.reserve) == (b.probe, b.reserve)
}

/// Buffers the replies to a log's appends until the leader processes them. Acknowledgements are
/// cumulative, so only the last one of each replica is kept.
#[derive(Default)]
pub struct Mailbox {
    replies: Mutex<Vec<(NodeId, AppendReply)>>,
    /// The replica whose acknowledgements do not wake the leader. See [`Self::mute`].
    muted: Mutex<Option<NodeId>>,
    arrived: Notify,
}

impl Mailbox {
    /// Creates an empty mailbox; register its [`Self::callback`].
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The callback that adds replies.
    pub fn callback(self: &Arc<Self>) -> ReplyCallback {
        let mailbox = self.clone();
        Arc::new(move |from, reply| mailbox.put(from, reply))
    }

    /// Adds a reply.
    pub fn put(&self, from: NodeId, reply: AppendReply) {
        let is_stored = matches!(reply.outcome, AppendOutcome::Stored { .. });
        let mut replies = self.replies.lock();
        let last = replies.iter().rposition(|(node, _)| *node == from);
        match last {
            Some(last) if supersedes(&replies[last].1, &reply) => replies[last].1 = reply,
            _ if replies.len() < Self::REPLIES_MAX => replies.push((from, reply)),
            // Equivalent to a lost message: the next tick recovers from it.
            _ => return,
        }
        drop(replies);
        // Read `muted` only after the reply is added. A leader that changes `muted` looks for replies next, so it
        // either finds this reply or is notified.
        if !is_stored || *self.muted.lock() != Some(from) {
            self.arrived.notify_one();
        }
    }

    /// Stops acknowledgements of `node` from ending a wait in [`Self::take`]. They are still buffered, and are returned
    /// with the next reply that ends the wait. With `None`, every reply ends the wait again.
    pub(crate) fn mute(&self, node: Option<NodeId>) {
        *self.muted.lock() = node;
    }

    /// The maximum number of buffered replies. It limits the memory that a faulty peer can use, and is far above what a
    /// slow leader accumulates.
    const REPLIES_MAX: usize = 4096;

    /// Waits for replies and moves them to `out`. Cancel-safe.
    pub async fn take(&self, out: &mut Vec<(NodeId, AppendReply)>) {
        loop {
            if self.try_take(out) {
                return;
            }
            self.arrived.notified().await;
        }
    }

    /// Moves the buffered replies to `out`. Returns false if there are none.
    pub fn try_take(&self, out: &mut Vec<(NodeId, AppendReply)>) -> bool {
        let mut replies = mem::take(&mut *self.replies.lock());
        let any = !replies.is_empty();
        out.append(&mut replies);
        any
    }
}

/// Whether `new` can replace `old`: both acknowledge records of one segment on one disk, and `new` covers at least as
/// many.
fn supersedes(old: &AppendReply, new: &AppendReply) -> bool {
    let stored = |outcome| match outcome {
        AppendOutcome::Stored { tail } => Some(tail),
        _ => None,
    };
    let same = (old.epoch, old.storage) == (new.epoch, new.storage);
    let tails = stored(old.outcome).zip(stored(new.outcome));
    same && tails.is_some_and(|(old, new)| old <= new)
}
