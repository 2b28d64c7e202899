//! Servers that restart from their own directories and from older copies.

use std::cell::Cell;

use super::*;

thread_local!(static TIME: Cell<u64> = const { Cell::new(0) });

fn next() -> u64 {
    TIME.replace(TIME.get() + 1) + 1
}

struct Server(u32, Progress);

impl Server {
    fn start(node: u32, record: pb::ProgressRecord) -> Self {
        Self(node, Progress::begin(node.into(), record, next()))
    }

    fn serving(node: u32, record: pb::ProgressRecord) -> Self {
        let mut server = Self::start(node, record);
        assert!(server.1.join());
        server.run();
        server
    }

    /// Returns a copy of the disk.
    fn run(&mut self) -> pb::ProgressRecord {
        let record = self.1.advance(next(), true);
        self.1.stored(&record);
        record
    }

    /// Returns what the other server remembers.
    fn ask(&mut self, other: &mut Self) -> Memory {
        let memory = other.1.compare(self.0, &self.1.marks(self.0, Memory::Unchecked));
        self.1.compare(other.0, &other.1.marks(other.0, memory));
        memory
    }
}

fn cluster() -> [Server; 3] {
    [1, 2, 3].map(|node| Server::serving(node, pb::ProgressRecord::default()))
}

#[test]
fn restarts_forget_nothing() {
    let [mut a, mut b, mut c] = cluster();
    c.ask(&mut a);
    for _ in 0..2 * STARTS_MAX {
        a = Server::start(1, a.run());
        assert!(!a.1.admits(2) && !a.1.may_register());
        assert_eq!(b.ask(&mut a), Memory::Complete);
        a.1.asked_all();
        assert!(a.1.admits(2) && !a.1.admits(3) && a.1.join());
        a.run();
        assert_eq!(b.ask(&mut a), Memory::Complete);
    }
    assert_eq!(c.ask(&mut a), Memory::Complete);
}

#[test]
fn an_older_copy_is_outdated_however_often_it_starts() {
    for restarts in [0, 1, 3] {
        let [mut a, mut b, _] = cluster();
        let copy = a.run();
        for _ in 0..restarts {
            a = Server::serving(1, a.run());
        }
        a.run();
        b.ask(&mut a);
        for _ in 0..2 {
            a = Server::start(1, copy.clone());
            a.ask(&mut b);
            a.1.asked_all();
            assert_eq!(b.ask(&mut a), Memory::Outdated);
            assert!(!a.1.admits(2) && !a.1.may_register() && !a.1.join());
        }
    }
}

#[test]
fn a_copy_that_has_served_has_diverged_also_after_a_restart() {
    let [mut a, mut b, mut c] = cluster();
    c.ask(&mut a);
    let copy = a.run();
    a = Server::serving(1, a.run());
    b.ask(&mut a);
    a = Server::serving(1, copy);
    assert_eq!(c.ask(&mut a), Memory::Complete);
    a = Server::start(1, a.run());
    assert_eq!(b.ask(&mut a), Memory::Diverged);
    assert_eq!(a.1.diverged_from(), [2]);
}

#[test]
fn other_servers_learn_only_the_counts_that_are_on_disk() {
    let mut a = Server::start(1, pb::ProgressRecord::default());
    a.1.join();
    for expected in [None, Some(1)] {
        let record = a.1.advance(next(), true);
        assert_eq!(a.1.marks(1, Memory::Unchecked).own.map(|mark| mark.count), expected);
        a.1.stored(&record);
    }
}

#[test]
fn a_copy_from_before_the_first_mark_is_outdated() {
    let [mut a, mut b, _] = cluster();
    b.ask(&mut a);
    a = Server::start(1, pb::ProgressRecord::default());
    assert_eq!(b.ask(&mut a), Memory::Outdated);
    assert!(!a.1.admits(2));
    assert!(!a.1.may_register());
}

#[test]
fn a_server_without_evidence_does_not_clear_an_outdated_copy() {
    let [mut a, mut b, mut c] = cluster();
    let copy = a.run();
    a.run();
    b.ask(&mut a);
    a = Server::start(1, copy);
    assert_eq!(c.ask(&mut a), Memory::Complete);
    assert!(!a.1.admits(3));
    assert_eq!(b.ask(&mut a), Memory::Outdated);
    assert_eq!(c.ask(&mut a), Memory::Complete);
    assert!(!a.1.join());
}

#[test]
fn a_late_message_does_not_erase_a_higher_count() {
    let [mut a, mut b, _] = cluster();
    let copy = a.run();
    let late = a.1.marks(1, Memory::Complete);
    a.run();
    b.ask(&mut a);
    b.1.compare(1, &late);
    assert_eq!(b.ask(&mut Server::start(1, copy)), Memory::Outdated);
}

#[test]
fn a_copy_that_serves_cannot_erase_the_evidence_against_it() {
    let [mut a, mut b, _] = cluster();
    let copy = a.run();
    a.run();
    b.ask(&mut a);
    a = Server::serving(1, copy);
    a.ask(&mut b);
    assert_eq!(b.ask(&mut a), Memory::Diverged);
    assert_eq!(b.ask(&mut Server::start(1, a.run())), Memory::Diverged);
}

#[test]
fn the_marks_of_a_new_directory_replace_those_of_the_former_one() {
    let [mut a, mut b, _] = cluster();
    b.ask(&mut a);
    let start_in_new_directory = |record| Server(1, Progress::begin(77, record, next()));
    a = start_in_new_directory(pb::ProgressRecord::default());
    assert_eq!(b.ask(&mut a), Memory::Complete);
    a.1.join();
    let copy = a.run();
    a.run();
    a.ask(&mut b);
    assert_eq!(b.ask(&mut start_in_new_directory(copy)), Memory::Outdated);
}

#[test]
fn a_copy_is_outdated_also_if_it_has_forgotten_its_oldest_starts() {
    let [mut a, mut b, _] = cluster();
    for _ in 0..STARTS_MAX {
        a = Server::serving(1, a.run());
    }
    let copy = a.run();
    b.ask(&mut Server::serving(1, copy.clone()));
    assert_eq!(b.ask(&mut Server::start(1, copy)), Memory::Outdated);
}

#[test]
fn a_clock_that_was_ahead_does_not_hide_a_lost_start() {
    let [mut a, mut b, _] = cluster();
    let copy = a.1.advance(u64::MAX, false);
    b.ask(&mut Server::serving(1, copy.clone()));
    assert_ne!(b.ask(&mut Server::start(1, copy)), Memory::Complete);
}

#[test]
fn a_copy_stays_outdated_when_its_witness_loses_the_evidence() {
    let [mut a, mut b, _] = cluster();
    let copy = a.run();
    a.run();
    b.ask(&mut a);
    a = Server::start(1, copy);
    assert_eq!(b.ask(&mut a), Memory::Outdated);
    Server::start(2, pb::ProgressRecord::default()).ask(&mut a);
    assert!(!a.1.join());
}
