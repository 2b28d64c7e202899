//! A file is reused or deleted only when the database durably has intact copies of its remaining records.

use abide_types::Lsn;

use super::harness::{FILE_BYTES, FILES, FIRST, LOG, Leader, Loss, Mode, OTHER, Operation, Server, WRITER};
use crate::keys::{FORMAT_PLAIN, Key, read_storage};

#[test]
fn no_file_is_released_while_the_disk_fails() {
    for mode in Mode::ALL {
        for failing in [Operation::ReadFile, Operation::ReadRows, Operation::WriteRows, Operation::Flush] {
            let server = Server::new(mode);
            server.store_file(FIRST, 1..4);
            server.write(FIRST.trim(3));
            for records in [4..5, 5..8, 8..9] {
                server.write(FIRST.append(records));
                server.rotate();
                server.disk.fail(failing);
                server.settle();
                server.disk.heal();
            }
            let restarted = Server::start(server.disk.after_crash(Loss::Rows), mode).unwrap();
            for server in [server, restarted] {
                server.next_file();
                assert_eq!(server.corrupt(FIRST, 3..9), [0; 0], "{mode:?}, {failing:?}");
            }
        }
    }
}

#[test]
fn a_file_without_records_is_kept_while_a_start_would_replay_it() {
    let server = Server::new(Mode::Sealing);
    server.rotate();
    server.disk.fail(Operation::WriteRows);
    server.settle();
    server.disk.heal();
    server.rotate();
    server.write(FIRST.append(1..2));
    assert_eq!(server.restarted().read(FIRST.read(1..2)), Ok(1..2));
}

/// The writer seals or copies files itself if too many of them wait.
#[test]
fn the_writer_loses_no_record_while_it_is_ahead_of_the_other_tasks() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        for end in (7..85).step_by(6) {
            server.write(FIRST.append(end - 6..end));
            assert_eq!(server.restarted().checked_logs(), server.checked_logs());
        }
        for server in [&server.restarted(), &server] {
            server.next_file();
            assert_eq!(server.restarted().corrupt(FIRST, 1..79), [0; 0]);
            assert!(mode != Mode::EarlierFormat || has_earlier_format(server));
        }
    }
}

#[test]
fn a_file_is_not_reused_during_the_flush_of_its_records() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        server.store_file(FIRST, 1..4);
        server.write(FIRST.trim(3));
        server.write(FIRST.append(4..5));
        server.rotate();
        let reply = server.submit(FIRST.append(5..16));
        let tasks = server.tasks.clone();
        server.disk.intercept(move |operation| {
            if operation == Operation::Flush {
                tasks.resume(WRITER);
            }
            operation != Operation::Flush
        });
        server.tasks.resume(FILES);
        assert!(reply.try_recv().is_ok());
        assert_eq!(server.restarted().corrupt(FIRST, 3..16), [0; 0]);
    }
}

#[test]
fn a_full_file_with_a_damaged_record_is_kept() {
    for mode in [Mode::Sealing, Mode::LittleRoom] {
        let server = Server::new(mode);
        server.send(FIRST.append(1..2));
        server.flip(FIRST, 1);
        server.next_file();
        server.next_file();
        assert_eq!(server.corrupt(FIRST, 1..2), [1]);
        server.flip(FIRST, 1);
        assert_eq!(server.restarted().corrupt(FIRST, 1..2), [0; 0]);
    }
}

#[test]
fn a_sealed_file_with_a_damaged_index_is_kept_for_its_last_record() {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..4);
    let intact = server.disk.damage_row(FIRST.index_key(3));
    server.send(FIRST.trim(3));
    server.next_file();
    server.disk.replace_row(FIRST.index_key(3), Some(&intact));
    assert_eq!(server.corrupt(FIRST, 3..4), [0; 0]);
    server.send(FIRST.trim(4));
    assert_eq!(server.disk.files("sealed").len(), 0);
}

#[test]
fn a_sealed_file_is_kept_if_one_of_several_rows_of_its_index_is_damaged() {
    for last in [1024, 1030] {
        let server = Server::new(Mode::Sealing);
        server.store_file(Leader { record_bytes: 16, ..FIRST }, 1..1031);
        let intact = server.disk.damage_row(FIRST.index_key(last));
        server.send(FIRST.trim(1020));
        server.disk.replace_row(FIRST.index_key(last), Some(&intact));
        assert_eq!(server.corrupt(FIRST, 1020..1031), [0; 0]);
    }
}

#[test]
fn a_file_with_a_damaged_index_is_kept_until_each_of_its_logs_is_restored() {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..4));
    server.store_file(OTHER, 1..4);
    server.disk.damage_row(FIRST.index_key(3));
    server.disk.damage_row(OTHER.index_key(3));
    server.log.reader.retained.restore((LOG, FIRST.epoch), &FIRST.append(1..4).records, Lsn(1)).unwrap();
    // With little room, a half-empty file is emptied too.
    server.disk.state().free_bytes = 100 * FILE_BYTES;
    server.send(FIRST.trim(2));
    assert!(server.disk.row(OTHER.index_key(3)).is_some());
}

#[test]
fn a_damaged_row_does_not_count_as_the_copy_of_a_record() {
    for has_damaged_index in [false, true] {
        let server = Server::new(Mode::Sealing);
        server.store_file(FIRST, 1..4);
        server.log.reader.retained.restore((LOG, FIRST.epoch), &FIRST.append(3..4).records, Lsn(1)).unwrap();
        server.disk.damage_row(FIRST.record_key(3));
        if has_damaged_index {
            server.disk.damage_row(FIRST.index_key(3));
        } else {
            server.flip(FIRST, 3);
        }
        server.send(FIRST.trim(3));
        assert!(server.disk.row(FIRST.index_key(3)).is_some(), "{has_damaged_index}");
    }
}

#[test]
fn damage_neither_changes_the_earlier_format_nor_prevents_a_start() {
    let server = Server::new(Mode::EarlierFormat);
    server.disk.state().free_bytes = 100 * FILE_BYTES;
    server.send(FIRST.append(1..4));
    server.flip(FIRST, 2);
    server.next_file();
    assert!(has_earlier_format(&server));
    assert_eq!(server.restarted().corrupt(FIRST, 1..4), [2]);
}

#[test]
fn an_unused_file_whose_size_has_changed_gets_no_records() {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..4);
    server.send(FIRST.trim(4));
    server.send(FIRST.append(4..5));
    let (current, _) = server.disk.find(&FIRST.label(4)).unwrap();
    for path in [server.disk.files("journal"), server.disk.files("sealed")].concat() {
        if path != current {
            server.disk.edit(&path, |content| content.push(0));
        }
    }
    for first in [5, 15, 25] {
        server.write(FIRST.append(first..first + 10));
    }
    assert_eq!(server.restarted().corrupt(FIRST, 4..35), [0; 0]);
}

fn has_earlier_format(server: &Server) -> bool {
    let (_, format) = read_storage(&server.disk.row(Key::Storage).unwrap()).unwrap();
    format == FORMAT_PLAIN && server.disk.files("sealed").is_empty()
}
