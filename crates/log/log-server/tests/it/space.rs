//! Trimming frees disk space, and the server knows how much it would free.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use abide_log::{AppendOutcome, AppendRequest, LocalLog as _, ReadOutcome, ReadRequest, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, PartitionId};

pub const LOG: PartitionId = PartitionId(1);
pub const KIB: u64 = 1024;

/// A disk without room to seal write-ahead log files.
pub fn options() -> LogServerOptions {
    LogServerOptions {
        wal_file_bytes: 512 * KIB,
        free_space: Arc::new(|_| Ok(32 << 20)),
        free_bytes_min: 1,
        fatal: Arc::new(|error| panic!("fatal: {error}")),
        ..LogServerOptions::default()
    }
}

/// Bytes that cannot be compressed.
fn payload(lsn: u64, bytes: u64) -> Vec<u8> {
    let mut state = lsn;
    let payload = (0..bytes / 8).flat_map(|_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_le_bytes()
    });
    payload.collect()
}

/// Appends a record, and trims the records before `trimmed`.
pub fn append(server: &LogServer, log: PartitionId, lsn: u64, bytes: u64, trimmed: u64) -> AppendOutcome {
    let record = Record::new(log, Epoch(1), Lsn(lsn), payload(lsn, bytes).into());
    let request = AppendRequest {
        partition: log,
        epoch: Epoch(1),
        base: Lsn(1),
        first: Lsn(lsn),
        committed: Lsn(lsn),
        trimmed: Lsn(trimmed),
        probe: true,
        reserve: false,
        recovery: None,
        records: Arc::new([record]),
    };
    let (reply, answer) = channel();
    server.append(request, Box::new(move |response| reply.send(response).unwrap()));
    answer.recv().unwrap().outcome
}

/// A server with 40 records of 100 KiB in the files of its database.
fn filled(directory: &Path) -> Arc<LogServer> {
    let server = LogServer::open(directory, options()).unwrap();
    for lsn in 1..=40 {
        append(&server, LOG, lsn, 100 * KIB, 0);
    }
    // This begins another write-ahead log file.
    append(&server, PartitionId(3), 1, 100 * KIB, 0);
    drop(server);
    let server = LogServer::open(directory, options()).unwrap();
    server.compact();
    server
}

pub fn size_of(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}

/// Polls, because a task of the server deletes the files.
#[track_caller]
pub fn wait_until(is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "the files are not as expected");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_trim_frees_the_space_without_further_writes() {
    let directory = tempfile::tempdir().unwrap();
    let server = filled(directory.path());
    append(&server, PartitionId(2), 1, 100 * KIB, 0);
    let database = directory.path().join("db");
    assert!(size_of(&database) > 4000 * KIB);
    append(&server, LOG, 41, 8, 39);
    wait_until(|| size_of(&database) < 1000 * KIB);
    drop(server);

    let server = LogServer::open(directory.path(), options()).unwrap();
    for (partition, from, count) in [(LOG, 39, 3), (PartitionId(2), 1, 1)] {
        assert_readable(&server, partition, from, from + count);
    }
}

pub fn read(server: &LogServer, partition: PartitionId, records: Range<u64>) -> ReadOutcome {
    let reply = server.read_blocking(&ReadRequest {
        partition,
        epoch: Epoch(1),
        from: Lsn(records.start),
        end: Some(Lsn(records.end)),
        bytes_max: 1 << 20,
    });
    reply.outcome
}

pub fn assert_readable(server: &LogServer, partition: PartitionId, mut from: u64, end: u64) {
    while from < end {
        let records = match read(server, partition, from..end) {
            ReadOutcome::Records { records, .. } if !records.is_empty() => records,
            outcome => panic!("record {from}: {outcome:?}"),
        };
        for record in records {
            let expected = payload(from, record.payload().len() as u64);
            assert!(record.lsn() == Lsn(from) && *record.payload() == expected);
            from += 1;
        }
    }
    assert_eq!(from, end);
}

#[test]
fn the_size_of_records_is_known_before_and_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let server = filled(directory.path());
    append(&server, LOG, 41, 200 * KIB, 0);
    let hundreds =
        |server: &LogServer, from, end| (server.stored_bytes(LOG, Lsn(from)..Lsn(end)) + 50 * KIB) / (100 * KIB);
    assert_eq!(hundreds(&server, 41, 42), 2);
    drop(server);
    let server = LogServer::open(directory.path(), options()).unwrap();
    assert_eq!(hundreds(&server, 11, 31), 20);
    append(&server, LOG, 42, 8, 6);
    assert_eq!(hundreds(&server, 1, 31), 25);
    assert_eq!(hundreds(&server, 1, 3), 0);
}

#[test]
fn a_full_disk_does_not_prevent_trimming() {
    let directory = tempfile::tempdir().unwrap();
    drop(filled(directory.path()));
    let options = LogServerOptions { free_bytes_min: u64::MAX, ..options() };
    let server = LogServer::open(directory.path(), options).unwrap();
    let outcome = append(&server, LOG, 41, 8, 40);
    assert!(matches!(outcome, AppendOutcome::Refused(_)), "{outcome:?}");
    assert_eq!(server.tail(LOG).trimmed, Lsn(40));
    wait_until(|| size_of(&directory.path().join("db")) < 1000 * KIB);
}

#[test]
fn records_that_exceed_a_wal_file_leave_no_files_behind() {
    let directory = tempfile::tempdir().unwrap();
    let server = LogServer::open(directory.path(), options()).unwrap();
    for lsn in 1..=20 {
        // Each is too large for the files of the earlier ones.
        append(&server, LOG, lsn, (512 + 8 * lsn) * KIB, 0);
    }
    drop(server);
    let files = std::fs::read_dir(directory.path().join("journal")).unwrap();
    assert!(files.count() <= 3);
}
