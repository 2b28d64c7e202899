//! The log server and its operations. Start at [`LogServer`].

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use abide_log::{
    Answer, AppendOutcome, AppendReply, AppendRequest, BoxFuture, FenceReply, FenceRequest, LocalLog, PublishedChain,
    ReadOutcome, ReadReply, ReadRequest, Refusal, StorageId, TailReply,
};
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::cluster::{LogStatus, SegmentStatus};
use abide_types::{Lsn, NodeId, PartitionId};
use futures::executor::block_on;
use tokio::sync::{mpsc, oneshot, watch};

use crate::damage::Damage;
use crate::files::FileTask;
use crate::metrics::Metrics;
use crate::platform::{Join, Platform, Threads};
use crate::reader::{DiskRead, Reader};
use crate::reclaim::Reclaimer;
use crate::space::{FreeSpace, Space, free_space};
use crate::store::{Opened, Store, StoreError, StoreOptions};
use crate::view::{Lookup, Views};
use crate::wal::WalOptions;
use crate::writer::{Job, PeerReplies, Queue, ReplyTo, Writer, WriterLimits};

/// Options of a log server.
#[derive(Clone)]
pub struct LogServerOptions {
    /// Memory for records that are not yet in database files.
    pub memory_bytes: usize,
    /// Memory for recent records, which followers and slow replicas read.
    pub recent_bytes_max: usize,
    /// Maximum size of one write. Higher: more records per disk sync. Lower: less delay for the
    /// first record of a write.
    pub batch_bytes_max: usize,
    /// Maximum size of requests that wait for the disk. Further appends are rejected.
    pub queue_bytes_max: usize,
    /// The size of the *reserve* of free disk space. With less free space, only appends that may use the reserve are
    /// stored.
    pub free_bytes_min: u64,
    /// Size of a file of the write-ahead log.
    pub wal_file_bytes: u64,
    /// Called once after a failed write or sync. It must end the process.
    pub fatal: Arc<dyn Fn(&StoreError) + Send + Sync>,
    /// Returns the free space of the disk that contains a directory.
    pub free_space: FreeSpace,
    /// The disk and the threads.
    pub platform: Platform,
}

impl Default for LogServerOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 128 << 20,
            recent_bytes_max: 32 << 20,
            batch_bytes_max: 8 << 20,
            queue_bytes_max: 256 << 20,
            free_bytes_min: 512 << 20,
            wal_file_bytes: 32 << 20,
            fatal: Arc::new(|error| {
                tracing::error!(error = error as &dyn std::error::Error, "cannot write to the log");
                std::process::abort();
            }),
            free_space: free_space(),
            platform: Platform::default(),
        }
    }
}

impl LogServerOptions {
    fn space(&self, directory: &Path) -> Arc<Space> {
        let free = self.free_space.clone();
        let reserve = self.free_bytes_min;
        Arc::new(Space::new(directory.into(), free, reserve, self.wal_file_bytes))
    }

    fn store(&self) -> StoreOptions {
        StoreOptions {
            wal: WalOptions {
                first_bytes: self.wal_file_bytes.min(4 << 20),
                file_bytes: self.wal_file_bytes,
                is_current: Arc::default(),
                spare: Arc::default(),
            },
            memory_bytes: self.memory_bytes,
            free_space: self.free_space.clone(),
        }
    }
}

/// Overall state of a log server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogServerStatus {
    /// The storage ID of the log server's directory.
    pub storage: StorageId,
    /// Whether appends are rejected because the disk is nearly full.
    pub is_full: bool,
    /// The number of logs that this server knows. See [`LogServer::partitions`].
    pub logs: usize,
}

/// Stores the replicas of all logs. Dropping it waits until accepted requests are on disk.
pub struct LogServer {
    storage: StorageId,
    pub(crate) views: Views,
    pub(crate) reader: Reader,
    pub(crate) damage: Damage,
    queue: Arc<Queue>,
    space: Arc<Space>,
    file_task: mpsc::WeakUnboundedSender<FileTask>,
    peers: Arc<OnceLock<PeerReplies>>,
    directory: PathBuf,
    free_space: FreeSpace,
    pub(crate) wal: WalOptions,
    pub(crate) metrics: Arc<Metrics>,
    threads: Arc<dyn Threads>,
    /// Dropping it waits for the writer.
    _writer: Box<dyn Join>,
}

impl LogServer {
    /// Opens the log server in `directory`, which is created if it does not exist. Blocks while it
    /// reads the disk.
    pub fn open(directory: &Path, options: LogServerOptions) -> Result<Arc<Self>, StoreError> {
        block_on(Self::start(directory, options))
    }

    /// The asynchronous form of [`Self::open`]. It yields only where the disk of [`LogServerOptions::platform`] does.
    /// The disk of the operating system blocks instead.
    pub async fn start(directory: &Path, options: LogServerOptions) -> Result<Arc<Self>, StoreError> {
        let metrics = Arc::new(Metrics::new());
        let store_options = options.store();
        let wal = store_options.wal.clone();
        let Opened { store, reader, storage, logs, chains } =
            Store::open(directory, &options.platform, store_options, metrics.clone()).await?;
        let views = Views::new(logs, chains);
        let queue = Arc::new(Queue::new(options.queue_bytes_max));
        let peers = Arc::new(OnceLock::new());
        let directory = directory.to_path_buf();
        let space = options.space(&directory);
        let file_task = store.file_task();
        let (trimmed, trims) = mpsc::unbounded_channel();
        let reclaimer = Reclaimer {
            reader: reader.clone(),
            views: views.clone(),
            directory: directory.clone(),
            free_space: options.free_space.clone(),
            garbage_bytes_min: options.wal_file_bytes / 4,
        };
        let threads = options.platform.threads;
        let reclaimer = threads.spawn("log-reclaim", Box::pin(reclaimer.run(trims)));
        let writer = Writer {
            queue: queue.clone(),
            store,
            views: views.clone(),
            storage,
            space: space.clone(),
            limits: WriterLimits {
                batch_bytes_max: options.batch_bytes_max,
                recent_bytes_max: options.recent_bytes_max,
            },
            peers: peers.clone(),
            recent: Default::default(),
            recent_bytes: 0,
            metrics: metrics.clone(),
            reclaimer: trimmed,
            _reclaimer_task: reclaimer.map_err(StoreError::Threads)?,
        };
        let writer = threads.spawn("log-writer", Box::pin(write(writer, options.fatal)));
        Ok(Arc::new(Self {
            storage,
            views,
            reader,
            damage: Damage::default(),
            queue,
            space,
            file_task,
            peers,
            directory,
            free_space: options.free_space,
            wal,
            metrics,
            threads,
            _writer: writer.map_err(StoreError::Threads)?,
        }))
    }

    /// Identity of the directory.
    pub fn storage(&self) -> StorageId {
        self.storage
    }

    /// Salts the checksums of the write-ahead log from now on, and seals its full files instead of copying their records.
    /// Until then, a directory of an old release stays readable for that release.
    pub fn use_current_format(&self) {
        self.wal.use_current_format();
    }

    /// Returns the overall state.
    pub fn status(&self) -> LogServerStatus {
        LogServerStatus { storage: self.storage, is_full: self.is_full(), logs: self.views.partitions().len() }
    }

    /// Whether the free disk space was below [`LogServerOptions::free_bytes_min`] at the last check.
    pub fn is_full(&self) -> bool {
        self.space.is_full()
    }

    /// Checks the disk, and returns the bytes that deletions and their compactions may use. Blocks.
    pub fn room_for_deletions(&self) -> u64 {
        self.space.room()
    }

    /// Whether the followers on this node may apply records.
    ///
    /// A follower must apply deletions to free its disk, but the records before them can add data. It therefore stops
    /// when half of the reserve of free space is used. While the leaders accept only deletions, it may continue until
    /// only the part of the reserve is left that must always stay free.
    pub fn has_room_to_apply(&self) -> bool {
        self.space.has_room_to_apply()
    }

    /// What this server stores of one log, for operators.
    pub fn log_status(&self, partition: PartitionId) -> LogStatus {
        let status = self.tail(partition);
        let segments = status.segments.iter().map(|segment| SegmentStatus {
            epoch: segment.epoch.0,
            base: segment.base.0,
            tail: segment.tail.0,
            committed: segment.committed.0,
        });
        LogStatus {
            partition: partition.0.into(),
            promised: status.promised.0,
            trimmed: status.trimmed.0,
            storage: status.storage.0,
            segments: segments.collect(),
            damaged_records: self.damage.damaged(partition),
            restored_records: self.damage.restored_recently(partition),
        }
    }

    /// The size of requests that wait for the disk, and its limit.
    pub fn queue_bytes(&self) -> (usize, usize) {
        self.queue.bytes()
    }

    /// Free space of the disk; `None` if it is unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        (self.free_space)(&self.directory).ok()
    }

    /// A RocksDB property such as `rocksdb.estimate-live-data-size`; `None` if it does not exist.
    pub fn property(&self, name: &str) -> Option<u64> {
        self.reader.property(name)
    }

    /// Compacts the database into as few files as possible. Blocks for about as long as it takes to
    /// read and write all data. Other operations continue.
    pub fn compact(&self) {
        self.reader.compact();
    }

    /// The logs that this server knows: those with data here, and those that were written or subscribed to since the
    /// start.
    pub fn partitions(&self) -> Vec<PartitionId> {
        self.views.partitions()
    }

    /// Processes an append from another node. The reply is sent through the function that [`Self::answer_peers`] has
    /// set.
    pub(crate) fn append_of(&self, from: NodeId, request: AppendRequest) {
        self.submit(request, ReplyTo::Peer(from));
    }

    /// Sends one reply to another node.
    pub(crate) fn answer(&self, to: NodeId, reply: AppendReply) {
        if let Some(send) = self.peers.get() {
            send(to, &[reply]);
        }
    }

    /// Sets the function that sends replies to other nodes. Only the first call has an effect.
    pub(crate) fn answer_peers(&self, send: PeerReplies) {
        if self.peers.set(send).is_err() {
            tracing::warn!("log server is already connected to the network");
        }
    }

    /// Reads from memory or disk. Blocks during a disk read.
    pub fn read_blocking(&self, request: &ReadRequest) -> ReadReply {
        let (end, tail, committed) = match self.outcome(request) {
            Ok(outcome) => {
                self.metrics.reads_cached.increment(1);
                return self.reply(outcome);
            }
            Err(on_disk) => on_disk,
        };
        self.metrics.reads_disk.increment(1);
        probe::reached(Probe::LogReadFromDisk);
        let segment = (request.partition, request.epoch);
        let found = self.reader.read(segment, request.from..end, request.bytes_max);
        let outcome = match found {
            DiskRead::Records(records) => ReadOutcome::Records { records, tail, committed },
            // The record may have been trimmed in the meantime.
            DiskRead::Corrupt(lsn) => match self.outcome(request) {
                Ok(trimmed @ ReadOutcome::Trimmed { .. }) => trimmed,
                Ok(_) | Err(_) => {
                    self.metrics.corrupt.increment(1);
                    self.damage.suspect(segment, lsn);
                    ReadOutcome::Corrupt { lsn }
                }
            },
        };
        self.reply(outcome)
    }

    /// Runs short work that waits for the disk. Returns `None` if the process is shutting down.
    pub(crate) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let server = self.clone();
        let (sender, result) = oneshot::channel();
        self.threads.run(Box::new(move || {
            let value = work(&server);
            drop(server);
            // The receiver is gone if the caller was cancelled.
            let _ = sender.send(value);
        }));
        result.await.ok()
    }

    /// Makes the writer continue in another file of the write-ahead log if it still writes to `file`.
    pub(crate) fn leave_file(&self, file: u32) {
        // If the writer has stopped, the process is about to end.
        let _ = self.queue.push(Job::LeaveFile(file));
    }

    /// Makes restored records durable and replaces their files, in the background.
    pub(crate) fn replace_damaged_files(&self) {
        if let Some(task) = self.file_task.upgrade() {
            // The task ends only after its senders are dropped.
            let _ = task.send(FileTask::Restored);
        }
    }

    fn submit(&self, request: AppendRequest, reply: ReplyTo) {
        if request.records.is_empty() && !request.probe && self.note_commit(&request) {
            return;
        }
        let partition = request.partition;
        let epoch = request.epoch;
        if let Err((Job::Append(_, reply), overloaded)) = self.queue.push(Job::Append(request, reply)) {
            if !overloaded {
                // The writer has stopped and the process is about to end. Equivalent to a lost
                // message.
                return;
            }
            self.metrics.overloaded.increment(1);
            let refused = AppendReply {
                partition,
                epoch,
                storage: self.storage,
                is_full: self.is_full(),
                outcome: AppendOutcome::Refused(Refusal::Overloaded),
            };
            match reply {
                ReplyTo::Local(callback) => callback(refused),
                ReplyTo::Peer(node) => self.answer(node, refused),
            }
        }
    }

    /// Processes a commit notice without the writer thread, if the notice changes nothing on disk. Returns false if the
    /// writer must process it instead.
    fn note_commit(&self, request: &AppendRequest) -> bool {
        let Some(view) = self.views.get(request.partition) else {
            return false;
        };
        let mut state = view.lock();
        if state.replica.trim_point() < request.trimmed {
            return false;
        }
        let noted = state.note_commit(request.epoch, request.base, request.committed);
        view.announce(state);
        noted
    }

    /// Answers a read from memory. If the records are only on disk, the error contains the end of the range to read,
    /// the tail, and the commit position.
    fn outcome(&self, request: &ReadRequest) -> Result<ReadOutcome, (Lsn, Lsn, Lsn)> {
        let Some(view) = self.views.get(request.partition) else {
            return Ok(ReadOutcome::Unknown);
        };
        let lookup = view.lock().lookup(request);
        match lookup {
            Lookup::Answer(outcome) => Ok(outcome),
            Lookup::Disk { end, tail, committed } => Err((end, tail, committed)),
        }
    }

    fn reply(&self, outcome: ReadOutcome) -> ReadReply {
        ReadReply { storage: self.storage, outcome }
    }
}

/// Runs the writer until the server is dropped or a write fails.
async fn write(mut writer: Writer, fatal: Arc<dyn Fn(&StoreError) + Send + Sync>) {
    if let Err(error) = writer.run().await {
        writer.queue.close();
        fatal(&error);
    }
}

impl LocalLog for LogServer {
    fn append(&self, request: AppendRequest, reply: Answer<AppendReply>) {
        self.submit(request, ReplyTo::Local(reply));
    }

    fn fence(&self, request: FenceRequest, reply: Answer<FenceReply>) {
        // If the writer has stopped, the reply is dropped, which informs the caller.
        let _ = self.queue.push(Job::Fence(request, reply));
    }

    fn read_cached(&self, request: &ReadRequest) -> Option<ReadReply> {
        let outcome = self.outcome(request).ok()?;
        self.metrics.reads_cached.increment(1);
        Some(self.reply(outcome))
    }

    fn read(self: Arc<Self>, request: ReadRequest) -> BoxFuture<'static, Option<ReadReply>> {
        let threads = self.threads.clone();
        threads.read(Box::new(move || self.read_blocking(&request)))
    }

    fn trim(&self, partition: PartitionId, trimmed: Lsn, reply: Answer<Lsn>) {
        // If the writer has stopped, the reply is dropped, which informs the caller.
        let _ = self.queue.push(Job::Trim(partition, trimmed, reply));
    }

    fn tail(&self, partition: PartitionId) -> TailReply {
        let view = self.views.get(partition);
        let state = view.as_ref().map(|view| view.lock());
        TailReply {
            storage: self.storage,
            promised: state.as_ref().map_or_else(Default::default, |log| log.replica.promised()),
            trimmed: state.as_ref().map_or(Lsn::ZERO, |log| log.replica.trim_point()),
            chain: state.as_ref().and_then(|log| log.chain().cloned()),
            segments: state.map_or_else(Vec::new, |log| log.segments()),
        }
    }

    fn stored_bytes(&self, partition: PartitionId, records: Range<Lsn>) -> u64 {
        let Some(view) = self.views.get(partition) else {
            return 0;
        };
        let state = view.lock();
        let (first, segments) = state.stored_from();
        let counted = state.sizes.bytes(&records);
        drop(state);
        // `sizes` covers only the records that were stored since the start. The size of older records must be estimated
        // from the files.
        let records = first.max(records.start).min(records.end)..records.end;
        let in_database = self.reader.segment_bytes(partition, &segments, &records);
        counted.max(in_database + self.reader.wal_bytes(partition, &records))
    }

    fn is_full(&self) -> bool {
        self.space.is_full()
    }

    fn store_chain(&self, partition: PartitionId, chain: PublishedChain, reply: Answer<StorageId>) {
        // If the writer has stopped, the reply is dropped, which informs the caller.
        let _ = self.queue.push(Job::StoreChain(partition, Box::new(chain), reply));
    }

    fn subscribe(&self, partition: PartitionId) -> watch::Receiver<Lsn> {
        self.views.get_or_create(partition).subscribe()
    }
}

impl Drop for LogServer {
    fn drop(&mut self) {
        self.queue.close();
    }
}
