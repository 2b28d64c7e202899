//! The writer's task, which combines the waiting requests of all logs into one batch.
//!
//! The writer is a future, so that a thread can run it in production and a task in the simulation. Start at
//! [`Writer::run`].

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use abide_clock::now;
use abide_log::{
    Admission, Answer, AppendOutcome, AppendReply, AppendRequest, FenceReply, FenceRequest, PublishedChain, Record,
    RecoveryMark, Refusal, StorageId,
};
use abide_probe::{self as probe, Probe};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use crate::metrics::Metrics;
use crate::platform::Join;
use crate::space::Space;
use crate::store::{Store, StoreError};
use crate::view::{LogView, Views};

/// A request to the writer.
pub(crate) enum Job {
    Append(AppendRequest, ReplyTo),
    Fence(FenceRequest, Answer<FenceReply>),
    Trim(PartitionId, Lsn, Answer<Lsn>),
    StoreChain(PartitionId, Box<PublishedChain>, Answer<StorageId>),
    /// Stops writing to the WAL file with this number, because it is damaged.
    LeaveFile(u32),
}

/// The recipient of an append's reply.
pub(crate) enum ReplyTo {
    Local(Answer<AppendReply>),
    Peer(NodeId),
}

/// Sends replies to another node.
pub(crate) type PeerReplies = Arc<dyn Fn(NodeId, &[AppendReply]) + Send + Sync>;

/// Requests that wait for the writer. Appends beyond the size limit are rejected.
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    bytes_max: usize,
}

#[derive(Default)]
struct QueueState {
    /// Requests to fence a log or to store a chain. They overtake all other requests, because a takeover waits for
    /// them.
    urgent: VecDeque<Job>,
    jobs: VecDeque<Job>,
    /// The size of `jobs`.
    bytes: usize,
    closed: bool,
    /// Set while the writer waits for a job.
    writer: Option<Waker>,
}

impl Queue {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { state: Mutex::default(), bytes_max }
    }

    /// Adds a job, and wakes the writer. A rejected job is returned with `true` if the queue is full, which affects
    /// only appends, or with `false` if the queue is closed.
    pub(crate) fn push(&self, job: Job) -> Result<(), (Job, bool)> {
        let weight = job.weight();
        let mut state = self.state.lock();
        if state.closed {
            return Err((job, false));
        }
        // An empty queue accepts any append. Otherwise a large one would be rejected forever.
        let is_full = state.bytes > 0 && self.bytes_max < state.bytes + weight;
        if is_full && matches!(job, Job::Append(..)) {
            return Err((job, true));
        }
        match job {
            Job::Fence(..) | Job::StoreChain(..) => state.urgent.push_back(job),
            Job::Append(..) | Job::Trim(..) | Job::LeaveFile(_) => {
                state.bytes += weight;
                state.jobs.push_back(job);
            }
        }
        let writer = state.writer.take();
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
        Ok(())
    }

    /// The size of the waiting requests, and its limit.
    pub(crate) fn bytes(&self) -> (usize, usize) {
        (self.state.lock().bytes, self.bytes_max)
    }

    pub(crate) fn close(&self) {
        let writer = {
            let mut state = self.state.lock();
            state.closed = true;
            state.writer.take()
        };
        if let Some(writer) = writer {
            writer.wake();
        }
    }

    /// Waits for the first job, then moves the next batch to `jobs`, which must be empty. Returns
    /// false when the queue is closed.
    async fn take(&self, jobs: &mut VecDeque<Job>, batch_bytes_max: usize) -> bool {
        poll_fn(|context| self.poll_take(context, jobs, batch_bytes_max)).await
    }

    fn poll_take(&self, context: &Context<'_>, jobs: &mut VecDeque<Job>, batch_bytes_max: usize) -> Poll<bool> {
        let mut state = self.state.lock();
        if !state.urgent.is_empty() {
            mem::swap(&mut state.urgent, jobs);
        } else if state.jobs.is_empty() {
            if state.closed {
                return Poll::Ready(false);
            }
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        } else if state.bytes <= batch_bytes_max {
            state.bytes = 0;
            mem::swap(&mut state.jobs, jobs);
        } else {
            let mut bytes = 0;
            while bytes < batch_bytes_max
                && let Some(job) = state.jobs.pop_front()
            {
                bytes += job.weight();
                jobs.push_back(job);
            }
            state.bytes -= bytes;
        }
        Poll::Ready(true)
    }
}

impl Job {
    fn weight(&self) -> usize {
        match self {
            Self::Append(request, _) => request.weight(),
            Self::Fence(..) | Self::Trim(..) | Self::StoreChain(..) | Self::LeaveFile(_) => 128,
        }
    }
}

/// Limits of the writer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriterLimits {
    /// Maximum size of one batch.
    pub batch_bytes_max: usize,
    /// Maximum size of records kept in memory.
    pub recent_bytes_max: usize,
}

/// The state of the writer's task.
pub(crate) struct Writer {
    pub queue: Arc<Queue>,
    pub store: Store,
    pub views: Views,
    pub storage: StorageId,
    pub space: Arc<Space>,
    pub limits: WriterLimits,
    pub peers: Arc<std::sync::OnceLock<PeerReplies>>,
    /// The appends whose records are cached in memory, oldest first. Each entry has the log, the epoch, the LSN after
    /// the last record, and the size of the records.
    pub recent: VecDeque<(Arc<LogView>, Epoch, Lsn, usize)>,
    pub recent_bytes: usize,
    pub metrics: Arc<Metrics>,
    /// Tells the task `log-reclaim` which logs were trimmed, so that it can free their space.
    pub reclaimer: UnboundedSender<PartitionId>,
    /// Dropping this handle waits for the task `log-reclaim`, which ends when `reclaimer` is dropped.
    pub _reclaimer_task: Box<dyn Join>,
}

/// What to do when the batch is on disk.
#[derive(Default)]
struct AfterCommit {
    stored: Vec<Stored>,
    trims: Vec<(PartitionId, Arc<LogView>, Lsn, Vec<Epoch>)>,
    appends: Vec<(ReplyTo, AppendReply)>,
    fences: Vec<(Answer<FenceReply>, FenceReply)>,
    chains: Vec<Answer<StorageId>>,
    trimmed: Vec<(Answer<Lsn>, Lsn)>,
}

struct Stored {
    view: Arc<LogView>,
    epoch: Epoch,
    tail: Lsn,
    records: Arc<[Record]>,
    skip: usize,
    opens: bool,
}

impl Writer {
    /// Processes requests until the queue is closed. After an error, the process must end.
    pub(crate) async fn run(&mut self) -> Result<(), StoreError> {
        let mut jobs = VecDeque::new();
        let mut after = AfterCommit::default();
        while self.queue.take(&mut jobs, self.limits.batch_bytes_max).await {
            for job in jobs.drain(..) {
                self.admit(job, &mut after);
            }
            self.commit(&mut after).await?;
            if cfg!(test) || abide_clock::simulated::is_active() {
                self.views.check_invariants();
            }
        }
        Ok(())
    }

    fn admit(&mut self, job: Job, after: &mut AfterCommit) {
        match job {
            Job::Append(request, reply) => self.append(request, reply, after),
            Job::Fence(request, reply) => {
                self.metrics.fences.increment(1);
                let view = self.views.get_or_create(request.partition);
                if let Some(recovery) = missed(&view, request.recovery) {
                    self.rewind(request.partition, &view, recovery, after);
                }
                let mut state = view.lock();
                let before = state.replica.promised();
                let outcome = state.fence(&request);
                let promised = state.replica.promised();
                drop(state);
                if before < promised {
                    self.store.put_promise(request.partition, promised);
                }
                let storage = self.storage;
                after.fences.push((reply, FenceReply { storage, outcome }));
            }
            Job::Trim(partition, trimmed, reply) => {
                let view = self.views.get_or_create(partition);
                let point = self.trim(partition, &view, trimmed, after);
                after.trimmed.push((reply, point));
            }
            Job::StoreChain(partition, chain, reply) => {
                let view = self.views.get_or_create(partition);
                if view.lock().store_chain(&chain) {
                    self.store.put_chain(partition, &chain);
                }
                after.chains.push(reply);
            }
            // Ignore the request, because another file may not fit on a full disk. The scrubber repeats the request at
            // its next check of the file.
            Job::LeaveFile(_) if self.space.is_full() => {}
            Job::LeaveFile(file) => self.store.mark_damaged(file),
        }
    }

    fn append(&mut self, request: AppendRequest, reply: ReplyTo, after: &mut AfterCommit) {
        let partition = request.partition;
        let epoch = request.epoch;
        let view = self.views.get_or_create(partition);
        let count = request.records.len();
        let storage = self.storage;
        let is_full = self.space.refresh();
        let answer = |outcome| AppendReply { partition, epoch, storage, is_full, outcome };
        if let Some(recovery) = missed(&view, request.recovery) {
            // Do not rewind before the recovery is published. Until then, another takeover can still keep all records.
            if request.published_recovery().is_none() {
                let refused = AppendOutcome::Refused(Refusal::BaseConflict);
                after.appends.push((reply, answer(refused)));
                return;
            }
            self.rewind(partition, &view, recovery, after);
        }
        // Apply the trim point even if the disk is full, because a trim frees space.
        let promised = view.lock().replica.promised();
        if promised <= epoch && request.trimmed > Lsn::ZERO {
            self.trim(partition, &view, request.trimmed, after);
        }
        if is_full && count > 0 && self.refuses_for_space(&request) {
            let refused = AppendOutcome::Refused(Refusal::DiskFull);
            after.appends.push((reply, answer(refused)));
            return;
        }
        let mut state = view.lock();
        let base = request.base;
        let first = request.first;
        let admission = state.replica.append(epoch, base, first, count, request.committed);
        drop(state);
        let (skip, tail, opens) = match admission {
            Admission::Answer(outcome) => {
                after.appends.push((reply, answer(outcome)));
                return;
            }
            Admission::Store { skip, tail, promise, opens } => {
                if promise {
                    self.store.put_promise(partition, epoch);
                }
                if opens {
                    self.store.put_segment(partition, epoch, base);
                }
                (skip, tail, opens)
            }
        };
        for record in &request.records[skip..] {
            self.store.put_record(partition, record, request.committed.min(tail));
        }
        after.appends.push((reply, answer(AppendOutcome::Stored { tail })));
        after.stored.push(Stored { view, epoch, tail, records: request.records, skip, opens });
    }

    /// Whether the disk is too full for an append.
    fn refuses_for_space(&self, request: &AppendRequest) -> bool {
        // Have the spare files deleted. Something else may have filled the disk since they were last counted.
        self.store.review_files();
        let bytes = self.store.pending_bytes() + request.weight();
        let refuses = !self.space.admits(request.reserve, bytes);
        if refuses {
            self.metrics.disk_full.increment(1);
            probe::reached(Probe::LogDiskFull);
        }
        refuses
    }

    fn trim(&mut self, partition: PartitionId, view: &Arc<LogView>, trimmed: Lsn, after: &mut AfterCommit) -> Lsn {
        let mut state = view.lock();
        let (changed, dead) = state.replica.trim(trimmed);
        let point = state.replica.trim_point();
        if changed {
            self.metrics.trims.increment(1);
            probe::reached(Probe::LogTrimmed);
            let epochs = state.replica.segments().keys().copied();
            self.store.trim(partition, trimmed, epochs, &dead);
            after.trims.push((partition, view.clone(), trimmed, dead));
        }
        point
    }

    fn rewind(&mut self, partition: PartitionId, view: &Arc<LogView>, recovery: RecoveryMark, after: &mut AfterCommit) {
        let at = recovery.at;
        tracing::warn!(%partition, %at, "the log was recovered without this node; lowering its trim point");
        view.lock().replica.rewind(recovery);
        self.store.trim(partition, at, std::iter::empty(), &[]);
        after.trims.push((partition, view.clone(), at, Vec::new()));
    }

    /// Syncs the batch, publishes the new state, then replies.
    async fn commit(&mut self, after: &mut AfterCommit) -> Result<(), StoreError> {
        self.store.leave_damaged_file().await?;
        if self.store.is_dirty() {
            let bytes = self.store.pending_bytes();
            let started = now();
            let busy = abide_supervisor::busy();
            self.store.commit().await?;
            drop(busy);
            let records = |stored: &Stored| stored.records.len() - stored.skip;
            let records = after.stored.iter().map(records).sum();
            self.metrics.committed(now() - started, bytes, records);
            self.space.wrote(bytes);
        }
        let mut opened = Vec::new();
        for stored in after.stored.drain(..) {
            let records = &stored.records[stored.skip..];
            let mut state = stored.view.lock();
            state.stored(stored.epoch, stored.tail, records);
            if stored.opens {
                opened.push(stored.view.clone());
            }
            stored.view.announce(state);
            let weight = records.iter().map(Record::weight).sum();
            if let Some(last) = records.last() {
                let end = last.lsn().next();
                self.recent_bytes += weight;
                self.recent.push_back((stored.view, stored.epoch, end, weight));
            }
        }
        for (partition, view, trimmed, dead) in after.trims.drain(..) {
            let mut state = view.lock();
            state.trimmed(trimmed, &dead);
            view.announce(state);
            // The send cannot fail, because the task `log-reclaim` ends only after this sender is dropped.
            let _ = self.reclaimer.send(partition);
        }
        opened.iter().for_each(|view| view.announce_segment());
        while self.limits.recent_bytes_max < self.recent_bytes {
            let Some((view, epoch, end, weight)) = self.recent.pop_front() else {
                break;
            };
            view.lock().forget_recent(epoch, end);
            self.recent_bytes -= weight;
        }
        self.answer(after);
        Ok(())
    }

    fn answer(&self, after: &mut AfterCommit) {
        // One message per node contains the replies of all logs.
        let mut peers: BTreeMap<NodeId, Vec<AppendReply>> = BTreeMap::new();
        for (to, reply) in after.appends.drain(..) {
            match to {
                ReplyTo::Local(callback) => callback(reply),
                ReplyTo::Peer(node) => peers.entry(node).or_default().push(reply),
            }
        }
        if let Some(send) = self.peers.get() {
            for (node, replies) in &peers {
                send(*node, replies);
            }
        }
        for (callback, reply) in after.fences.drain(..) {
            callback(reply);
        }
        for (callback, point) in after.trimmed.drain(..) {
            callback(point);
        }
        for callback in after.chains.drain(..) {
            callback(self.storage);
        }
    }
}

/// Returns `recovery` if this replica has missed it and must lower its trim point. See
/// [`abide_log::ReplicaLog::has_missed`].
fn missed(view: &LogView, recovery: Option<RecoveryMark>) -> Option<RecoveryMark> {
    recovery.filter(|recovery| view.lock().replica.has_missed(*recovery))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_log::FenceRequest;
    use futures::executor::block_on;

    use super::*;

    fn append(lsn: u64) -> Job {
        let partition = PartitionId(1);
        let epoch = Epoch(1);
        let record = Record::new(partition, epoch, Lsn(lsn), vec![0; 1000].into());
        let request = AppendRequest {
            partition,
            epoch,
            base: Lsn(1),
            first: Lsn(lsn),
            committed: Lsn(1),
            trimmed: Lsn::ZERO,
            probe: true,
            reserve: false,
            recovery: None,
            records: Arc::new([record]),
        };
        Job::Append(request, ReplyTo::Peer(NodeId(2)))
    }

    fn next_batch(queue: &Queue) -> Vec<String> {
        let mut jobs = VecDeque::new();
        assert!(block_on(queue.take(&mut jobs, 2000)));
        let name = |job: Job| match job {
            Job::Append(request, _) => format!("append {}", request.first),
            Job::Fence(request, _) => format!("fence {}", request.epoch),
            Job::Trim(_, lsn, _) => format!("trim {lsn}"),
            Job::StoreChain(..) => "chain".to_owned(),
            Job::LeaveFile(file) => format!("leave {file}"),
        };
        jobs.into_iter().map(name).collect()
    }

    #[test]
    fn fences_overtake_waiting_appends() {
        let queue = Queue::new(1 << 20);
        for lsn in 1..=5 {
            assert!(queue.push(append(lsn)).is_ok());
        }
        assert_eq!(next_batch(&queue), ["append 1", "append 2"]);
        let fence = FenceRequest { partition: PartitionId(1), epoch: Epoch(2), segment: Epoch(1), recovery: None };
        assert!(queue.push(Job::Fence(fence, Box::new(|_| ()))).is_ok());
        assert_eq!(next_batch(&queue), ["fence e2"]);
        assert_eq!(next_batch(&queue), ["append 3", "append 4"]);
        assert_eq!(next_batch(&queue), ["append 5"]);
        assert_eq!(queue.bytes().0, 0);
    }
}
