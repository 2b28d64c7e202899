//! Starts a log server on a [`MemoryDisk`], sends requests to it, and checks what it returns.

use std::fmt::Debug;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};

use abide_clock::simulated::{self, Simulated};
use abide_log::{LocalLog as _, ReadOutcome, ReadRequest, TailReply};
use abide_types::{Lsn, PartitionId};
use futures::FutureExt as _;

use super::disk::{Loss, MemoryDisk};
use super::requests::{FIRST, LOG, Leader, OTHER, Request};
use super::tasks::{FILES, RECLAIMER, Tasks, WRITER, shared_clock};
use crate::{LogServer, LogServerOptions, Platform, StoreError};

pub const FILE_BYTES: u64 = 16 << 10;
/// Each record of this leader needs a whole file.
const FILLER: Leader = Leader { log: PartitionId(9), record_bytes: 12_000, ..FIRST };

/// What a server does with a full file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Sealing,
    /// It copies the records to the database, because the disk has little room.
    LittleRoom,
    /// It copies the records to the database, because the upgrade that allows sealing is not finalized.
    EarlierFormat,
}

impl Mode {
    pub const ALL: [Self; 3] = [Self::Sealing, Self::LittleRoom, Self::EarlierFormat];
}

/// A running log server. By default, it reads all records from the disk.
pub struct Server {
    pub log: Arc<LogServer>,
    pub disk: MemoryDisk,
    pub tasks: Arc<Tasks>,
    mode: Mode,
    has_failed: Arc<AtomicBool>,
    _clock: Rc<Simulated>,
}

impl Server {
    /// A server without records, whose current file has the format of `mode`.
    pub fn new(mode: Mode) -> Self {
        Self::with_options(mode, |_| ())
    }

    pub fn with_options(mode: Mode, change: impl FnOnce(&mut LogServerOptions)) -> Self {
        let server = Self::start_with(MemoryDisk::default(), mode, change).unwrap();
        server.next_file();
        server
    }

    pub fn start(disk: MemoryDisk, mode: Mode) -> Result<Self, StoreError> {
        Self::start_with(disk, mode, |_| ())
    }

    /// Starts another server with what a power failure would leave of this one.
    pub fn restarted(&self) -> Self {
        Self::start(self.disk.after_crash(Loss::Both), self.mode).unwrap()
    }

    /// Whether the server has asked its process to end.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Queues a request without running a task. The receiver gets the debug format of its outcome.
    pub fn submit(&self, request: impl Into<Request>) -> Receiver<String> {
        let (sender, receiver) = channel();
        let send = move |outcome: &dyn Debug| drop(sender.send(format!("{outcome:?}")));
        match request.into() {
            Request::Append(append) => self.log.append(append, Box::new(move |reply| send(&reply.outcome))),
            Request::Fence(fence) => self.log.fence(fence, Box::new(move |reply| send(&reply.outcome))),
            Request::Trim(log, first) => self.log.trim(log, first, Box::new(move |point| send(&point))),
            Request::StoreChain(chain) => self.log.store_chain(LOG, chain, Box::new(move |storage| send(&storage))),
        }
        receiver
    }

    /// Lets the writer answer a request, while the other tasks wait.
    pub fn write(&self, request: impl Into<Request>) -> String {
        let reply = self.submit(request);
        self.tasks.resume(WRITER);
        reply.try_recv().expect("the server answers")
    }

    /// Lets the writer answer a request, and the other tasks finish their work.
    pub fn send(&self, request: impl Into<Request>) -> String {
        let reply = self.write(request);
        self.settle();
        reply
    }

    /// Runs all tasks until they wait.
    pub fn settle(&self) {
        for task in [WRITER, FILES, RECLAIMER] {
            self.tasks.resume(task);
        }
    }

    /// Runs `future` and all tasks in simulated time.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            let output = future.as_mut().now_or_never();
            self.settle();
            match output {
                Some(output) => return output,
                None => assert!(simulated::advance(), "the future waits forever"),
            }
        }
    }

    /// Makes the writer continue in another file. The full file waits to be sealed or copied.
    pub fn rotate(&self) {
        let lsn = self.log.tail(FILLER.log).trimmed.0.max(1);
        self.write(FILLER.append(lsn..lsn + 1));
        self.write(FILLER.trim(lsn + 1));
    }

    /// Makes the writer continue in another file, and seals or copies the full one.
    pub fn next_file(&self) {
        self.rotate();
        self.settle();
    }

    /// Stores `records` as the last ones of the current file, and seals or copies it.
    pub fn store_file(&self, leader: Leader, records: Range<u64>) {
        let stored = format!("Stored {{ tail: Lsn({}) }}", records.end);
        assert_eq!(self.send(leader.append(records)), stored);
        self.next_file();
    }

    /// Flips a bit of a record in its file, and returns that file. A second call undoes the damage.
    pub fn flip(&self, leader: Leader, lsn: u64) -> PathBuf {
        let (path, at) = self.disk.find(&leader.label(lsn)).expect("a file has the record");
        self.disk.edit(&path, |content| content[at + 100] ^= 1);
        path
    }

    /// Returns the positions of the records in one reply, after checking their order and their payloads.
    pub fn read(&self, request: ReadRequest) -> Result<Range<u64>, ReadOutcome> {
        let outcome = self.log.read_blocking(&request).outcome;
        let ReadOutcome::Records { records, .. } = outcome else {
            return Err(outcome);
        };
        let leader = Leader { log: request.partition, epoch: request.epoch, ..FIRST };
        for (lsn, record) in (request.from.0..).zip(&records) {
            assert_eq!(record.lsn(), Lsn(lsn), "a reply has no gap");
            assert!(record.payload().starts_with(&leader.label(lsn)), "record {lsn} has another payload");
        }
        Ok(request.from.0..request.from.0 + records.len() as u64)
    }

    /// Reads all `records`, and returns those that the server reports as corrupt.
    pub fn corrupt(&self, leader: Leader, mut records: Range<u64>) -> Vec<u64> {
        let mut corrupt = Vec::new();
        while !records.is_empty() {
            match self.read(leader.read(records.clone())) {
                Ok(found) if !found.is_empty() => records.start = found.end,
                Err(ReadOutcome::Corrupt { .. }) => corrupt.extend(records.next()),
                outcome => panic!("cannot read {records:?} of {leader:?}: {outcome:?}"),
            }
        }
        corrupt
    }

    /// Returns the part of both logs' state that must survive a crash, after checking that all their records can be
    /// read. Commit positions are left out, because a server need not store them.
    pub fn checked_logs(&self) -> [TailReply; 2] {
        [LOG, OTHER.log].map(|log| {
            let mut state = self.log.tail(log);
            for segment in &mut state.segments {
                let leader = Leader { log, epoch: segment.epoch, ..FIRST };
                let records = segment.base.max(state.trimmed).0..segment.tail.0;
                assert_eq!(self.corrupt(leader, records), [0; 0], "{leader:?}");
                segment.committed = Lsn::ZERO;
            }
            state
        })
    }

    fn start_with(
        disk: MemoryDisk,
        mode: Mode,
        change: impl FnOnce(&mut LogServerOptions),
    ) -> Result<Self, StoreError> {
        let clock = shared_clock();
        let tasks = Arc::<Tasks>::default();
        let has_failed = Arc::<AtomicBool>::default();
        disk.state().free_bytes = if mode == Mode::LittleRoom { 100 * FILE_BYTES } else { 1 << 40 };
        let mut options = options(disk.clone(), tasks.clone(), has_failed.clone());
        change(&mut options);
        let log = LogServer::open(Path::new("log"), options).inspect_err(|_| tasks.abort_all())?;
        if mode != Mode::EarlierFormat {
            log.use_current_format();
        }
        Ok(Self { log, disk, tasks, mode, has_failed, _clock: clock })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The tasks and the interceptor can refer to their owners, and would never be freed.
        self.tasks.abort_all();
        self.disk.heal();
    }
}

fn options(disk: MemoryDisk, threads: Arc<Tasks>, has_failed: Arc<AtomicBool>) -> LogServerOptions {
    let counter = disk.clone();
    let random = Arc::new(move || {
        let mut state = counter.state();
        state.random += 1;
        state.random
    });
    LogServerOptions {
        recent_bytes_max: 0,
        wal_file_bytes: FILE_BYTES,
        free_bytes_min: 2 * FILE_BYTES,
        fatal: Arc::new(move |_| has_failed.store(true, Ordering::Relaxed)),
        platform: Platform { disk: Arc::new(disk.clone()), threads, random },
        free_space: Arc::new(move |_| Ok(disk.state().free_bytes)),
        ..LogServerOptions::default()
    }
}
