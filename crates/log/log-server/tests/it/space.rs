//! Trimming frees disk space, and the server knows how much it would free.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use abide_log::{AppendOutcome, AppendRequest, LocalLog as _, ReadOutcome, ReadRequest, Record};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, PartitionId};

const LOG: PartitionId = PartitionId(1);
const KIB: u64 = 1024;

/// A disk without room to retain journal files.
fn options() -> LogServerOptions {
    LogServerOptions {
        journal_file_bytes: 512 * KIB,
        free_space: Arc::new(|_| Ok(32 << 20)),
        free_bytes_min: 1,
        fatal: Arc::new(|error| panic!("fatal: {error}")),
        ..LogServerOptions::default()
    }
}

/// Appends a record that cannot be compressed, and trims the records before `trimmed`.
fn append(
    server: &LogServer,
    log: PartitionId,
    lsn: u64,
    bytes: u64,
    trimmed: u64,
) -> AppendOutcome {
    let mut state = lsn;
    let payload = (0..bytes / 8).flat_map(|_| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_le_bytes()
    });
    let record = Record::new(log, Epoch(1), Lsn(lsn), payload.collect());
    let request = AppendRequest {
        partition: log,
        epoch: Epoch(1),
        base: Lsn(1),
        first: Lsn(lsn),
        committed: Lsn(lsn),
        trimmed: Lsn(trimmed),
        probe: true,
        recovery: None,
        records: Arc::new([record]),
    };
    let (reply, answer) = channel();
    server.append(request, Box::new(move |it| reply.send(it).unwrap()));
    answer.recv().unwrap().outcome
}

/// A server with 40 records of 100 KiB in its files.
fn filled(directory: &Path) -> Arc<LogServer> {
    let server = LogServer::open(directory, options()).unwrap();
    for lsn in 1..=40 {
        append(&server, LOG, lsn, 100 * KIB, 0);
    }
    drop(server);
    // The start copies the last journal file to the database.
    let server = LogServer::open(directory, options()).unwrap();
    server.compact();
    server
}

fn size_of(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}

/// Polls, because a task of the server deletes the files.
fn wait_until_smaller(directory: &Path, bytes: u64) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while bytes <= size_of(directory) {
        assert!(Instant::now() < deadline, "{} bytes", size_of(directory));
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_trim_frees_the_space_without_further_writes() {
    let directory = tempfile::tempdir().unwrap();
    let server = filled(directory.path());
    append(&server, PartitionId(2), 1, 100 * KIB, 0);
    let database = directory.path().join("db");
    assert!(4000 * KIB < size_of(&database));
    append(&server, LOG, 41, 8, 39);
    wait_until_smaller(&database, 1000 * KIB);
    drop(server);

    let server = LogServer::open(directory.path(), options()).unwrap();
    for (partition, from, count) in [(LOG, 39, 3), (PartitionId(2), 1, 1)] {
        assert_readable(&server, partition, from, from + count);
    }
}

fn assert_readable(server: &LogServer, partition: PartitionId, mut from: u64, end: u64) {
    while from < end {
        let reply = server.read_blocking(&ReadRequest {
            partition,
            epoch: Epoch(1),
            from: Lsn(from),
            end: Some(Lsn(end)),
            bytes_max: 1 << 20,
        });
        match reply.outcome {
            ReadOutcome::Records { records, .. } if !records.is_empty() => {
                from += records.len() as u64;
            }
            outcome => panic!("record {from}: {outcome:?}"),
        }
    }
}

/// A large disk, and no memory for recent records.
fn retaining() -> LogServerOptions {
    LogServerOptions {
        free_space: Arc::new(|_| Ok(1 << 40)),
        recent_bytes_max: 1,
        ..options()
    }
}

#[test]
fn records_that_are_trimmed_soon_never_reach_the_database() {
    let directory = tempfile::tempdir().unwrap();
    let server = LogServer::open(directory.path(), retaining()).unwrap();
    for lsn in 1..=30 {
        append(&server, LOG, lsn, 100 * KIB, lsn.saturating_sub(10));
    }
    drop(server);
    assert!(size_of(&directory.path().join("db")) < 100 * KIB);
    let server = LogServer::open(directory.path(), retaining()).unwrap();
    assert_eq!(server.tail(LOG).trimmed, Lsn(20));
    assert_readable(&server, LOG, 20, 31);
}

#[test]
fn only_a_reader_of_many_small_records_causes_a_copy_to_the_database() {
    for (count, bytes, is_copied) in [(12, 100 * KIB, false), (120, 8, true)] {
        let directory = tempfile::tempdir().unwrap();
        let server = LogServer::open(directory.path(), retaining()).unwrap();
        append(&server, PartitionId(2), 1, 8, 0);
        for lsn in 1..=count {
            append(&server, LOG, lsn, bytes, 0);
        }
        assert_readable(&server, LOG, 1, count + 1);
        let rows = server.property("rocksdb.estimate-num-keys").unwrap();
        assert_eq!(count < rows, is_copied, "{rows} rows");
    }
}

#[test]
fn a_reader_of_small_records_does_not_copy_the_large_ones_of_other_logs() {
    let directory = tempfile::tempdir().unwrap();
    let options = LogServerOptions {
        journal_file_bytes: 2048 * KIB,
        ..retaining()
    };
    let server = LogServer::open(directory.path(), options).unwrap();
    append(&server, PartitionId(2), 1, 700 * KIB, 0);
    for lsn in 1..=70 {
        append(&server, LOG, lsn, 8, 0);
    }
    assert_readable(&server, LOG, 1, 71);
    let rows = server.property("rocksdb.estimate-num-keys").unwrap();
    assert!(rows < 60, "{rows} rows");
}

#[test]
fn records_are_readable_in_the_journal_and_after_its_files_were_reused() {
    let directory = tempfile::tempdir().unwrap();
    let server = LogServer::open(directory.path(), retaining()).unwrap();
    for lsn in 1..=200 {
        append(&server, LOG, lsn, 100 * KIB, 0);
        if lsn == 2 || lsn == 12 {
            assert_readable(&server, LOG, 1, lsn + 1);
        }
    }
    assert_readable(&server, LOG, 1, 201);
    drop(server);
    let files = std::fs::read_dir(directory.path().join("journal")).unwrap();
    assert!(
        files.count() <= 19,
        "8 retained, 10 free and the current one"
    );
    let server = LogServer::open(directory.path(), retaining()).unwrap();
    assert_readable(&server, LOG, 1, 201);
}

#[test]
fn the_size_of_records_is_known_before_and_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let server = filled(directory.path());
    append(&server, LOG, 41, 200 * KIB, 0);
    let hundreds = |server: &LogServer, from, end| {
        (server.stored_bytes(LOG, Lsn(from)..Lsn(end)) + 50 * KIB) / (100 * KIB)
    };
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
    let options = LogServerOptions {
        free_bytes_min: u64::MAX,
        ..options()
    };
    let server = LogServer::open(directory.path(), options).unwrap();
    let outcome = append(&server, LOG, 41, 8, 40);
    assert!(matches!(outcome, AppendOutcome::Refused(_)), "{outcome:?}");
    assert_eq!(server.tail(LOG).trimmed, Lsn(40));
    wait_until_smaller(&directory.path().join("db"), 1000 * KIB);
}

#[test]
fn records_that_exceed_a_journal_file_leave_no_files_behind() {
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
