//! Tests of one log server: rejected requests, restarts and damage.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;

use abide_log::{
    AppendReply, AppendRequest, FenceRequest, LocalLog as _, ReadOutcome, ReadRequest, Record, RecoveryMark,
};
use abide_log_server::{LogServer, LogServerOptions};
use abide_types::{Epoch, Lsn, PartitionId};
use expect_test::expect;

const LOG: PartitionId = PartitionId(1);

fn options() -> LogServerOptions {
    LogServerOptions {
        memory_bytes: 8 << 20,
        wal_file_bytes: 64 << 10,
        fatal: Arc::new(|error| panic!("fatal: {error}")),
        ..Default::default()
    }
}

fn open(directory: &Path) -> Arc<LogServer> {
    let server = LogServer::open(directory, options()).unwrap();
    server.use_current_format();
    server
}

fn records(partition: PartitionId, epoch: u64, first: u64, count: u64) -> Arc<[Record]> {
    let record = |lsn| {
        let payload = format!("{epoch}/{lsn}").into_bytes().into();
        Record::new(partition, Epoch(epoch), Lsn(lsn), payload)
    };
    (first..first + count).map(record).collect()
}

fn request(epoch: u64, base: u64, first: u64, count: u64, committed: u64) -> AppendRequest {
    AppendRequest {
        partition: LOG,
        epoch: Epoch(epoch),
        base: Lsn(base),
        first: Lsn(first),
        committed: Lsn(committed),
        trimmed: Lsn::ZERO,
        probe: true,
        reserve: false,
        recovery: None,
        records: records(LOG, epoch, first, count),
    }
}

fn send(server: &LogServer, request: AppendRequest) -> AppendReply {
    let (reply, answer) = channel();
    server.append(request, Box::new(move |outcome| reply.send(outcome).unwrap()));
    answer.recv().unwrap()
}

fn append(server: &LogServer, epoch: u64, base: u64, first: u64, count: u64, committed: u64) -> String {
    let reply = send(server, request(epoch, base, first, count, committed));
    format!("{:?}", reply.outcome)
}

fn fence(server: &LogServer, epoch: u64, segment: u64) -> String {
    fence_after(None, server, epoch, segment)
}

fn fence_after(recovery: Option<RecoveryMark>, server: &LogServer, epoch: u64, segment: u64) -> String {
    let (reply, answer) = channel();
    let fence = FenceRequest { partition: LOG, epoch: Epoch(epoch), segment: Epoch(segment), recovery };
    server.fence(fence, Box::new(move |outcome| reply.send(outcome).unwrap()));
    format!("{:?}", answer.recv().unwrap().outcome)
}

fn trim(server: &LogServer, trimmed: u64) -> u64 {
    let (reply, answer) = channel();
    server.trim(LOG, Lsn(trimmed), Box::new(move |point| reply.send(point).unwrap()));
    answer.recv().unwrap().0
}

fn read(server: &LogServer, epoch: u64, from: u64, end: Option<u64>) -> String {
    let reply = server.read_blocking(&ReadRequest {
        partition: LOG,
        epoch: Epoch(epoch),
        from: Lsn(from),
        end: end.map(Lsn),
        bytes_max: 1 << 20,
    });
    match reply.outcome {
        ReadOutcome::Records { records, .. } => {
            let payloads = records.iter().map(|record| String::from_utf8(record.payload().to_vec()).unwrap());
            payloads.collect::<Vec<_>>().join(" ")
        }
        other => format!("{other:?}"),
    }
}

const RECOVERY: Option<RecoveryMark> = Some(RecoveryMark { epoch: Epoch(3), at: Lsn(4) });

/// A server that has trimmed records which [`RECOVERY`] replaces.
fn absent_server(directory: &Path) -> Arc<LogServer> {
    let server = open(directory);
    append(&server, 1, 1, 1, 20, 21);
    assert_eq!(trim(&server, 15), 15);
    server
}

fn append_after_recovery(server: &LogServer, request: AppendRequest) -> String {
    let request = AppendRequest { recovery: RECOVERY, ..request };
    format!("{:?}", send(server, request).outcome)
}

#[test]
fn a_server_that_missed_a_recovery_stores_the_new_records() {
    let directory = tempfile::tempdir().unwrap();
    let server = absent_server(directory.path());
    let mut out = vec![
        // The recovery is not published yet, so it may still fail.
        append_after_recovery(&server, request(3, 4, 4, 0, 4)),
        read(&server, 1, 4, None),
        append_after_recovery(&server, request(3, 4, 4, 2, 6)),
        read(&server, 3, 4, None),
    ];
    assert_eq!(*server.subscribe(LOG).borrow(), Lsn(6));
    drop(server);
    let server = open(directory.path());
    out.push(read(&server, 3, 4, Some(6)));
    out.push(fence_after(RECOVERY, &server, 4, 3));
    expect![[r#"
        Refused(BaseConflict)
        Trimmed { trimmed: Lsn(15) }
        Stored { tail: Lsn(6) }
        3/4 3/5
        3/4 3/5
        Promised { tail: Some(Lsn(6)), committed: Lsn(6), trimmed: Lsn(4), newest: Epoch(3) }"#]]
    .assert_eq(&out.join("\n"));
}

#[test]
fn a_server_that_missed_a_recovery_does_not_call_the_new_records_trimmed() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(read(&absent_server(directory.path()), 3, 4, None), "Unknown");
}

#[test]
fn a_fence_reports_no_records_that_a_recovery_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let server = absent_server(directory.path());
    expect!["Promised { tail: None, committed: Lsn(4), trimmed: Lsn(4), newest: Epoch(1) }"]
        .assert_eq(&fence_after(RECOVERY, &server, 4, 3));
}

#[test]
fn a_recovery_does_not_undo_later_trims() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    append_after_recovery(&server, request(3, 4, 4, 6, 10));
    trim(&server, 8);
    fence_after(RECOVERY, &server, 4, 3);
    // This deletes the segment of the recovery.
    trim(&server, 10);
    expect!["Promised { tail: None, committed: Lsn(10), trimmed: Lsn(10), newest: Epoch(0) }"]
        .assert_eq(&fence_after(RECOVERY, &server, 5, 3));
}

#[test]
fn appends_must_be_contiguous() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    let out = [
        append(&server, 2, 5, 5, 2, 5),
        append(&server, 2, 5, 8, 1, 5),
        append(&server, 2, 5, 6, 2, 6),
        fence(&server, 4, 2),
        append(&server, 2, 5, 8, 1, 5),
        fence(&server, 3, 2),
        append(&server, 5, 6, 6, 1, 6),
        append(&server, 4, 6, 6, 1, 6),
    ];
    expect![[r#"
        Stored { tail: Lsn(7) }
        Gap { tail: Lsn(7) }
        Stored { tail: Lsn(8) }
        Promised { tail: Some(Lsn(8)), committed: Lsn(6), trimmed: Lsn(0), newest: Epoch(2) }
        Fenced { promised: Epoch(4) }
        Refused { promised: Epoch(4) }
        Stored { tail: Lsn(7) }
        Fenced { promised: Epoch(5) }"#]]
    .assert_eq(&out.join("\n"));
}

#[test]
fn promises_tails_and_commits_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    let storage = server.storage();
    append(&server, 1, 1, 1, 5, 4);
    fence(&server, 7, 1);
    drop(server);
    let server = open(directory.path());
    assert_eq!(server.storage(), storage);
    expect!["Promised { tail: Some(Lsn(6)), committed: Lsn(4), trimmed: Lsn(0), newest: Epoch(1) }"]
        .assert_eq(&fence(&server, 8, 1));
    expect!["Fenced { promised: Epoch(8) }"].assert_eq(&append(&server, 7, 6, 6, 1, 4));
    assert_eq!(read(&server, 1, 1, None), "1/1 1/2 1/3");
    assert_eq!(read(&server, 1, 2, Some(99)), "1/2 1/3 1/4 1/5");
    assert_eq!(*server.subscribe(LOG).borrow(), Lsn(4));
}

#[test]
fn only_records_committed_by_their_own_leader_are_returned() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    // The old leader's record 3 was never committed. The new leader wrote another one.
    append(&server, 1, 1, 1, 3, 3);
    append(&server, 2, 3, 3, 4, 3);
    append(&server, 2, 3, 7, 0, 6);
    assert_eq!(read(&server, 1, 1, None), "1/1 1/2");
    assert_eq!(read(&server, 1, 3, None), "");
    assert_eq!(read(&server, 2, 3, None), "2/3 2/4 2/5");
    assert_eq!(read(&server, 9, 3, None), "Unknown");
}

#[test]
fn commit_notices_do_not_need_a_write() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    let mut commits = server.subscribe(LOG);
    append(&server, 1, 1, 1, 3, 1);
    let mut notice = request(1, 1, 4, 0, 3);
    notice.probe = false;
    server.append(notice, Box::new(|_| panic!("a notice is not answered")));
    assert!(commits.has_changed().unwrap());
    assert_eq!(*commits.borrow_and_update(), Lsn(3));
    // A commit position beyond the local tail does not make records readable.
    append(&server, 1, 1, 4, 0, 9);
    assert_eq!(*commits.borrow_and_update(), Lsn(4));
    // A deposed leader's notice is rejected, so that it learns about the new epoch.
    fence(&server, 2, 1);
    let mut notice = request(1, 1, 4, 0, 4);
    notice.probe = false;
    expect!["Fenced { promised: Epoch(2) }"].assert_eq(&format!("{:?}", send(&server, notice).outcome));
}

#[test]
fn trimming_deletes_records_and_lets_slow_replicas_skip_them() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    append(&server, 1, 1, 1, 9, 9);
    assert_eq!(trim(&server, 5), 5);
    assert_eq!(trim(&server, 3), 5);
    assert_eq!(read(&server, 1, 4, None), "Trimmed { trimmed: Lsn(5) }");
    assert_eq!(read(&server, 1, 5, None), "1/5 1/6 1/7 1/8");
    // The leader announces a trim point beyond the tail of this replica.
    let mut ahead = request(1, 1, 20, 2, 20);
    ahead.trimmed = Lsn(20);
    expect!["Stored { tail: Lsn(22) }"].assert_eq(&format!("{:?}", send(&server, ahead).outcome));
    drop(server);
    let server = open(directory.path());
    assert_eq!(read(&server, 1, 19, None), "Trimmed { trimmed: Lsn(20) }");
    assert_eq!(read(&server, 1, 20, Some(99)), "1/20 1/21");
    fence(&server, 2, 1);
    trim(&server, 22);
    drop(server);
    let server = open(directory.path());
    assert!(server.tail(LOG).segments.is_empty(), "the segment is deleted");
    expect!["Promised { tail: None, committed: Lsn(22), trimmed: Lsn(22), newest: Epoch(0) }"]
        .assert_eq(&fence(&server, 3, 1));
}

#[test]
fn many_logs_share_commits_and_files() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    let (reply, answers) = channel();
    let payload = bytes::Bytes::from(vec![7; 1000]);
    for lsn in 1..=40 {
        for log in 0..24 {
            let partition = PartitionId(log);
            let record = Record::new(partition, Epoch(1), Lsn(lsn), payload.clone());
            let request = AppendRequest {
                partition,
                committed: Lsn(lsn),
                records: Arc::new([record]),
                ..request(1, 1, lsn, 0, lsn)
            };
            let reply = reply.clone();
            server.append(request, Box::new(move |outcome| reply.send(outcome).unwrap()));
        }
    }
    for _ in 0..40 * 24 {
        answers.recv().unwrap();
    }
    drop(server);
    let server = open(directory.path());
    for log in 0..24 {
        let tail = server.tail(PartitionId(log));
        assert_eq!(tail.segments[0].tail, Lsn(41));
        assert_eq!(tail.segments[0].committed, Lsn(40));
    }
    let mut records = Vec::new();
    while let ReadOutcome::Records { records: more, .. } =
        crate::space::read(&server, PartitionId(23), 1 + records.len() as u64..40)
        && !more.is_empty()
    {
        records.extend(more);
    }
    assert_eq!(records.len(), 39);
    assert!(records.iter().all(|record| *record.payload() == payload));
}

#[test]
fn a_full_disk_rejects_appends_until_there_is_space() {
    let directory = tempfile::tempdir().unwrap();
    let free = Arc::new(AtomicU64::new(0));
    let free_bytes = free.clone();
    let server = LogServer::open(
        directory.path(),
        LogServerOptions {
            free_bytes_min: 1000,
            free_space: Arc::new(move |_| Ok(free_bytes.load(Ordering::Relaxed))),
            ..options()
        },
    )
    .unwrap();
    assert_eq!(append(&server, 1, 1, 1, 1, 1), "Refused(DiskFull)");
    assert!(server.status().is_full);
    // A promise needs almost no space, and it must not delay a takeover.
    assert!(fence(&server, 1, 0).starts_with("Promised"));
    free.store(2000, Ordering::Relaxed);
    // The free space is checked once per second.
    let stored = (0..10_000_000).any(|_| append(&server, 1, 1, 1, 1, 1) == "Stored { tail: Lsn(2) }");
    assert!(stored);
    assert!(!server.status().is_full);
}

#[test]
fn a_full_disk_stores_records_in_its_reserve_if_the_leader_asks_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let free = Arc::new(AtomicU64::new(500 << 20));
    let free_bytes = free.clone();
    let options = LogServerOptions {
        free_bytes_min: 512 << 20,
        free_space: Arc::new(move |_| Ok(free_bytes.load(Ordering::Relaxed))),
        ..options()
    };
    let server = LogServer::open(directory.path(), options).unwrap();
    let append = |first, reserve| {
        let request = request(1, 1, first, 1, 1);
        let reply = send(&server, AppendRequest { reserve, ..request });
        assert!(reply.is_full);
        format!("{:?}", reply.outcome)
    };
    assert_eq!(append(1, false), "Refused(DiskFull)");
    assert_eq!(append(1, true), "Stored { tail: Lsn(2) }");
    free.store(64 << 20, Ordering::Relaxed);
    assert_eq!(append(2, true), "Refused(DiskFull)");
}

/// The key of a record in the format of `keys.rs`.
fn key(epoch: u64, lsn: u64) -> Vec<u8> {
    let mut key = vec![6, 0, 1];
    key.extend(epoch.to_be_bytes());
    key.extend(lsn.to_be_bytes());
    key
}

#[test]
fn a_corrupt_record_is_reported_with_its_lsn() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    append(&server, 1, 1, 1, 6, 7);
    // Fill the write-ahead log file, so that its records are copied to the database.
    for epoch in 2..200 {
        fence(&server, epoch, 1);
    }
    drop(server);
    let db = rocksdb::DB::open_default(directory.path().join("db")).unwrap();
    for lsn in [3, 6] {
        let mut value = db.get(key(1, lsn)).unwrap().unwrap();
        *value.last_mut().unwrap() ^= 1;
        db.put(key(1, lsn), value).unwrap();
    }
    db.flush().unwrap();
    drop(db);
    let server = open(directory.path());
    let from = |lsn| read(&server, 1, lsn, Some(7));
    assert_eq!(from(1), "1/1 1/2");
    assert_eq!(from(3), "Corrupt { lsn: Lsn(3) }");
    assert_eq!(from(4), "1/4 1/5");
    assert_eq!(from(6), "Corrupt { lsn: Lsn(6) }");
}

#[test]
fn damaged_files_are_reported_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let server = open(directory.path());
    for lsn in 1..200 {
        append(&server, 1, 1, lsn, 1, lsn);
    }
    drop(server);
    // Move all data into table files.
    let db = rocksdb::DB::open_default(directory.path().join("db")).unwrap();
    db.put(key(1, 500), b"x").unwrap();
    db.delete(key(1, 500)).unwrap();
    db.flush().unwrap();
    drop(db);
    let files = |folder: &str, end: &str| {
        let entries = std::fs::read_dir(directory.path().join(folder)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let found: Vec<_> = paths.filter(|path| path.to_str().unwrap().ends_with(end)).collect();
        assert!(!found.is_empty());
        found
    };
    let error = || {
        let error = LogServer::open(directory.path(), options()).err().unwrap();
        let source = std::error::Error::source(&error).unwrap().to_string();
        (error.to_string(), source)
    };
    let table = files("db", ".sst").remove(0);
    let intact = std::fs::read(&table).unwrap();
    std::fs::write(&table, &intact[..intact.len() / 2]).unwrap();
    let (what, source) = error();
    assert!(what.contains("keep the log directory"), "{what}");
    assert!(source.contains(table.file_name().unwrap().to_str().unwrap()), "{source}");
    std::fs::write(&table, &intact).unwrap();
    let wal = files("journal", ".journal").remove(0);
    let intact = std::fs::read(&wal).unwrap();
    std::fs::write(&wal, &intact[..intact.len() / 2]).unwrap();
    let (what, source) = error();
    assert!(what.contains("keep the log directory"), "{what}");
    assert!(source.contains(wal.to_str().unwrap()), "{source}");
    std::fs::write(&wal, &intact).unwrap();
    drop(open(directory.path()));
}
