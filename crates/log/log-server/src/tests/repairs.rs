//! Which records the scrubber reports as damaged, and what a repair stores and deletes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::timeout;
use abide_log::{LocalLog as _, LogClient, Segment, SegmentReplica};
use abide_types::{Lsn, NodeId};
use futures::FutureExt as _;

use super::harness::{FIRST, LOG, Leader, Mode, OTHER, Operation, Peers, SECOND, Server, chain};
use crate::{Disk as _, Scrubber};

/// The scrubber of `server`, which is node 1. Each log has a segment for each of the `leaders`.
fn scrubber(server: &Server, leaders: &[Leader]) -> (Scrubber, Arc<Peers>) {
    let peers = Arc::<Peers>::default();
    let client = LogClient::new(NodeId(1), peers.clone(), None);
    let chain = chain(1, leaders).chain;
    (Scrubber::new(server.log.clone(), client, Box::new(move |_| Some(chain.clone()))), peers)
}

/// A server with the records 1 to 5 in a sealed file.
fn filled() -> Server {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..6);
    server
}

/// The numbers of damaged and of restored records.
fn status(server: &Server) -> (u64, u64) {
    let status = server.log.log_status(LOG);
    (status.damaged_records, status.restored_records)
}

#[test]
fn a_repair_is_repeated_until_it_is_stored() {
    let server = filled();
    let file = server.flip(FIRST, 5);
    let (mut scrubber, peers) = scrubber(&server, &[FIRST]);
    assert_eq!(server.corrupt(FIRST, 1..6), [5]);
    server.run(scrubber.look());
    assert_eq!(status(&server), (1, 0), "no replica is within reach");

    peers.connect(2, &filled());
    server.disk.fail(Operation::WriteRows);
    server.run(scrubber.look());
    assert_eq!(status(&server), (1, 0), "the write fails");

    server.disk.heal();
    for (free_bytes, expected) in [(0, (1, 0)), (1 << 40, (0, 1))] {
        server.disk.state().free_bytes = free_bytes;
        server.log.room_for_deletions();
        server.run(scrubber.look());
        assert_eq!(status(&server), expected, "{free_bytes} bytes are free");
    }
    assert!(server.disk.size(&file).is_err(), "the damaged file is not kept as a spare one");
    let server = server.restarted();
    assert_eq!(server.corrupt(FIRST, 1..6), [0; 0]);
    assert_eq!(server.log.tail(LOG).segments[0].committed, Lsn(1), "a repair commits nothing");
}

#[test]
fn each_record_comes_from_a_replica_on_which_it_is_intact() {
    let server = filled();
    let (mut scrubber, peers) = scrubber(&server, &[FIRST]);
    for (node, damaged) in [(2, 2), (3, 4)] {
        let peer = filled();
        peer.flip(FIRST, damaged);
        peers.connect(node, &peer);
    }
    server.disk.remove(&server.disk.files("sealed")[0]).unwrap();
    server.run(scrubber.look());
    assert_eq!(status(&server), (0, 5));
    assert_eq!(server.restarted().corrupt(FIRST, 1..6), [0; 0]);
}

#[test]
fn a_file_with_a_damaged_index_stays_until_each_record_is_restored() {
    let server = filled();
    let index = server.disk.damage_row(FIRST.index_key(5));
    let peer = filled();
    peer.flip(FIRST, 3);
    let (mut scrubber, peers) = scrubber(&server, &[FIRST]);
    peers.connect(2, &peer);
    server.run(scrubber.check_all());
    assert_eq!(status(&server), (1, 4));
    assert_eq!(server.restarted().corrupt(FIRST, 1..6), [3]);
    server.disk.replace_row(FIRST.index_key(5), Some(&index));
    assert_eq!(server.corrupt(FIRST, 1..6), [0; 0]);
}

#[test]
fn a_repair_continues_at_the_trim_point_of_another_replica() {
    let server = filled();
    server.disk.damage_row(FIRST.index_key(5));
    let peer = filled();
    peer.send(FIRST.trim(3));
    let (mut scrubber, peers) = scrubber(&server, &[FIRST]);
    peers.connect(2, &peer);
    server.run(scrubber.check_all());
    assert_eq!(server.corrupt(FIRST, 1..6), [1, 2]);
}

#[test]
fn trimmed_and_replaced_records_do_not_count_as_damaged() {
    let server = filled();
    server.disk.damage_row(FIRST.index_key(5));
    let (mut scrubber, _) = scrubber(&server, &[FIRST, SECOND]);
    server.run(scrubber.check_all());
    assert_eq!(status(&server), (2, 0));
    server.send(FIRST.trim(2));
    // On a full disk, the scrubber asks no replica for its trim point.
    server.disk.state().free_bytes = 0;
    server.log.room_for_deletions();
    server.run(scrubber.look());
    assert_eq!(status(&server), (1, 0));
}

#[test]
fn damage_at_the_same_position_of_two_logs_is_found_in_both() {
    let server = filled();
    server.store_file(OTHER, 1..2);
    server.flip(FIRST, 1);
    server.disk.damage_row(OTHER.record_key(1));
    let (mut scrubber, _) = scrubber(&server, &[FIRST]);
    server.run(scrubber.check_all());
    assert_eq!([LOG, OTHER.log].map(|log| server.log.log_status(log).damaged_records), [1, 1]);
}

#[test]
fn a_failed_read_reveals_all_damage_in_its_file() {
    let server = filled();
    server.disk.damage_row(FIRST.index_key(5));
    assert_eq!(server.corrupt(FIRST, 2..3), [2]);
    let (mut scrubber, _) = scrubber(&server, &[FIRST]);
    server.run(scrubber.look());
    assert_eq!(status(&server), (5, 0));
}

#[test]
fn a_single_server_restores_recent_records_from_its_memory() {
    for mode in Mode::ALL {
        let server = Server::with_options(mode, |options| options.recent_bytes_max = 1 << 20);
        server.send(FIRST.append(1..4));
        server.flip(FIRST, 2);
        let (mut scrubber, _) = scrubber(&server, &[FIRST]);
        server.run(scrubber.check_all());
        assert_eq!(server.restarted().corrupt(FIRST, 1..4), [0; 0], "{mode:?}");
    }
}

#[test]
fn a_restored_record_hides_the_damaged_one_before_and_after_its_file_is_copied() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        server.send(FIRST.append(1..4));
        server.flip(FIRST, 2);
        server.log.reader.retained.restore((LOG, FIRST.epoch), &FIRST.append(2..3).records, Lsn(1)).unwrap();
        assert_eq!(server.corrupt(FIRST, 1..4), [0; 0]);
        server.next_file();
        assert_eq!(server.restarted().corrupt(FIRST, 1..4), [0; 0]);
    }
}

#[test]
fn a_current_file_without_its_header_is_replaced_when_there_is_room() {
    let server = Server::new(Mode::EarlierFormat);
    // The only frame of this file has no salt, so its checksum is valid without the header.
    server.send(Leader { record_bytes: 12_000, ..FIRST }.append(1..2));
    let (file, _) = server.disk.find(&FIRST.label(1)).unwrap();
    server.disk.edit(&file, |content| content[..512].fill(0));
    let (mut scrubber, _) = scrubber(&server, &[FIRST]);
    for (free_bytes, is_kept) in [(0, true), (1 << 40, false)] {
        server.disk.state().free_bytes = free_bytes;
        server.log.room_for_deletions();
        server.run(scrubber.check_all());
        assert_eq!(server.disk.size(&file).is_ok(), is_kept);
    }
    assert_eq!(server.restarted().read(FIRST.read(1..2)), Ok(1..2));
}

#[test]
fn a_frame_that_exceeds_one_read_is_not_taken_for_damage() {
    let server = Server::new(Mode::Sealing);
    server.send(Leader { record_bytes: 1 << 20, ..FIRST }.append(1..2));
    let files = server.disk.files("journal");
    let (mut scrubber, _) = scrubber(&server, &[FIRST]);
    server.run(scrubber.check_all());
    assert_eq!(server.disk.files("journal"), files);
}

#[test]
fn a_file_that_is_used_again_during_its_check_is_not_taken_for_damage() {
    // Two records fill a file, and each needs a step of the check.
    let leader = Leader { record_bytes: 1 << 20, ..FIRST };
    let server = Server::with_options(Mode::EarlierFormat, |options| options.wal_file_bytes = 5 << 19);
    let mut lsns = 1..;
    let mut append = || {
        let lsn = lsns.next().unwrap();
        server.send(leader.append(lsn..lsn + 1));
        server.log.reader.retained.unsealed.lock().last_frame.unwrap().0.file
    };
    append();
    let checked = append();
    let (mut scrubber, _) = scrubber(&server, &[FIRST]);
    let mut check = pin!(scrubber.check_all());
    // It pauses after its first step.
    assert_eq!(check.as_mut().now_or_never(), None);

    assert_ne!(append(), checked);
    assert!((0..20).any(|_| append() == checked), "the file is used again");
    let files = server.disk.files("journal");
    server.run(check);
    assert_eq!(server.disk.files("journal"), files);
    assert_eq!(append(), checked);
}

#[test]
fn a_running_scrubber_finds_damage_that_occurs_after_its_first_check() {
    let server = filled();
    let (scrubber, _) = scrubber(&server, &[FIRST]);
    let mut running = pin!(scrubber.run());
    assert!(server.run(timeout(Duration::from_secs(30), running.as_mut())).is_err());
    server.flip(FIRST, 5);
    assert!(server.run(timeout(Duration::from_secs(90), running.as_mut())).is_err());
    assert_eq!(status(&server), (1, 0));
}

#[test]
fn the_rows_of_a_closed_segment_are_checked() {
    let server = Server::new(Mode::LittleRoom);
    server.store_file(FIRST, 1..3);
    server.send(SECOND.append(3..4));
    server.disk.damage_row(FIRST.record_key(1));
    let (mut scrubber, _) = scrubber(&server, &[FIRST, SECOND]);
    server.run(scrubber.check_all());
    assert_eq!(status(&server), (1, 0));
}

#[test]
fn a_repair_asks_the_replicas_of_the_damaged_segment_after_the_log_has_moved() {
    let server = filled();
    server.flip(FIRST, 5);
    let peers = Arc::<Peers>::default();
    peers.connect(2, &filled());
    let replicas = vec![SegmentReplica { node: NodeId(4), storage: None }];
    let moved = chain(1, &[FIRST]).chain.extended(Segment::open(SECOND.epoch, Lsn(6), replicas, 1).unwrap());
    let client = LogClient::new(NodeId(1), peers, None);
    let mut scrubber = Scrubber::new(server.log.clone(), client, Box::new(move |_| Some(moved.clone())));
    server.run(scrubber.check_all());
    assert_eq!(status(&server), (0, 1));
}
