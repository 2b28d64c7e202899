//! The leader's side of a segment: assigns LSNs, streams records to the replicas, and commits them.
//!
//! This module is pure. The partition's leader passes in the replies of the log servers and sends
//! the requests that the sequencer returns. Each replica has one ordered stream. Lost messages are
//! recovered by the next gap reply, reconnection or [`Sequencer::tick`]. Start at
//! [`Sequencer::append`].
//!
//! Nothing is committed before the segment is published. Until then the commit position stays at
//! the base, because a higher epoch may still take over.

mod full_disks;
mod invariants;

use std::collections::VecDeque;
use std::sync::Arc;

use abide_probe::{self as probe, Probe};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use bytes::Bytes;

use crate::chain::{RecoveryMark, Segment, SegmentReplica, StorageId};
use crate::message::{AppendOutcome, AppendReply, AppendRequest, Refusal};
use crate::quorum::quorum_tail;
use crate::record::Record;

/// Limits on unacknowledged and buffered records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SequencerLimits {
    /// Maximum unacknowledged bytes per replica.
    pub flight_bytes_max: usize,
    /// Maximum size of one append.
    pub append_bytes_max: usize,
    /// Maximum size of records kept in memory for slow replicas. Replicas that are further behind
    /// are served from a log server.
    pub window_bytes_max: usize,
}

impl Default for SequencerLimits {
    fn default() -> Self {
        Self { flight_bytes_max: 8 << 20, append_bytes_max: 1 << 20, window_bytes_max: 16 << 20 }
    }
}

/// A log server has promised a higher epoch: this leader must step down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("log {partition} was fenced by {promised}")]
pub struct Fenced {
    /// The log.
    pub partition: PartitionId,
    /// The higher epoch.
    pub promised: Epoch,
}

/// Records that a replica lacks and that are no longer in memory. See [`Sequencer::poll_reads`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CatchUp {
    /// The replica.
    pub node: NodeId,
    /// The first missing record.
    pub from: Lsn,
    /// The first record that is still in memory.
    pub end: Lsn,
}

/// Assigns LSNs, and streams and commits the records of one segment.
///
/// [`Self::check_invariants`] states how its positions are ordered.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Sequencer {
    partition: PartitionId,
    epoch: Epoch,
    base: Lsn,
    write_quorum: usize,
    published: bool,
    committed: Lsn,
    trimmed: Lsn,
    recovery: Option<RecoveryMark>,
    /// The records in memory, in order: all uncommitted ones, and committed ones that a replica may still need.
    window: VecDeque<Held>,
    /// The LSN of the first record in the window. If the window is empty, the LSN of the next record.
    window_first: Lsn,
    /// The sum of the weights of all records that have left the window.
    dropped_bytes: u64,
    replicas: Vec<Replica>,
    limits: SequencerLimits,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Held {
    record: Record,
    /// Sum of the weights of all records up to and including this one.
    bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Replica {
    node: NodeId,
    /// The storage ID under which the replica votes; `None` if it is unknown. Acknowledgements count only while
    /// `last_storage` equals it.
    voter: Option<StorageId>,
    /// The storage ID in the replica's last reply; `None` until it has replied.
    last_storage: Option<StorageId>,
    /// Whether the replica has changed its storage ID between two replies. Records that it had acknowledged can then be
    /// lost.
    has_lost_disk: bool,
    /// Whether the replica's last reply said that its disk is full.
    is_full: bool,
    link: Link,
    /// The connection that carries the stream, as of the last [`Sequencer::follow_connections`].
    connection: Option<u64>,
    /// The replica has acknowledged all records below this LSN. They are on the disk that `last_storage` identifies.
    acked: Lsn,
    /// The next record to send.
    sent: Lsn,
    /// The last commit position that was sent to the replica.
    sent_commit: Lsn,
    /// Whether to send a *probe* next: an append that the replica must answer even if it has no records.
    probe: bool,
    /// Whether the replica has replied since the stream began or restarted. Until then, its disk may
    /// be another one than before, and `acked` may be wrong.
    confirmed: bool,
    /// The tail in the replica's last gap reply. One lost append causes a gap reply to each later append, but only the
    /// first reply may rewind the stream.
    gap: Option<Lsn>,
    /// The value of `acked` at the last tick, to detect a stalled stream.
    acked_at_tick: Lsn,
    /// Records that have left the window and were read from a log server for this replica. They are sent next.
    fetched: Option<Arc<[Record]>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Link {
    Up,
    /// Disconnected: nothing is sent until [`Sequencer::on_connected`].
    Down,
    /// The append was refused or the queue was full: nothing is sent until the next
    /// [`Sequencer::tick`].
    Stalled,
    /// The next records have left the window: nothing is sent until they have been read from a log server.
    Reading,
}

impl Sequencer {
    /// Creates the writer of an unpublished segment. The segment begins with `suffix`: the
    /// uncommitted records of the previous segment, already rewritten under the new epoch.
    ///
    /// # Panics
    /// If the suffix is not contiguous from the base.
    pub fn new(partition: PartitionId, segment: &Segment, suffix: Vec<Record>, limits: SequencerLimits) -> Self {
        let base = segment.base();
        let replica = |member: &SegmentReplica| Replica {
            node: member.node,
            voter: member.storage,
            last_storage: None,
            has_lost_disk: false,
            is_full: false,
            link: Link::Up,
            connection: None,
            acked: base,
            sent: base,
            sent_commit: Lsn::ZERO,
            // Even without a suffix, the replicas must create the segment and report their storage.
            probe: true,
            confirmed: false,
            gap: None,
            acked_at_tick: base,
            fetched: None,
        };
        let mut sequencer = Self {
            partition,
            epoch: segment.epoch(),
            base,
            write_quorum: segment.write_quorum(),
            published: false,
            committed: base,
            trimmed: Lsn::ZERO,
            recovery: None,
            window: VecDeque::with_capacity(suffix.len()),
            window_first: base,
            dropped_bytes: 0,
            replicas: segment.members().iter().map(replica).collect(),
            limits,
        };
        for record in suffix {
            assert_eq!(record.epoch(), sequencer.epoch, "the caller checks the suffix");
            assert_eq!(record.lsn(), sequencer.next(), "the suffix must be contiguous");
            sequencer.hold(record);
        }
        sequencer
    }

    /// Sets the last recovery of the log (a takeover without a fence quorum), which each append announces to the
    /// replicas. See [`crate::ReplicaLog::has_missed`].
    #[must_use]
    pub fn after(self, recovery: Option<RecoveryMark>) -> Self {
        Self { recovery, ..self }
    }

    /// The log.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The epoch of the segment.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The limits on buffered and unacknowledged records.
    pub fn limits(&self) -> SequencerLimits {
        self.limits
    }

    /// The number of voters that must store a record.
    pub(crate) fn write_quorum(&self) -> usize {
        self.write_quorum
    }

    /// The first LSN of the segment.
    pub fn base(&self) -> Lsn {
        self.base
    }

    /// The LSN of the next record.
    pub fn next(&self) -> Lsn {
        self.window_first.advance(self.window.len() as u64)
    }

    /// The end of the committed records.
    pub fn committed(&self) -> Lsn {
        self.committed
    }

    /// The size of the uncommitted records. The leader stops proposing when it is too large.
    pub fn uncommitted_bytes(&self) -> u64 {
        self.bytes_before(self.next()) - self.bytes_before(self.committed)
    }

    /// Appends a record and returns its LSN. The next [`Self::poll_send`] sends it.
    pub fn append(&mut self, payload: Bytes) -> Lsn {
        assert!(self.published, "the segment must be published before records are appended");
        let lsn = self.next();
        self.hold(Record::new(self.partition, self.epoch, lsn, payload));
        lsn
    }

    /// Returns a record from memory. Records in `[committed, next)` are always in memory.
    pub fn record(&self, lsn: Lsn) -> Option<&Record> {
        let index = lsn.0.checked_sub(self.window_first.0)?;
        let held = self.window.get(usize::try_from(index).ok()?)?;
        Some(&held.record)
    }

    /// The records in memory, in order: all of `[committed, next)` and possibly some earlier ones.
    pub fn held(&self) -> impl Iterator<Item = &Record> {
        self.window.iter().map(|held| &held.record)
    }

    /// Adds the appends that are ready for sending to `out`. If one cannot be sent, call [`Self::on_disconnected`] (no
    /// connection) or [`Self::on_stalled`] (queue full).
    pub fn poll_send(&mut self, out: &mut Vec<(NodeId, AppendRequest)>) {
        self.poll_send_except(&[], out);
    }

    /// Like [`Self::poll_send`], but skips the replicas in `delayed`. Their records wait for a later call.
    pub fn poll_send_except(&mut self, delayed: &[NodeId], out: &mut Vec<(NodeId, AppendRequest)>) {
        let next = self.next();
        // Replicas at the same position share the records, so that the transport encodes them once.
        let mut shared: Option<(Lsn, Arc<[Record]>)> = None;
        for index in 0..self.replicas.len() {
            loop {
                let replica = &self.replicas[index];
                if replica.link != Link::Up || delayed.contains(&replica.node) {
                    break;
                }
                // A delayed gap reply may have reset the stream to a position before later
                // acknowledgements.
                let acked = self.bytes_before(replica.acked);
                let flight = self.bytes_before(replica.sent).saturating_sub(acked);
                let full = self.limits.flight_bytes_max as u64 <= flight;
                // The records for this replica have left the window. The next [`Self::poll_reads`] requests them.
                let below = replica.fetched.is_none() && replica.sent < self.window_first;
                let idle = replica.fetched.is_none() && replica.sent == next;
                let bare = full || below || idle;
                if bare && !replica.probe {
                    break;
                }
                let records: Arc<[Record]> = match (&replica.fetched, &shared) {
                    _ if bare => Arc::from([]),
                    (Some(records), _) => records.clone(),
                    (None, Some((first, records))) if *first == replica.sent => records.clone(),
                    (None, _) => {
                        let records = self.sendable(replica);
                        shared = Some((replica.sent, records.clone()));
                        records
                    }
                };
                let request = self.request(index, records);
                let replica = &mut self.replicas[index];
                replica.probe = false;
                replica.sent_commit = self.committed;
                replica.sent = request.first.advance(request.records.len() as u64);
                if !request.records.is_empty() {
                    replica.fetched = None;
                }
                out.push((replica.node, request));
                if bare {
                    break;
                }
            }
        }
    }

    /// Returns the size of the records that have not been sent to `node` yet.
    ///
    /// Returns `None` if `node` is not a replica, or if sending records from the window is not all that it needs. That
    /// is the case while it is disconnected, stalled, behind the window, or due for a probe.
    pub fn unsent_bytes(&self, node: NodeId) -> Option<u64> {
        let replica = self.replicas.iter().find(|found| found.node == node)?;
        let follows = replica.link == Link::Up && self.window_first <= replica.sent;
        (follows && !replica.probe && replica.fetched.is_none())
            .then(|| self.bytes_before(self.next()) - self.bytes_before(replica.sent))
    }

    /// Whether a replica does not know the current commit position. The leader waits briefly for a
    /// record that can carry it, then calls [`Self::poll_commit`].
    pub fn owes_commit(&self) -> bool {
        let owed = |replica: &Replica| replica.link == Link::Up && replica.sent_commit < self.committed;
        self.published && self.replicas.iter().any(owed)
    }

    /// Adds an append without records for each replica that does not know the current commit
    /// position.
    pub fn poll_commit(&mut self, out: &mut Vec<(NodeId, AppendRequest)>) {
        if !self.published {
            return;
        }
        let none: Arc<[Record]> = Arc::from([]);
        for index in 0..self.replicas.len() {
            let replica = &self.replicas[index];
            if replica.link == Link::Up && replica.sent_commit < self.committed {
                out.push((replica.node, self.request(index, none.clone())));
                self.replicas[index].sent_commit = self.committed;
            }
        }
    }

    /// Adds the reads that are needed for replicas that fell behind the records in memory. Answer
    /// each with [`Self::on_read`], [`Self::on_read_trimmed`] or [`Self::on_read_failed`].
    pub fn poll_reads(&mut self, out: &mut Vec<CatchUp>) {
        for replica in &mut self.replicas {
            let behind = replica.fetched.is_none() && replica.sent < self.window_first;
            // Read the next chunk only after the replica has acknowledged the previous one, so that reads cannot outrun
            // it.
            if replica.link == Link::Up && behind && replica.sent <= replica.acked {
                replica.link = Link::Reading;
                out.push(CatchUp { node: replica.node, from: replica.sent, end: self.window_first });
            }
        }
    }

    /// Supplies the records that were read for a replica that fell behind. They must be contiguous from
    /// [`CatchUp::from`]. Otherwise the read is repeated after the next tick.
    pub fn on_read(&mut self, node: NodeId, records: Vec<Record>) {
        let epoch = self.epoch;
        let Some(replica) = self.replica(node) else {
            return;
        };
        if replica.link != Link::Reading {
            return;
        }
        let fits = |(index, record): (usize, &Record)| {
            record.epoch() == epoch && record.lsn() == replica.sent.advance(index as u64)
        };
        if records.is_empty() || !records.iter().enumerate().all(fits) {
            replica.link = Link::Stalled;
            return;
        }
        replica.link = Link::Up;
        probe::reached(Probe::ReplicaServedFromLog);
        replica.fetched = Some(records.into());
    }

    /// Reports a failed read for a replica. It is repeated after the next tick.
    pub fn on_read_failed(&mut self, node: NodeId) {
        if let Some(replica) = self.replica(node)
            && replica.link == Link::Reading
        {
            replica.link = Link::Stalled;
        }
    }

    /// Reports that the records of a [`CatchUp`] were trimmed. The replica continues at the trim point.
    pub fn on_read_trimmed(&mut self, node: NodeId, trimmed: Lsn) {
        self.on_trimmed(trimmed);
        // The replica may have reached the trim point by itself during the read. `on_trimmed` then leaves it in
        // `Link::Reading`, where it would wait forever.
        self.on_read_failed(node);
    }

    /// Raises the trim point, which the replicas receive with their next append.
    pub fn on_trimmed(&mut self, trimmed: Lsn) {
        // Uncommitted records cannot be trimmed. A peer that claims so is wrong.
        let trimmed = trimmed.min(self.committed);
        self.trimmed = self.trimmed.max(trimmed);
        for replica in &mut self.replicas {
            if replica.sent < self.trimmed && replica.fetched.is_none() {
                replica.sent = self.trimmed;
                replica.probe = true;
                if replica.link == Link::Reading {
                    replica.link = Link::Up;
                }
            }
        }
    }

    /// Processes a log server's reply. Returns whether the commit position advanced.
    pub fn on_ack(&mut self, from: NodeId, reply: AppendReply) -> Result<bool, Fenced> {
        if reply.partition != self.partition || reply.epoch != self.epoch {
            return Ok(false);
        }
        let partition = self.partition;
        let epoch = self.epoch;
        let next = self.next();
        let base = self.base;
        let published = self.published;
        let Some(replica) = self.replica(from) else {
            return Ok(false);
        };
        if replica.last_storage != Some(reply.storage) {
            // The replica has a new disk: the records on the previous one are lost.
            if replica.last_storage.is_some() {
                replica.has_lost_disk = true;
                replica.acked = base;
                replica.gap = None;
            }
            replica.last_storage = Some(reply.storage);
            if !published {
                replica.voter = Some(reply.storage);
            }
        }
        // If the probe is not sent yet, this is a reply to the stream before the restart.
        replica.confirmed |= !replica.probe;
        replica.is_full = reply.is_full || reply.outcome == AppendOutcome::Refused(Refusal::DiskFull);
        match reply.outcome {
            AppendOutcome::Fenced { promised } if epoch < promised => {
                probe::reached(Probe::SequencerFenced);
                return Err(Fenced { partition, promised });
            }
            // A correct log server rejects an append only if it has promised a higher epoch.
            AppendOutcome::Fenced { .. } => return Ok(false),
            // A tail beyond the last record cannot be a reply to an append of this leader.
            AppendOutcome::Stored { tail } | AppendOutcome::Gap { tail } if next < tail => {
                return Ok(false);
            }
            AppendOutcome::Stored { tail } => {
                if replica.acked < tail {
                    replica.acked = tail;
                    replica.gap = None;
                }
                if replica.sent < tail && replica.fetched.is_none() {
                    replica.sent = tail;
                }
            }
            AppendOutcome::Gap { tail } => {
                replica.acked = replica.acked.max(tail);
                if replica.gap != Some(tail) {
                    probe::reached(Probe::GapRepaired);
                    replica.gap = Some(tail);
                    replica.sent = tail;
                    replica.fetched = None;
                }
            }
            AppendOutcome::Refused(_) => {
                if replica.link == Link::Up {
                    replica.link = Link::Stalled;
                }
            }
        }
        Ok(self.advance())
    }

    /// Reports that the connection to a replica is closed.
    pub fn on_disconnected(&mut self, node: NodeId) {
        if let Some(replica) = self.replica(node) {
            replica.link = Link::Down;
            replica.fetched = None;
        }
        self.shrink();
    }

    /// Reports a new connection to a replica. Its stream restarts after the last acknowledged
    /// record.
    pub fn on_connected(&mut self, node: NodeId) {
        if let Some(replica) = self.replica(node) {
            replica.link = Link::Up;
            replica.restart();
        }
    }

    /// Brings the link of each replica into line with its actual connection. Call it once at the beginning, and before
    /// each [`Self::tick`]. If the event of a new connection is missed, the replica is then left out only until the
    /// next call.
    ///
    /// `connection` returns a number that identifies the connection, so that the stream also restarts
    /// if a connection was replaced between two calls: its last messages may be lost.
    pub fn follow_connections(&mut self, connection: impl Fn(NodeId) -> Option<u64>) {
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            let node = replica.node;
            let link = replica.link;
            let current = connection(node);
            let before = std::mem::replace(&mut replica.connection, current);
            match current {
                Some(_) if link == Link::Down || before != current => self.on_connected(node),
                None if link != Link::Down => self.on_disconnected(node),
                _ => {}
            }
        }
    }

    /// Reports that the send queue of a replica is full. Sending resumes at the next tick.
    pub fn on_stalled(&mut self, node: NodeId) {
        if let Some(replica) = self.replica(node)
            && replica.link == Link::Up
        {
            replica.link = Link::Stalled;
        }
    }

    /// Detects lost messages, and resumes stalled streams. Call it a few times per second until [`Self::is_settled`],
    /// and call [`Self::poll_send`] after each tick.
    pub fn tick(&mut self) {
        self.probe_full_disks();
        for replica in &mut self.replicas {
            let stuck = replica.acked < replica.sent && replica.acked == replica.acked_at_tick;
            replica.acked_at_tick = replica.acked;
            match replica.link {
                Link::Stalled => {
                    replica.link = Link::Up;
                    replica.restart();
                }
                Link::Up if stuck || !replica.confirmed => {
                    // The probe claims the position after the last sent record. If a record was
                    // lost, the reply is a gap. If the disk is only slow, the reply comes later and
                    // nothing is sent twice. The reply to an earlier probe may be lost as well.
                    replica.probe = true;
                    replica.gap = None;
                }
                Link::Up | Link::Down | Link::Reading => {}
            }
        }
    }

    /// Whether no tick is needed: all connected replicas have acknowledged all records, and no full disk prevents
    /// commits.
    pub fn is_settled(&self) -> bool {
        let next = self.next();
        let settled = |replica: &Replica| match replica.link {
            Link::Down => true,
            Link::Up => replica.confirmed && replica.acked == next && !replica.probe,
            Link::Stalled | Link::Reading => false,
        };
        self.replicas.iter().all(settled) && !self.lacks_space()
    }

    /// Returns the replicas that can become voters, with their storage IDs. Such a replica has all committed records,
    /// but the chain does not record its current storage ID. Call [`crate::promote_voters`], then
    /// [`Self::on_promoted`].
    pub fn promotable(&self) -> Vec<(NodeId, StorageId)> {
        let ready = |replica: &&Replica| {
            self.published && replica.last_storage != replica.voter && self.committed <= replica.acked
        };
        let ready = self.replicas.iter().filter(ready);
        ready.filter_map(|replica| Some((replica.node, replica.last_storage?))).collect()
    }

    /// Reports that the chain records these storages, so that their acknowledgements count. Returns
    /// whether the commit position advanced.
    pub fn on_promoted(&mut self, voters: &[(NodeId, StorageId)]) -> bool {
        for (node, storage) in voters {
            if let Some(replica) = self.replica(*node) {
                probe::reached(Probe::VoterPromoted);
                replica.voter = Some(*storage);
            }
        }
        self.advance()
    }

    /// Whether a write quorum of voters has the whole suffix, so that the segment can be published.
    pub fn is_safe_to_publish(&self) -> bool {
        self.quorum_tail() == Some(self.next())
    }

    /// The replicas to record in the chain.
    ///
    /// Voters that have not replied keep their votes only if the others are a fence quorum without them. Their disks
    /// may be lost already, and the next takeover would then wait for them for ever.
    pub fn members(&self) -> Vec<SegmentReplica> {
        let is_silent_voter = |replica: &&Replica| replica.voter.is_some() && replica.last_storage.is_none();
        let keeps_silent_voters = self.replicas.iter().filter(is_silent_voter).count() < self.write_quorum();
        let member = |replica: &Replica| {
            let storage = if keeps_silent_voters { replica.voter } else { replica.last_storage };
            SegmentReplica { node: replica.node, storage }
        };
        self.replicas.iter().map(member).collect()
    }

    /// Reports that the chain contains the segment. Records on a write quorum are committed from
    /// now on.
    pub fn on_published(&mut self) {
        assert!(self.is_safe_to_publish(), "the suffix must be on a write quorum before it is published");
        let members = self.members();
        for (replica, member) in self.replicas.iter_mut().zip(members) {
            replica.voter = member.storage;
        }
        self.published = true;
        self.advance();
        assert!(self.committed == self.next(), "publishing commits the suffix");
    }

    /// The progress of each replica: node, whether it is connected, whether it is a voter, and its
    /// acknowledged tail.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, bool, bool, Lsn)> {
        self.replicas.iter().map(|replica| {
            let connected = replica.link != Link::Down;
            (replica.node, connected, replica.votes(), replica.acked)
        })
    }

    fn hold(&mut self, record: Record) {
        let before = self.window.back().map_or(self.dropped_bytes, |held| held.bytes);
        let bytes = before + record.weight() as u64;
        self.window.push_back(Held { record, bytes });
    }

    fn replica(&mut self, node: NodeId) -> Option<&mut Replica> {
        self.replicas.iter_mut().find(|found| found.node == node)
    }

    /// Returns the total weight of the segment's records below `lsn`. For an LSN below the window, returns the weight
    /// of all records that have left the window, because their individual sizes are forgotten.
    fn bytes_before(&self, lsn: Lsn) -> u64 {
        let Some(last) = lsn.0.checked_sub(self.window_first.0 + 1) else {
            return self.dropped_bytes;
        };
        let held = usize::try_from(last).ok().and_then(|last| self.window.get(last));
        held.or(self.window.back()).map_or(self.dropped_bytes, |held| held.bytes)
    }

    /// Returns the records of the next append to `replica`, taken from the window until they reach `append_bytes_max`.
    fn sendable(&self, replica: &Replica) -> Arc<[Record]> {
        let start = usize::try_from(self.window_first.until(replica.sent)).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let within = |held: &&Held| {
            let fits = bytes < self.limits.append_bytes_max;
            bytes += held.record.weight();
            fits
        };
        let records = self.window.iter().skip(start).take_while(within);
        records.map(|held| held.record.clone()).collect()
    }

    fn request(&self, index: usize, records: Arc<[Record]>) -> AppendRequest {
        let replica = &self.replicas[index];
        AppendRequest {
            partition: self.partition,
            epoch: self.epoch,
            base: self.base,
            first: records.first().map_or(replica.sent, Record::lsn),
            committed: self.committed,
            trimmed: self.trimmed,
            probe: replica.probe,
            reserve: self.may_use_reserve(replica),
            recovery: self.recovery,
            records,
        }
    }

    fn quorum_tail(&self) -> Option<Lsn> {
        let voting = self.replicas.iter().filter(|replica| replica.votes());
        let mut tails: Vec<Lsn> = voting.map(|replica| replica.acked).collect();
        quorum_tail(&mut tails, self.write_quorum)
    }

    /// Advances the commit position to what a write quorum of voters has stored. Returns whether it has moved.
    fn advance(&mut self) -> bool {
        let before = self.committed;
        if self.published
            && let Some(tail) = self.quorum_tail()
        {
            self.committed = before.max(tail);
        }
        assert!(self.committed <= self.next(), "only what exists is committed");
        self.shrink();
        before < self.committed
    }

    /// Drops committed records from the window if no connected replica needs them, or if the window exceeds its limit.
    fn shrink(&mut self) {
        let connected = self.replicas.iter().filter(|replica| replica.link != Link::Down);
        let slowest = connected.map(|replica| replica.acked).min();
        let slowest = slowest.unwrap_or(self.committed).min(self.committed);
        while self.window_first < self.committed {
            let held = self.window.back().map_or(0, |held| held.bytes) - self.dropped_bytes;
            if slowest <= self.window_first && held <= self.limits.window_bytes_max as u64 {
                break;
            }
            let Some(dropped) = self.window.pop_front() else {
                break;
            };
            self.dropped_bytes = dropped.bytes;
            self.window_first = self.window_first.next();
        }
    }
}

impl Replica {
    fn votes(&self) -> bool {
        self.voter.is_some() && self.last_storage == self.voter
    }

    fn restart(&mut self) {
        self.sent = self.acked;
        self.probe = true;
        self.confirmed = false;
        self.gap = None;
        self.fetched = None;
    }
}

#[cfg(test)]
#[path = "sequencer_tests.rs"]
mod tests;
