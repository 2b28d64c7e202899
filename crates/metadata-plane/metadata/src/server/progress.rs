//! Notices that a data directory has gone back in time, for example because a snapshot of its volume was restored.
//!
//! Such a node has forgotten votes and records that it has acknowledged, and nothing in the directory shows it.
//! Therefore each server counts up on its disk, and the others remember the last *mark* that they have seen. Start at
//! [`Progress::compare`].

use std::collections::BTreeSet;

use abide_rpc::proto::metadata as pb;
use abide_rpc::proto::metadata::marks::Memory;

/// The number of starts that a directory remembers.
const STARTS_MAX: usize = 256;

/// The marks of this directory and of the other servers.
#[derive(Debug)]
pub(crate) struct Progress {
    directory: u64,
    /// Its last start is the current one.
    record: pb::ProgressRecord,
    /// The last count of the current start that is on the disk. Others must not learn a higher one.
    durable: u64,
    has_joined: bool,
    /// The servers whose marks this process has seen.
    compared: BTreeSet<u32>,
    /// Whether all servers had time to answer.
    has_asked_all: bool,
    /// A server that knows a later state of this directory.
    outdated_by: Option<u32>,
}

impl Progress {
    /// Adds a start with a random `id` to the stored record.
    pub(crate) fn begin(directory: u64, mut record: pb::ProgressRecord, id: u64) -> Self {
        let forgotten = (record.starts.len() + 1).saturating_sub(STARTS_MAX);
        record.starts.drain(..forgotten);
        record.starts.push(pb::StartRecord { id, ..Default::default() });
        Self {
            directory,
            record,
            durable: 0,
            has_joined: false,
            compared: BTreeSet::new(),
            has_asked_all: false,
            outdated_by: None,
        }
    }

    /// Counts up. Write the result to the disk, and then call [`Self::stored`].
    pub(crate) fn advance(&mut self, at_ms: u64, is_trusted: bool) -> pb::ProgressRecord {
        assert!(self.has_joined, "only starts that have served are stored");
        let start = self.record.starts.last_mut();
        let start = start.expect("the current start was added");
        (start.count, start.at_ms) = (start.count + 1, at_ms);
        if is_trusted {
            self.record.last_run_ms = at_ms;
        }
        self.record.clone()
    }

    pub(crate) fn stored(&mut self, record: &pb::ProgressRecord) {
        self.durable = record.starts.last().map_or(0, |start| start.count);
    }

    /// From now on, the node serves. Returns false if it must not.
    pub(crate) fn join(&mut self) -> bool {
        self.has_joined = self.outdated_by.is_none();
        self.has_joined
    }

    pub(crate) fn asked_all(&mut self) {
        self.has_asked_all = true;
    }

    /// Whether the directory can have forgotten something and has not been checked.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.outdated_by.is_some() || !self.has_joined && 1 < self.record.starts.len()
    }

    /// Whether the node may ask to be registered.
    pub(crate) fn may_register(&self) -> bool {
        !self.is_in_doubt() || self.has_asked_all && self.outdated_by.is_none()
    }

    /// Whether raft may exchange messages with `peer`.
    pub(crate) fn admits(&self, peer: u32) -> bool {
        !self.is_in_doubt() || self.may_register() && self.compared.contains(&peer)
    }

    pub(crate) fn outdated_by(&self) -> Option<u32> {
        self.outdated_by
    }

    /// The servers that know a state which this directory has forgotten before it served again.
    pub(crate) fn diverged_from(&self) -> &[u32] {
        &self.record.diverged_from
    }

    pub(crate) fn last_run_ms(&self) -> u64 {
        self.record.last_run_ms
    }

    /// The marks for a message of `node`. In an answer, `memory` is the result of [`Self::compare`].
    pub(crate) fn marks(&self, node: u32, memory: Memory) -> pb::Marks {
        let start = self.record.starts.last().filter(|_| self.durable > 0);
        pb::Marks {
            own: start.map(|start| pb::Mark {
                node,
                directory: self.directory,
                start: start.id,
                count: self.durable,
                at_ms: start.at_ms,
            }),
            seen: self.record.seen.clone(),
            memory: memory.into(),
        }
    }

    /// Checks what `peer` knows about this directory, and remembers its mark.
    pub(crate) fn compare(&mut self, peer: u32, marks: &pb::Marks) -> Memory {
        self.compared.insert(peer);
        if let Some(mark) = marks.own.filter(|mark| mark.node == peer) {
            self.remember(mark, marks.memory() == Memory::Complete);
        }
        let seen = marks.seen.iter().find(|it| it.directory == self.directory);
        let memory = seen.map_or(Memory::Complete, |mark| self.memory_of(mark));
        self.record.diverged_from.retain(|node| *node != peer);
        match memory {
            Memory::Outdated => self.outdated_by = Some(peer),
            Memory::Diverged => self.record.diverged_from.push(peer),
            Memory::Complete | Memory::Unchecked => {}
        }
        memory
    }

    /// The mark of another start replaces the known one only if its directory has confirmed that it knows that.
    fn remember(&mut self, mark: pb::Mark, is_confirmed: bool) {
        match self.record.seen.iter_mut().find(|it| it.node == mark.node) {
            None => self.record.seen.push(mark),
            Some(known) if known.start == mark.start => {
                if known.count < mark.count {
                    *known = mark;
                }
            }
            Some(known) if is_confirmed || known.directory != mark.directory => *known = mark,
            Some(_) => {}
        }
    }

    fn memory_of(&self, mark: &pb::Mark) -> Memory {
        let starts = &self.record.starts;
        let former = &starts[..starts.len() - 1];
        let is_later = |start: &pb::StartRecord| mark.at_ms < start.at_ms;
        let has_served_since = match starts.iter().position(|start| start.id == mark.start) {
            Some(at) if mark.count <= starts[at].count => return Memory::Complete,
            Some(at) => at + 1 < former.len(),
            None if starts.len() == STARTS_MAX && is_later(&starts[0]) => return Memory::Complete,
            // The copy is from an earlier start than the mark.
            None => former.last().is_some_and(is_later),
        };
        if has_served_since || self.has_joined { Memory::Diverged } else { Memory::Outdated }
    }
}

#[cfg(test)]
mod tests {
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
}
