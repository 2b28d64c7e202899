//! Detects that a data directory has gone back in time, for example because a snapshot of its volume was restored.
//!
//! Such a node has forgotten votes and records that it has acknowledged, and nothing in the directory shows this. Each
//! server therefore keeps a counter on its disk, which it increases once a second. The counter and the random ID of the
//! current start form a *mark*. The servers exchange their marks, and each remembers the last one that it has seen of
//! every other.
//!
//! For example, N2 has seen N1 at count 500, but N1 restarts from a copy in which that start ends at count 300. N1 is
//! then *outdated* and must not serve. If it has already served again when it learns this, it has *diverged*. Start at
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
    /// The record that is stored on disk. Its last start is the current one.
    record: pb::ProgressRecord,
    /// The highest count of the current start that is on disk. Other servers must not learn a higher one, or a crash
    /// would look like a restored copy.
    durable: u64,
    /// Whether the node has begun to serve in the current start.
    has_joined: bool,
    /// The servers whose marks this process has seen.
    compared: BTreeSet<u32>,
    /// Whether a round of announcements has ended, so that all other servers had a chance to answer.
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

    /// Increases the counter, and returns the record to store. Call [`Self::stored`] when the record is on disk. The
    /// time `at_ms` is also kept as the time of the last run if the clock `is_trusted`.
    pub(crate) fn advance(&mut self, at_ms: u64, is_trusted: bool) -> pb::ProgressRecord {
        assert!(self.has_joined, "only starts that have served are stored");
        let start = self.record.starts.last_mut();
        let start = start.expect("the current start was added");
        start.count += 1;
        start.at_ms = at_ms;
        if is_trusted {
            self.record.last_run_ms = at_ms;
        }
        self.record.clone()
    }

    pub(crate) fn stored(&mut self, record: &pb::ProgressRecord) {
        self.durable = record.starts.last().map_or(0, |start| start.count);
    }

    /// Records that the node begins to serve. Returns `false` if it must not, because the directory is outdated.
    pub(crate) fn join(&mut self) -> bool {
        self.has_joined = self.outdated_by.is_none();
        self.has_joined
    }

    pub(crate) fn asked_all(&mut self) {
        self.has_asked_all = true;
    }

    /// Whether the directory is outdated or may be. A directory that has served in an earlier start is in doubt until
    /// the node serves again.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.outdated_by.is_some() || !self.has_joined && self.record.starts.len() > 1
    }

    /// Whether the node may ask to be registered. A directory in doubt must first have asked all servers, and none of
    /// them may have seen a later state.
    pub(crate) fn may_register(&self) -> bool {
        !self.is_in_doubt() || self.has_asked_all && self.outdated_by.is_none()
    }

    /// Whether Raft may exchange messages with `peer`. While the directory is in doubt, the node must be allowed to
    /// register, and must have compared marks with that peer.
    pub(crate) fn admits(&self, peer: u32) -> bool {
        !self.is_in_doubt() || self.may_register() && self.compared.contains(&peer)
    }

    /// The random ID of the current start.
    pub(crate) fn start(&self) -> u64 {
        self.record.starts.last().expect("the current start was added").id
    }

    pub(crate) fn outdated_by(&self) -> Option<u32> {
        self.outdated_by
    }

    /// Returns the servers that have seen a state which this directory had forgotten by the time that it served again.
    pub(crate) fn diverged_from(&self) -> &[u32] {
        &self.record.diverged_from
    }

    pub(crate) fn last_run_ms(&self) -> u64 {
        self.record.last_run_ms
    }

    /// Returns the marks to send to another server: this directory's own, and those seen of others. `node` is this
    /// server's ID. In a reply, `memory` is the result of [`Self::compare`].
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

    /// Remembers the mark of `peer`, and checks the mark that `peer` has seen of this directory.
    ///
    /// Returns `Complete` if the directory has reached that mark, or if `peer` has seen none. Otherwise returns
    /// `Diverged` if the node has served since it went back in time, and `Outdated` if it has not.
    pub(crate) fn compare(&mut self, peer: u32, marks: &pb::Marks) -> Memory {
        self.compared.insert(peer);
        if let Some(mark) = marks.own.filter(|mark| mark.node == peer) {
            self.remember(mark, marks.memory() == Memory::Complete);
        }
        let seen = marks.seen.iter().find(|seen| seen.directory == self.directory);
        let memory = seen.map_or(Memory::Complete, |mark| self.memory_of(mark));
        self.record.diverged_from.retain(|node| *node != peer);
        match memory {
            Memory::Outdated => self.outdated_by = Some(peer),
            Memory::Diverged => self.record.diverged_from.push(peer),
            Memory::Complete | Memory::Unchecked => {}
        }
        memory
    }

    /// Stores the mark of another server. Within one start, the higher count wins.
    ///
    /// A mark from another start of the same directory could come from a restored copy, and must not erase the
    /// evidence. It is accepted only if `is_confirmed`, which means that the server has confirmed that it reached the
    /// mark known so far.
    fn remember(&mut self, mark: pb::Mark, is_confirmed: bool) {
        match self.record.seen.iter_mut().find(|seen| seen.node == mark.node) {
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

    /// Checks whether this directory has reached `mark`, which another server has seen of it. A mark from before the
    /// oldest remembered start counts as reached.
    fn memory_of(&self, mark: &pb::Mark) -> Memory {
        let starts = &self.record.starts;
        let former = &starts[..starts.len() - 1];
        let is_later = |start: &pb::StartRecord| mark.at_ms < start.at_ms;
        let has_served_since = match starts.iter().position(|start| start.id == mark.start) {
            Some(at) if mark.count <= starts[at].count => return Memory::Complete,
            Some(at) => at + 1 < former.len(),
            None if starts.len() == STARTS_MAX && is_later(&starts[0]) => return Memory::Complete,
            // The directory does not know the start of the mark, so it was copied before that start. It has served
            // since if its last stored start is later than the mark.
            None => former.last().is_some_and(is_later),
        };
        if has_served_since || self.has_joined { Memory::Diverged } else { Memory::Outdated }
    }
}

#[cfg(test)]
mod tests;
