//! One log server that crashes during chosen writes, again and again. Start at [`run`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_log::{AppendOutcome, AppendRequest, LocalLog as _, ReadOutcome, ReadRequest, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, NodeId, PartitionId, error_chain};
use tokio::sync::{Notify, oneshot};

use super::platform;
use crate::disk::Disk;
use crate::process::Process;
use crate::world::{Violation, World};

/// One log is trimmed. The other has few bytes in each file, which are copied then.
const BUSY: PartitionId = PartitionId(1);
const QUIET: PartitionId = PartitionId(2);
const EPOCH: Epoch = Epoch(1);
/// How many records are appended to each log after each start. They fill several write-ahead log files.
const RECORDS: u64 = 25;
/// How many records of the busy log are not trimmed.
const KEPT_RECORDS: u64 = 9;
/// One damaged file has at most this many records.
const FILE_RECORDS: u64 = 9;

/// What survives the crashes.
#[derive(Default)]
struct Progress {
    /// The last record that both logs have acknowledged.
    acknowledged: AtomicU64,
    damaged_files: AtomicU64,
}

/// Appends records while the process crashes during the given writes to its disk. Each number
/// counts from the previous crash. Some crashes also damage a sealed file.
///
/// # Errors
/// The log server does not start, has lost an acknowledged record, or returns a wrong one.
pub async fn run(world: World, crashes: &[u32]) -> Result<(), Violation> {
    let disk = Disk::new(world.seed(), "disk");
    disk.set_faults(|faults| faults.crash_at_writes = crashes.iter().copied().collect());
    let random = Arc::new(world.random("process"));
    let progress = Arc::<Progress>::default();
    loop {
        let process = Process::new(NodeId(1));
        let crashed = Arc::new(Notify::new());
        let crash = {
            let process = process.clone();
            let crashed = crashed.clone();
            Arc::new(move || {
                process.kill();
                crashed.notify_one();
            })
        };
        let options = platform::options(&disk, &process, &random, crash);
        let program = process.spawn(program(options, progress.clone()));
        tokio::select! {
            biased;
            () = crashed.notified() => disk.crash(),
            ended = program => return ended.unwrap_or_else(|error| Err(Violation(error.to_string()))),
        }
        if random.chance(0.2) && disk.damage_sealed() {
            progress.damaged_files.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn program(options: LogServerOptions, progress: Arc<Progress>) -> Result<(), Violation> {
    let started = LogServer::start(Path::new("/log"), options).await;
    let server = started.map_err(|error| Violation(error_chain(&error)))?;
    server.use_current_format();
    let next = progress.acknowledged.load(Ordering::Relaxed) + 1;
    check_all(&server, &progress).await?;
    for lsn in next..next + RECORDS {
        append(&server, BUSY, Lsn(lsn), Lsn(lsn.saturating_sub(KEPT_RECORDS))).await?;
        append(&server, QUIET, Lsn(lsn), Lsn::ZERO).await?;
        progress.acknowledged.store(lsn, Ordering::Relaxed);
    }
    check_all(&server, &progress).await
}

/// Reads all acknowledged records that are not trimmed.
async fn check_all(server: &Arc<LogServer>, progress: &Progress) -> Result<(), Violation> {
    let last = progress.acknowledged.load(Ordering::Relaxed);
    let mut corrupt = 0;
    for (log, first) in [(BUSY, (last + 1).saturating_sub(KEPT_RECORDS)), (QUIET, 1)] {
        for lsn in first.max(1)..=last {
            corrupt += u64::from(!is_intact(server, log, Lsn(lsn)).await?);
        }
    }
    let damaged = progress.damaged_files.load(Ordering::Relaxed);
    if corrupt <= damaged * FILE_RECORDS {
        Ok(())
    } else {
        Err(Violation(format!("{corrupt} records are corrupt, with {damaged} damaged files")))
    }
}

async fn is_intact(server: &Arc<LogServer>, log: PartitionId, lsn: Lsn) -> Result<bool, Violation> {
    let request = ReadRequest { partition: log, epoch: EPOCH, from: lsn, end: Some(lsn.next()), bytes_max: 1 };
    let reply = server.clone().read(request).await;
    match reply.map(|reply| reply.outcome) {
        Some(ReadOutcome::Records { records, .. }) if records == [record(log, lsn)] => Ok(true),
        Some(ReadOutcome::Corrupt { .. }) => Ok(false),
        other => Err(Violation(format!("cannot read record {lsn} of log {log}: {other:?}"))),
    }
}

async fn append(server: &LogServer, log: PartitionId, lsn: Lsn, trimmed: Lsn) -> Result<(), Violation> {
    let request = AppendRequest {
        partition: log,
        epoch: EPOCH,
        base: Lsn::FIRST,
        first: lsn,
        committed: lsn,
        trimmed,
        probe: false,
        reserve: false,
        recovery: None,
        records: Arc::new([record(log, lsn)]),
    };
    let (reply, answer) = oneshot::channel();
    server.append(
        request,
        Box::new(move |answer| {
            // The receiver is gone if the process was killed.
            let _ = reply.send(answer.outcome);
        }),
    );
    match answer.await {
        Ok(AppendOutcome::Stored { .. }) => Ok(()),
        other => Err(Violation(format!("cannot append record {lsn}: {other:?}"))),
    }
}

fn record(log: PartitionId, lsn: Lsn) -> Record {
    let bytes = if log == BUSY { 12 << 10 } else { 100 };
    Record::new(log, EPOCH, lsn, vec![lsn.0 as u8; bytes].into())
}
