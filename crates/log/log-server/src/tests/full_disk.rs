//! What a log server writes when its disk is nearly full.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::AppendRequest;

use super::harness::{FILE_BYTES, FIRST, Leader, Mode, OTHER, Server};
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
fn the_writer_notices_a_full_disk_after_a_burst() {
    let server = Server::new(Mode::Sealing);
    server.disk.state().free_bytes = 0;
    let burst = Leader { record_bytes: 64 << 20, ..FIRST };
    assert_eq!(server.write(burst.append(1..2)), "Stored { tail: Lsn(2) }");
    assert_eq!(server.write(FIRST.append(2..3)), "Refused(DiskFull)");
}

#[test]
fn the_floor_is_an_eighth_of_the_reserve_or_two_files() {
    for (file_bytes, floor) in [(8, 64), (100, 200)] {
        let space = Space::new(PathBuf::new(), Arc::new(|_| Ok(500)), 512, file_bytes);
        assert_eq!(space.room(), 500 - floor);
    }
}

#[test]
fn a_full_disk_stays_full_while_its_free_space_is_unknown() {
    let server = Server::new(Mode::Sealing);
    let disk = server.disk.clone();
    let free = move || if disk.state().free_bytes == 0 { Err(io::Error::other("unknown")) } else { Ok(100) };
    let space = Space::new(PathBuf::new(), Arc::new(move |_| free()), 512, 32);
    assert!(!space.admits(false, 1));
    server.disk.state().free_bytes = 0;
    assert_eq!(space.room(), u64::MAX);
    assert!(!space.admits(false, 1));
}

#[test]
fn followers_use_the_whole_reserve_only_shortly_after_a_deletion() {
    let server = Server::new(Mode::Sealing);
    let space = Space::new(PathBuf::new(), Arc::new(|_| Ok(100)), 512, 32);
    assert!(space.admits(true, 1));
    assert!(space.has_room_to_apply());
    server.run(sleep(Duration::from_secs(61)));
    assert!(!space.has_room_to_apply());
}

#[test]
fn records_are_copied_from_a_sealed_file_only_if_there_is_room() {
    for (free_files, is_copied) in [(3, false), (4, true)] {
        let server = Server::new(Mode::Sealing);
        server.send(OTHER.append(1..2));
        server.store_file(FIRST, 1..4);
        server.disk.state().free_bytes = free_files * FILE_BYTES;
        server.send(OTHER.trim(2));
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
