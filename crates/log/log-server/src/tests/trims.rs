//! Which requests trim a log, and which records remain.

use abide_log::{AppendRequest, LocalLog as _, ReadOutcome};
use abide_types::Lsn;

use super::harness::{FILES, FIRST, LOG, Mode, OTHER, Operation, RECOVERED, SECOND, Server, WRITER};

#[test]
fn a_former_leader_cannot_trim() {
    let server = Server::new(Mode::Sealing);
    server.send(SECOND.append(3..9));
    let reply = server.send(AppendRequest { trimmed: Lsn(7), ..FIRST.append(7..8) });
    assert_eq!(reply, "Fenced { promised: Epoch(2) }");
    assert_eq!(server.read(SECOND.read(3..9)), Ok(3..9));
    server.send(AppendRequest { trimmed: Lsn(7), probe: false, ..SECOND.append(9..9) });
    assert_eq!(server.restarted().log.tail(LOG).trimmed, Lsn(7));
}

#[test]
fn a_segment_can_begin_with_trimmed_records() {
    let server = Server::new(Mode::Sealing);
    assert_eq!(server.send(AppendRequest { trimmed: Lsn(7), ..SECOND.append(7..8) }), "Stored { tail: Lsn(8) }");
    assert_eq!(server.restarted().send(SECOND.append(8..9)), "Stored { tail: Lsn(9) }");
}

#[test]
fn a_trim_keeps_the_record_at_the_trim_point_and_those_of_other_logs() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        server.store_file(OTHER, 1..3);
        server.store_file(FIRST, 1..4);
        server.store_file(FIRST, 4..7);
        server.send(OTHER.append(3..5));
        server.send(FIRST.append(7..9));
        for first in 2..9 {
            server.send(FIRST.trim(first));
            // A late request with an earlier trim point changes nothing.
            server.send(FIRST.trim(1));
            for server in [&server, &server.restarted()] {
                assert_eq!(server.read(FIRST.read(first - 1..9)), Err(ReadOutcome::Trimmed { trimmed: Lsn(first) }));
                assert_eq!(server.corrupt(FIRST, first..9), [0; 0]);
                assert_eq!(server.corrupt(OTHER, 1..5), [0; 0]);
            }
        }
    }
}

#[test]
fn the_trim_point_from_before_a_recovery_deletes_no_later_record() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        server.store_file(FIRST, 1..10);
        server.send(FIRST.trim(9));
        server.send(AppendRequest { committed: Lsn(6), ..RECOVERED.append(3..6) });
        for server in [&server, &server.restarted()] {
            server.next_file();
            assert_eq!(server.restarted().read(RECOVERED.read(3..6)), Ok(3..6));
        }
    }
}

#[test]
fn a_trim_still_frees_files_after_a_restart() {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..4));
    server.store_file(OTHER, 1..4);
    server.send(FIRST.trim(4));
    server.next_file();
    let server = server.restarted();
    assert_eq!(server.disk.files("sealed").len(), 1);
    server.send(OTHER.trim(4));
    assert_eq!(server.disk.files("sealed").len(), 0);
}

#[test]
fn a_record_that_is_trimmed_during_its_read_is_not_corrupt() {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..4);
    server.submit(FIRST.trim(4));
    let tasks = server.tasks.clone();
    server.disk.before(Operation::ReadRows, move || tasks.resume(WRITER));
    assert_eq!(server.read(FIRST.read(1..4)), Err(ReadOutcome::Trimmed { trimmed: Lsn(4) }));
}

#[test]
fn a_record_that_is_trimmed_during_its_copy_stays_deleted() {
    let server = Server::new(Mode::LittleRoom);
    server.send(FIRST.append(1..4));
    server.rotate();
    server.submit(FIRST.trim(3));
    let tasks = server.tasks.clone();
    server.disk.before(Operation::ReadFile, move || tasks.resume(WRITER));
    server.tasks.resume(FILES);
    assert_eq!([1, 2, 3].map(|lsn| server.disk.row(FIRST.record_key(lsn)).is_some()), [false, false, true]);
}
