//! A read returns the requested records without a gap, wherever they are stored.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use abide_log::AppendRequest;
use abide_types::Lsn;

use super::harness::{FILES, FIRST, Mode, OTHER, Operation, SECOND, Server};

/// A server with the records 1 to 12, which are alternately in the database and in sealed files.
fn scattered() -> Server {
    let server = Server::new(Mode::Sealing);
    for records in [1..2, 2..5, 5..6, 6..7, 7..9] {
        server.store_file(FIRST, records);
    }
    // The next records lie further back in their file than their predecessors do in theirs.
    server.send(OTHER.append(1..4));
    server.store_file(FIRST, 9..13);
    server
}

#[test]
fn a_read_can_begin_at_any_record() {
    let server = scattered();
    for from in 1..13 {
        assert_eq!(server.corrupt(FIRST, from..13), [0; 0]);
    }
    assert_eq!(server.read(FIRST.read(7..13)), Ok(7..13));
}

#[test]
fn a_read_skips_no_damaged_record() {
    let server = scattered();
    server.flip(FIRST, 8);
    server.flip(FIRST, 10);
    assert_eq!(server.corrupt(FIRST, 1..13), [8, 10]);
}

#[test]
fn a_read_skips_no_missing_row() {
    let server = scattered();
    server.disk.replace_row(FIRST.record_key(5), None);
    server.disk.replace_row(FIRST.index_key(8), None);
    assert_eq!(server.corrupt(FIRST, 1..13), [5, 7, 8]);
}

#[test]
fn a_read_stays_within_its_segment_and_the_committed_records() {
    for recent_bytes_max in [0, 1 << 20] {
        let server = Server::with_options(Mode::Sealing, |options| options.recent_bytes_max = recent_bytes_max);
        server.send(AppendRequest { committed: Lsn(3), ..FIRST.append(1..6) });
        server.send(AppendRequest { committed: Lsn(5), ..SECOND.append(3..7) });
        for server in [&server, &server.restarted()] {
            assert_eq!(server.read(FIRST.read_committed(1)), Ok(1..3));
            assert_eq!(server.read(FIRST.read(2..4)), Ok(2..4));
            assert_eq!(server.read(SECOND.read_committed(3)), Ok(3..5));
            assert_eq!(server.read(SECOND.read(2..5)), Ok(2..2));
        }
    }
}

#[test]
fn records_that_have_left_the_memory_are_read_from_the_disk() {
    let server = Server::with_options(Mode::Sealing, |options| options.recent_bytes_max = 3000);
    server.send(FIRST.append(1..3));
    server.send(FIRST.append(2..5));
    assert_eq!(server.read(FIRST.read(1..5)), Ok(1..5));
    server.disk.fail(Operation::ReadFile);
    assert_eq!(server.corrupt(FIRST, 1..5), [1, 2]);
}

#[test]
fn an_outdated_cache_makes_no_record_corrupt() {
    let server = scattered();
    server.disk.state().has_outdated_cache = true;
    assert_eq!(server.corrupt(FIRST, 1..13), [0; 0]);
}

#[test]
fn a_file_keeps_its_name_while_it_is_read() {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..4));
    server.rotate();
    let tasks = server.tasks.clone();
    let (begin, begun) = channel();
    let (end, ended) = channel::<()>();
    let sealing = thread::spawn(move || {
        begun.recv().unwrap();
        tasks.resume(FILES);
        drop(end);
    });
    server.disk.before(Operation::ReadFile, move || {
        begin.send(()).unwrap();
        // The other thread waits for this read. If it did not, it would rename the file within this time.
        let _ = ended.recv_timeout(Duration::from_millis(50));
    });
    assert_eq!(server.read(FIRST.read(1..4)), Ok(1..4));
    sealing.join().unwrap();
    assert_eq!(server.disk.files("sealed").len(), 1);
}
