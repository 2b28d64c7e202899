//! What a log server concludes from its directory at startup, and when it refuses to start.

use abide_log::LocalLog as _;
use abide_types::{Lsn, error_chain};

use super::harness::{FIRST, LOG, Loss, MemoryDisk, Mode, OTHER, Request, SECOND, Server, chain};
use crate::keys::Key;
use crate::{Disk as _, wal};

fn refusal(disk: MemoryDisk) -> String {
    error_chain(&Server::start(disk, Mode::Sealing).err().expect("the start is refused"))
}

#[test]
fn a_server_does_not_start_without_a_part_of_its_state() {
    let server = Server::new(Mode::Sealing);
    server.send(Request::StoreChain(chain(1, &[FIRST])));
    server.send(FIRST.trim(2));
    server.store_file(FIRST, 1..5);
    let file = wal::number_of(&server.disk.files("sealed")[0], "sealed").unwrap();
    let segment = Key::Segment(LOG, FIRST.epoch);
    let of_log = [Key::Promised(LOG), segment, Key::Trimmed(LOG), Key::Chain(LOG)];
    for key in [Key::Storage, Key::Applied, Key::Sealed(file)].into_iter().chain(of_log) {
        let disk = server.disk.after_crash(Loss::Both);
        let intact = disk.damage_row(key);
        assert!(refusal(disk.clone()).contains("keep the log directory"), "{key:?}");
        disk.replace_row(key, Some(&intact));
        assert_eq!(Server::start(disk, Mode::Sealing).unwrap().checked_logs(), server.checked_logs());
    }
    // The segment would begin after its last record.
    server.disk.replace_row(segment, Some(&5_u64.to_le_bytes()));
    assert!(refusal(server.disk.after_crash(Loss::Both)).contains("is damaged at record 4"));
}

#[test]
fn the_loss_of_the_newest_file_is_noticed_after_a_file_with_one_frame() {
    let server = Server::new(Mode::Sealing);
    server.store_file(FIRST, 1..3);
    server.send(FIRST.append(3..4));
    let (newest, _) = server.disk.find(&FIRST.label(3)).unwrap();
    server.disk.remove(&newest).unwrap();
    assert!(refusal(server.disk.after_crash(Loss::Rows)).contains("is missing"));
}

#[test]
fn an_empty_segment_does_not_get_the_tail_of_its_neighbour() {
    for mode in Mode::ALL {
        let server = Server::new(mode);
        server.store_file(FIRST, 1..6);
        server.send(SECOND.append(3..3));
        server.send(OTHER.append(1..1));
        assert_eq!(server.restarted().checked_logs(), server.checked_logs());
    }
}

#[test]
fn a_damaged_last_record_counts_as_stored_but_commits_nothing() {
    for (mode, key) in [(Mode::Sealing, FIRST.index_key(5)), (Mode::LittleRoom, FIRST.record_key(5))] {
        let server = Server::new(mode);
        server.store_file(FIRST, 1..6);
        server.disk.damage_row(key);
        let segment = server.restarted().log.tail(LOG).segments[0];
        assert_eq!((segment.tail, segment.committed), (Lsn(6), Lsn::ZERO));
    }
}

#[test]
fn a_new_file_does_not_get_the_number_of_a_sealed_or_spare_one() {
    for is_spare in [false, true] {
        let server = Server::start(MemoryDisk::default(), Mode::Sealing).unwrap();
        server.write(OTHER.append(1..11));
        server.write(OTHER.trim(11));
        server.send(FIRST.append(1..11));
        // The writer returns to the first file, so the sealed file has the highest number.
        server.send(FIRST.append(11..21));
        if is_spare {
            server.send(FIRST.trim(11));
        }
        assert!(server.disk.files("journal").last() < server.disk.files("sealed").last());
        let server = server.restarted();
        server.write(FIRST.append(21..31));
        server.write(FIRST.append(31..41));
        server.send(FIRST.append(41..51));
        assert_eq!(server.restarted().checked_logs(), server.checked_logs());
    }
}

#[test]
fn a_new_file_gets_a_number_above_those_of_all_sealed_and_spare_ones() {
    let server = Server::start(MemoryDisk::default(), Mode::Sealing).unwrap();
    server.write(OTHER.append(1..11));
    server.write(OTHER.trim(11));
    for first in [1, 11, 21] {
        server.send(FIRST.append(first..first + 10));
    }
    let sealed = server.disk.files("sealed");
    assert!(sealed.len() > 1);
    assert!(server.disk.files("journal").last() < sealed.last());
    let spare = sealed[0].with_file_name("00000000.sealed");
    server.disk.create(&spare, 0).unwrap();
    let server = Server::start(server.disk.after_crash(Loss::Rows), Mode::Sealing).unwrap();
    server.write(FIRST.append(31..41));
    assert_eq!(server.corrupt(FIRST, 1..41), [0; 0]);
}

#[test]
fn a_new_file_replaces_no_other_whatever_the_order_of_the_directory() {
    let server = Server::new(Mode::Sealing);
    for first in [1, 11, 21] {
        server.write(FIRST.append(first..first + 10));
    }
    server.disk.state().lists_backwards = true;
    let server = server.restarted();
    server.write(FIRST.append(31..41));
    assert_eq!(server.restarted().corrupt(FIRST, 1..41), [0; 0]);
}

#[test]
fn a_file_can_be_sealed_after_all_records_of_one_of_its_logs_were_trimmed() {
    let server = Server::new(Mode::Sealing);
    server.send(FIRST.append(1..3));
    server.send(FIRST.trim(3));
    server.store_file(OTHER, 1..4);
    assert_eq!(server.restarted().checked_logs(), server.checked_logs());
}

#[test]
fn the_damaged_header_of_a_sealed_file_does_not_prevent_a_start_after_its_reuse() {
    let server = Server::start(MemoryDisk::default(), Mode::Sealing).unwrap();
    server.send(FIRST.append(1..11));
    server.send(FIRST.append(11..21));
    let sealed = server.disk.files("sealed").remove(0);
    server.disk.edit(&sealed, |content| content[0] ^= 1);
    server.send(FIRST.trim(11));
    for lsn in 21..40 {
        server.send(FIRST.append(lsn..lsn + 1));
        assert_eq!(server.restarted().checked_logs(), server.checked_logs());
    }
    assert!(!server.disk.files("sealed").contains(&sealed));
}
