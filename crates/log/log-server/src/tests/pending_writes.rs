//! What a log server answers while a batch is on its way to the disk.

use abide_log::{AppendRequest, LocalLog as _, ReadOutcome};
use abide_types::Lsn;

use super::harness::{FIRST, LOG, Mode, RECOVERED, Request, SECOND, Server, chain};

/// Lets the writer admit a request, but not finish its write.
fn begin_write(server: &Server, request: impl Into<Request>) {
    server.disk.state().is_stalled = true;
    server.submit(request);
    server.settle();
}

fn finish_write(server: &Server) {
    server.disk.state().is_stalled = false;
    server.settle();
}

/// The repetition changes nothing, but its reply promises as much as the first one.
#[test]
fn a_request_and_its_repetition_are_answered_only_after_the_write() {
    let server = Server::new(Mode::Sealing);
    let store_chain = Request::StoreChain(chain(1, &[FIRST]));
    for request in [FIRST.append(1..1).into(), FIRST.append(1..4).into(), FIRST.trim(2), SECOND.fence(), store_chain] {
        server.disk.state().is_stalled = true;
        let mut replies = vec![server.submit(request.clone()), server.submit(request.clone())];
        server.settle();
        replies.push(server.submit(request));
        assert!(replies.iter().all(|reply| reply.try_recv().is_err()));
        finish_write(&server);
        assert!(replies.iter().all(|reply| reply.try_recv().is_ok()));
    }
}

#[test]
fn records_count_as_stored_only_after_the_write() {
    let server = Server::new(Mode::Sealing);
    let assert_ends_at = |end| {
        assert_eq!(server.log.tail(LOG).segments[0].tail, Lsn(end));
        assert_eq!(*server.log.subscribe(LOG).borrow(), Lsn(end));
        assert_eq!(server.read(FIRST.read(1..9)), Ok(1..end));
        assert_eq!(server.read(FIRST.read(end..9)), Ok(end..end));
    };
    server.send(FIRST.append(1..3));
    begin_write(&server, FIRST.append(3..5));
    // The other replicas have committed the records.
    server.submit(AppendRequest { probe: false, ..FIRST.append(5..5) });
    assert_ends_at(3);
    finish_write(&server);
    assert_ends_at(5);
}

#[test]
fn a_trim_does_not_make_the_replaced_records_of_a_former_leader_look_committed() {
    // The second trim deletes the whole segment of the former leader.
    for trimmed in [5, 9] {
        let server = Server::new(Mode::Sealing);
        server.send(FIRST.append(1..3));
        server.send(FIRST.append(3..7));
        server.send(SECOND.fence());
        assert_eq!(server.read(FIRST.read_committed(1)), Ok(1..3));
        begin_write(&server, AppendRequest { trimmed: Lsn(trimmed), ..SECOND.append(trimmed..10) });
        assert_eq!(server.read(FIRST.read_committed(3)), Err(ReadOutcome::Trimmed { trimmed: Lsn(trimmed) }));
    }
}

#[test]
fn the_first_records_after_a_missed_recovery_never_look_trimmed() {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..9));
    server.send(FIRST.trim(8));
    assert_eq!(server.read(RECOVERED.read_committed(3)), Err(ReadOutcome::Unknown));
    begin_write(&server, AppendRequest { committed: Lsn(5), ..RECOVERED.append(3..5) });
    assert_eq!(server.read(RECOVERED.read_committed(3)), Err(ReadOutcome::Unknown));
    finish_write(&server);
    assert_eq!(server.read(RECOVERED.read_committed(3)), Ok(3..5));
}

#[test]
fn a_full_queue_refuses_appends_but_not_fences() {
    let server = Server::with_options(Mode::Sealing, |options| options.queue_bytes_max = 1);
    let accepted = server.submit(FIRST.append(1..2));
    assert_eq!(server.submit(FIRST.append(2..3)).try_recv().unwrap(), "Refused(Overloaded)");
    assert!(server.send(FIRST.fence()).starts_with("Promised"));
    assert_eq!(accepted.try_recv().unwrap(), "Stored { tail: Lsn(2) }");
}
