//! What a log server writes when its disk is nearly full.

use std::path::PathBuf;
use std::sync::Arc;

use abide_log::AppendRequest;

use super::harness::{FILE_BYTES, FIRST, Mode, Server};
use crate::space::Space;

#[test]
fn the_appends_of_one_batch_share_the_reserve() {
    let server = Server::new(Mode::Sealing);
    server.disk.state().free_bytes = FILE_BYTES + 1500;
    assert_eq!(server.log.room_for_deletions(), 1500);
    assert_eq!(server.send(FIRST.append(1..1)), "Stored { tail: Lsn(1) }");
    assert_eq!(server.send(FIRST.append(1..2)), "Refused(DiskFull)");
    let replies = [1..2, 2..3].map(|records| server.submit(AppendRequest { reserve: true, ..FIRST.append(records) }));
    server.settle();
    assert_eq!(replies.map(|reply| reply.try_recv().unwrap()), ["Stored { tail: Lsn(2) }", "Refused(DiskFull)"]);
}

#[test]
fn a_burst_of_writes_causes_an_early_check_of_the_disk() {
    let server = Server::new(Mode::Sealing);
    let disk = server.disk.clone();
    let space = Space::new(PathBuf::new(), Arc::new(move |_| Ok(disk.state().free_bytes)), 512, 32);
    assert!(space.admits(false, 1));
    server.disk.state().free_bytes = 0;
    space.wrote(64 << 20);
    assert!(!space.admits(false, 1));
}

#[test]
fn records_are_copied_from_a_sealed_file_only_if_there_is_room() {
    for (free_files, is_copied) in [(3, false), (4, true)] {
        let server = Server::new(Mode::Sealing);
        server.store_file(FIRST, 1..4);
        server.disk.state().free_bytes = free_files * FILE_BYTES;
        server.send(FIRST.trim(3));
        assert_eq!(server.disk.row(FIRST.record_key(3)).is_some(), is_copied);
        assert_eq!(server.read(FIRST.read(3..4)), Ok(3..4));
    }
}

#[test]
fn a_compaction_starts_only_if_the_remaining_records_fit_twice() {
    for (free_bytes, is_compacted) in [(3000, false), (5000, true)] {
        let server = Server::new(Mode::LittleRoom);
        server.store_file(FIRST, 1..11);
        server.disk.state().free_bytes = free_bytes;
        server.send(FIRST.trim(9));
        assert_eq!(server.disk.state().garbage.is_empty(), is_compacted);
    }
}
