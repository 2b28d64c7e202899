//! One log server that crashes during chosen writes, again and again. Start at [`run`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_log::{AppendOutcome, AppendRequest, LocalLog as _, ReadOutcome, ReadRequest, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, NodeId, PartitionId, error_chain};
use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::platform;
use crate::disk::Disk;
use crate::process::Process;
use crate::world::{Violation, World};

const LOG: PartitionId = PartitionId(1);
const EPOCH: Epoch = Epoch(1);
/// How many records are appended after each start. They fill several journal files.
const RECORDS: u64 = 25;
const RECORD_BYTES: usize = 6 << 10;

/// Appends records while the process crashes during the given writes to its disk. Each number
/// counts from the previous crash.
///
/// # Errors
/// The log server does not start, or has lost an acknowledged record.
pub async fn run(world: World, crashes: &[u32]) -> Result<(), Violation> {
    let disk = Disk::new(world.seed(), "disk");
    disk.set_faults(|faults| faults.crash_at_writes = crashes.iter().copied().collect());
    let random = Arc::new(world.random("process"));
    let acknowledged = Arc::new(AtomicU64::new(Lsn::FIRST.0));
    loop {
        let process = Process::new(NodeId(1));
        let crashed = Arc::new(Notify::new());
        let crash = {
            let (process, crashed) = (process.clone(), crashed.clone());
            Arc::new(move || {
                process.kill();
                crashed.notify_one();
            })
        };
        let options = platform::options(&disk, &process, &random, crash);
        let program = process.spawn(program(options, acknowledged.clone()));
        tokio::select! {
            biased;
            () = crashed.notified() => disk.crash(),
            ended = program => return ended.unwrap_or_else(|error| Err(Violation(error.to_string()))),
        }
    }
}

async fn program(options: LogServerOptions, acknowledged: Arc<AtomicU64>) -> Result<(), Violation> {
    let started = LogServer::start(Path::new("/log"), options).await;
    let server = started.map_err(|error| Violation(error_chain(&error)))?;
    server.salt_journal();
    let tail = server.tail(LOG).segments.first().map(|found| found.tail);
    let tail = tail.unwrap_or(Lsn::FIRST);
    let expected = Lsn(acknowledged.load(Ordering::Relaxed));
    if tail < expected {
        let problem = format!("the log ends at {tail}, but {expected} was acknowledged");
        return Err(Violation(problem));
    }
    for lsn in Lsn::FIRST.0..tail.0 {
        check(&server, Lsn(lsn)).await?;
    }
    for lsn in tail.0..tail.0 + RECORDS {
        append(&server, Lsn(lsn)).await?;
        acknowledged.store(lsn + 1, Ordering::Relaxed);
    }
    Ok(())
}

async fn check(server: &Arc<LogServer>, lsn: Lsn) -> Result<(), Violation> {
    let request = ReadRequest {
        partition: LOG,
        epoch: EPOCH,
        from: lsn,
        end: Some(lsn.next()),
        bytes_max: 1,
    };
    let reply = server.clone().read(request).await;
    match reply.map(|reply| reply.outcome) {
        Some(ReadOutcome::Records { records, .. })
            if records.len() == 1 && *records[0].payload() == payload(lsn) =>
        {
            Ok(())
        }
        other => Err(Violation(format!("cannot read record {lsn}: {other:?}"))),
    }
}

async fn append(server: &LogServer, lsn: Lsn) -> Result<(), Violation> {
    let request = AppendRequest {
        partition: LOG,
        epoch: EPOCH,
        base: Lsn::FIRST,
        first: lsn,
        committed: lsn,
        trimmed: Lsn::ZERO,
        probe: false,
        recovery: None,
        records: Arc::new([Record::new(LOG, EPOCH, lsn, payload(lsn))]),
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

fn payload(lsn: Lsn) -> Bytes {
    vec![lsn.0 as u8; RECORD_BYTES].into()
}
