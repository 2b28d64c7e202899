//! A log server keeps what it has acknowledged, whichever operation of its disk fails or is the last before a crash.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::channel;

use abide_log::{AppendRequest, LocalLog as _, TailReply};
use abide_types::{Epoch, Lsn};

use super::harness::{FIRST, Leader, Loss, MemoryDisk, Mode, OTHER, Operation, Request, SECOND, Server, chain};

/// Requests of each kind. They make a server create, seal, copy, empty and reuse files.
fn requests() -> Vec<Request> {
    let third = Leader { epoch: Epoch(3), base: Lsn(14), ..FIRST };
    vec![
        FIRST.fence(),
        FIRST.append(1..7).into(),
        OTHER.append(1..2).into(),
        Request::StoreChain(chain(1, &[FIRST])),
        SECOND.append(3..3).into(),
        SECOND.append(3..10).into(),
        SECOND.append(8..16).into(),
        SECOND.trim(6),
        SECOND.trim(9),
        third.fence(),
        OTHER.append(2..12).into(),
        AppendRequest { trimmed: Lsn(17), ..third.append(17..27) }.into(),
        third.trim(26),
        OTHER.append(12..22).into(),
    ]
}

/// The state of the logs before the first request and after each one, if nothing fails.
fn states(mode: Mode) -> Vec<[TailReply; 2]> {
    let server = Server::start(MemoryDisk::default(), mode).unwrap();
    let mut states = vec![server.checked_logs()];
    for request in requests() {
        server.send(request);
        states.push(server.checked_logs());
    }
    states
}

/// Fails the operation with the number `failing`. Returns the counter of operations.
fn fail_once(disk: &MemoryDisk, failing: usize) -> Arc<AtomicUsize> {
    let count = Arc::<AtomicUsize>::default();
    let shared = count.clone();
    disk.intercept(move |_| shared.fetch_add(1, Relaxed) != failing);
    count
}

/// Returns what each kind of crash would leave before each change that `work` makes to `disk`.
fn crashes_during(disk: &MemoryDisk, work: impl FnOnce()) -> Vec<MemoryDisk> {
    let (sender, crashes) = channel();
    let shared = disk.clone();
    disk.intercept(move |operation| {
        if !matches!(operation, Operation::ReadFile | Operation::ReadRows) {
            sender.send([Loss::Rows, Loss::FileNames].map(|loss| shared.after_crash(loss))).unwrap();
        }
        true
    });
    work();
    disk.heal();
    crashes.try_iter().flatten().collect()
}

/// Checks that a server can fill another file, and then survives a power failure.
fn assert_continues(server: &Server) {
    let tail = server.log.tail(OTHER.log).segments.first().map_or(1, |segment| segment.tail.0);
    server.write(Leader { record_bytes: 12_000, ..OTHER }.append(tail..tail + 1));
    let before_sealing = server.restarted();
    server.settle();
    assert_eq!(before_sealing.checked_logs(), server.checked_logs());
}

#[test]
fn a_crash_at_any_moment_loses_nothing_that_was_acknowledged() {
    for mode in Mode::ALL {
        let server = Server::start(MemoryDisk::default(), mode).unwrap();
        for (step, request) in requests().into_iter().enumerate() {
            let before = server.checked_logs();
            let unanswered = crashes_during(&server.disk, || drop(server.write(request)));
            let after = server.checked_logs();
            let mut answered = crashes_during(&server.disk, || server.settle());
            answered.push(server.disk.after_crash(Loss::Both));
            for (disks, allowed) in [(unanswered, vec![&before, &after]), (answered, vec![&after])] {
                for disk in disks {
                    let restarted = Server::start(disk, mode).unwrap();
                    let found = restarted.checked_logs();
                    assert!(allowed.contains(&&found), "{mode:?}, request {step}: {found:?} instead of {allowed:?}");
                    assert_continues(&restarted);
                }
            }
        }
    }
}

#[test]
fn a_crash_during_the_first_start_does_not_prevent_the_next_one() {
    let disk = MemoryDisk::default();
    for disk in crashes_during(&disk, || drop(Server::start(disk.clone(), Mode::Sealing).unwrap())) {
        assert_continues(&Server::start(disk, Mode::Sealing).unwrap());
    }
}

#[test]
fn a_failed_operation_ends_the_process_or_does_no_harm() {
    let requests = requests();
    for mode in Mode::ALL {
        let states = states(mode);
        for failing in 0.. {
            let server = Server::start(MemoryDisk::default(), mode).unwrap();
            let operations = fail_once(&server.disk, failing);
            for (step, request) in requests.iter().enumerate() {
                let reply = server.submit(request.clone());
                server.settle();
                let case = format!("{mode:?}, operation {failing}, request {step}");
                assert_eq!(server.has_failed(), reply.try_recv().is_err(), "{case}");
                if server.has_failed() {
                    assert!(states[step..=step + 1].contains(&server.restarted().checked_logs()), "{case}");
                    break;
                }
                if operations.load(Relaxed) > failing {
                    assert_eq!(server.restarted().checked_logs(), states[step + 1], "{case}");
                }
            }
            if operations.load(Relaxed) <= failing {
                break;
            }
        }
    }
}

#[test]
fn a_start_with_a_failed_operation_is_refused_or_finds_everything() {
    let server = Server::new(Mode::Sealing);
    for request in requests() {
        server.send(request);
    }
    server.send(Leader { epoch: Epoch(4), ..FIRST }.fence());
    let expected = server.checked_logs();
    for failing in 0.. {
        let disk = server.disk.after_crash(Loss::Both);
        let operations = fail_once(&disk, failing);
        let started = Server::start(disk.clone(), Mode::Sealing);
        disk.heal();
        let restarted = started.or_else(|_| Server::start(disk.after_crash(Loss::Rows), Mode::Sealing));
        assert_eq!(restarted.unwrap().checked_logs(), expected, "operation {failing}");
        if operations.load(Relaxed) <= failing {
            break;
        }
    }
}

#[test]
fn no_record_is_acknowledged_in_a_file_whose_name_is_not_durable() {
    let server = Server::start(MemoryDisk::default(), Mode::Sealing).unwrap();
    server.disk.fail(Operation::SyncDirectory);
    server.send(FIRST.append(1..11));
    let reply = server.submit(FIRST.append(11..21));
    server.settle();
    assert!(reply.try_recv().is_err());

    // Only the process has ended, so its successor finds the file.
    let server = Server::start(server.disk.after_crash(Loss::Rows), Mode::Sealing).unwrap();
    server.write(FIRST.append(11..21));
    assert_eq!(server.restarted().corrupt(FIRST, 1..21), [0; 0]);
}

#[test]
fn the_last_record_of_a_sealed_file_survives_a_crash_while_the_file_is_deleted() {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..4);
    // A server that has filled no file since its start keeps no spare file.
    let server = server.restarted();
    server.write(FIRST.trim(3));
    let mut crashes = crashes_during(&server.disk, || server.settle());
    assert_eq!(server.disk.files("sealed").len(), 0);
    crashes.push(server.disk.after_crash(Loss::Rows));
    for disk in crashes {
        let restarted = Server::start(disk, Mode::Sealing).unwrap();
        restarted.settle();
        assert_eq!(restarted.read(FIRST.read(3..4)), Ok(3..4));
    }
}
