//! Writes the segment of a leader: sends its records and keeps all replicas up to date.
//!
//! The rules are in [`Sequencer`]. This module adds the I/O that they ask for: it follows the
//! connections, detects lost messages, reads records for slow replicas, and promotes new replicas to
//! voters. The leader's loop calls [`SegmentWriter::receive`], appends records, calls
//! [`SegmentWriter::send`], and waits for [`SegmentWriter::changed`].
//!
//! A commit needs only a write quorum, and each append costs a replica a disk sync. Therefore only the replicas that
//! formed the last write quorum get each record at once. The other remote replicas are *delayed*: they get their
//! records in batches, or as soon as a commit is late. A delayed replica that acknowledges a batch before a member of
//! the quorum replaces that member.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, simulated, sleep, timeout};
use abide_types::{Lsn, NodeId};
use tokio::task::JoinSet;

use crate::chain::StorageId;
use crate::client::{LogClient, Mailbox};
use crate::driver::{ChainStore, Promotion, promote_voters};
use crate::message::{AppendReply, AppendRequest, ReadRequest};
use crate::reader::{LogReader, ReadError};
use crate::record::Record;
use crate::sequencer::{CatchUp, Fenced, Sequencer};

/// The interval between two batches for the delayed replicas. A commit position that no record carries is sent at this
/// interval too, to all replicas. Each batch costs a replica a sync, so it should span several calls even if the
/// partition has few.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two checks for late commits. If a record is uncommitted at both, the delayed replicas get their
/// batch at once.
const LATE_AFTER: Duration = Duration::from_millis(10);
/// A replica is no longer delayed when its unsent records reach this size.
const BATCH_BYTES_MAX: u64 = 256 << 10;
/// How often lost messages and broken connections are looked for while replicas lack records.
const TICK: Duration = Duration::from_millis(200);
/// The time limit for reading records for a replica.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// The writer of one segment.
pub struct SegmentWriter {
    client: Arc<LogClient>,
    chains: Arc<dyn ChainStore>,
    sequencer: Sequencer,
    mailbox: Arc<Mailbox>,
    /// The running reads for slow replicas, and the running promotion of voters. Dropping the writer cancels them.
    tasks: JoinSet<Outcome>,
    promoting: bool,
    /// The last write quorum: the voters that had stored the last committed record at the moment of its commit.
    quorum: Vec<NodeId>,
    /// The remote replicas outside `quorum` whose records wait for `next_batch`.
    delayed: Vec<NodeId>,
    next_batch: Instant,
    /// The time of the next check for late commits, and the LSN below which all records should be committed by then. An
    /// earlier commit does not cancel the check, because each new timer costs a wake-up.
    next_check: Option<(Instant, Lsn)>,
    next_tick: Instant,
    replies: Vec<(NodeId, AppendReply)>,
    requests: Vec<(NodeId, AppendRequest)>,
}

/// The result of a task.
enum Outcome {
    Read(NodeId, Result<Vec<Record>, ReadError>),
    Promoted(Vec<(NodeId, StorageId)>, Promotion),
}

impl SegmentWriter {
    /// Creates the writer of a published segment. `mailbox` receives the replies for `sequencer`.
    pub fn new(
        client: Arc<LogClient>,
        chains: Arc<dyn ChainStore>,
        sequencer: Sequencer,
        mailbox: Arc<Mailbox>,
    ) -> Self {
        let mut writer = Self {
            client,
            chains,
            sequencer,
            mailbox,
            tasks: JoinSet::new(),
            promoting: false,
            quorum: Vec::new(),
            delayed: Vec::new(),
            next_batch: now(),
            next_check: None,
            next_tick: now() + TICK,
            replies: Vec::new(),
            requests: Vec::new(),
        };
        writer.follow_connections();
        writer
    }

    /// The rules and positions of the segment.
    pub fn sequencer(&self) -> &Sequencer {
        &self.sequencer
    }

    /// The sequencer, to append records and to raise the trim point.
    pub fn sequencer_mut(&mut self) -> &mut Sequencer {
        &mut self.sequencer
    }

    /// Waits for a reply of a replica. Cancel-safe.
    pub async fn changed(&mut self) {
        self.mailbox.mute(self.insufficient_node());
        tokio::select! {
            biased;
            () = self.mailbox.take(&mut self.replies) => {}
            Some(ended) = self.tasks.join_next() => match ended {
                Ok(outcome) => self.on_outcome(outcome),
                // The writer would wait for this outcome for ever. It fails instead, and its partition restarts.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => {}
            },
        }
    }

    /// Processes the replies of the replicas, which can advance the commit position.
    ///
    /// # Errors
    /// A replica has promised a higher epoch: step down.
    pub fn receive(&mut self) -> Result<(), Fenced> {
        self.mailbox.try_take(&mut self.replies);
        for (from, reply) in self.replies.drain(..) {
            if self.sequencer.on_ack(from, reply)? {
                let committed = self.sequencer.committed();
                let stored = self.sequencer.replicas().filter(|(_, _, votes, acked)| *votes && committed <= *acked);
                self.quorum.clear();
                self.quorum.extend(stored.map(|(node, ..)| node));
            }
        }
        Ok(())
    }

    /// Compares the links of all replicas with the actual connections. [`Self::send`] does this
    /// periodically; call it when a connection changes to resume sooner.
    pub fn follow_connections(&mut self) {
        let client = &self.client;
        self.sequencer.follow_connections(|node| client.connection(node));
    }

    /// Sends the replicas what they lack.
    pub fn send(&mut self) {
        let now = now();
        if self.next_tick <= now {
            self.next_tick = now + TICK;
            self.follow_connections();
            self.sequencer.tick();
        }
        self.find_delayed();
        let is_late = self.check_commits(now);
        if (is_late || self.next_batch <= now) && self.has_batch() {
            self.next_batch = now + BATCH_INTERVAL;
            self.delayed.clear();
            self.client.send(&mut self.sequencer, &mut self.requests);
            if self.owes_commit() {
                self.client.send_commit(&mut self.sequencer, &mut self.requests);
            }
        } else {
            self.client.send_except(&self.delayed, &mut self.sequencer, &mut self.requests);
        }
        if !self.delayed.is_empty() && self.sequencer.committed() < self.sequencer.next() {
            self.next_check.get_or_insert((now + LATE_AFTER, self.sequencer.next()));
        }
        self.read_for_replicas();
        self.promote();
        if simulated::is_active() {
            self.sequencer.check_invariants();
        }
    }

    /// The time at which [`Self::send`] must be called even if no reply arrives; `None` if there is no such deadline.
    pub fn next_wake(&self) -> Option<Instant> {
        let batch = self.has_batch().then_some(self.next_batch);
        let is_cut_off = self.sequencer.replicas().any(|(_, connected, ..)| !connected);
        let tick = (is_cut_off || !self.sequencer.is_settled()).then_some(self.next_tick);
        let check = self.next_check.map(|(at, _)| at);
        [batch, check, tick].into_iter().flatten().min()
    }

    /// Runs `next_check` if it is due. Returns true if it finds that a commit is late.
    fn check_commits(&mut self, now: Instant) -> bool {
        let due = self.next_check.take_if(|(at, _)| *at <= now);
        due.is_some_and(|(_, end)| self.sequencer.committed() < end)
    }

    /// Returns this node if the acknowledgement of its own log server is not worth waking the leader, and `None`
    /// otherwise.
    ///
    /// That is so if the acknowledgement can neither complete a write quorum nor release further records for sending.
    /// The first reply of another replica then wakes the leader, which processes both replies together.
    fn insufficient_node(&self) -> Option<NodeId> {
        let sequencer = &self.sequencer;
        let own = self.client.node();
        let committed = sequencer.committed();
        let is_ahead = |(node, _, _, acked)| node != own && committed < acked;
        let is_insufficient = sequencer.write_quorum() > 1
            && committed < sequencer.next()
            && sequencer.unsent_bytes(own) == Some(0)
            && !sequencer.replicas().any(is_ahead);
        is_insufficient.then_some(own)
    }

    /// Fills `delayed` with the replicas whose records can wait for the next batch. No replica is delayed unless all
    /// members of the last write quorum are connected and receive records normally.
    fn find_delayed(&mut self) {
        let sequencer = &self.sequencer;
        let quorum = &self.quorum;
        self.delayed.clear();
        let follows = |node: &NodeId| sequencer.unsent_bytes(*node).is_some();
        if quorum.is_empty() || !quorum.iter().all(follows) {
            return;
        }
        let can_wait = |node: &NodeId| {
            let unsent = sequencer.unsent_bytes(*node);
            *node != self.client.node()
                && !quorum.contains(node)
                && unsent.is_some_and(|bytes| (1..BATCH_BYTES_MAX).contains(&bytes))
        };
        let nodes = sequencer.replicas().map(|(node, ..)| node);
        self.delayed.extend(nodes.filter(can_wait));
    }

    fn has_batch(&self) -> bool {
        !self.delayed.is_empty() || self.owes_commit()
    }

    /// Whether replicas do not know the commit position and no further record carries it.
    fn owes_commit(&self) -> bool {
        self.sequencer.committed() == self.sequencer.next() && self.sequencer.owes_commit()
    }

    /// Reads the records that slow replicas lack and that are no longer in memory.
    fn read_for_replicas(&mut self) {
        let partition = self.sequencer.partition();
        let mut wanted = Vec::new();
        self.sequencer.poll_reads(&mut wanted);
        for CatchUp { node, from, end } in wanted {
            // The read may name its end, because all records that have left the sequencer's memory are committed.
            let request = ReadRequest {
                partition,
                epoch: self.sequencer.epoch(),
                from,
                end: Some(end),
                bytes_max: self.sequencer.limits().append_bytes_max,
            };
            let client = self.client.clone();
            let replicas = self.sequencer.replicas().map(|found| found.0).collect();
            self.tasks.spawn(async move {
                let read = LogReader::read_own(&client, request, replicas);
                let late = ReadError::Unreachable { partition, lsn: from };
                let records = timeout(READ_WITHIN, read).await.unwrap_or(Err(late));
                Outcome::Read(node, records)
            });
        }
    }

    fn promote(&mut self) {
        if self.promoting {
            return;
        }
        let voters = self.sequencer.promotable();
        if voters.is_empty() {
            return;
        }
        self.promoting = true;
        let partition = self.sequencer.partition();
        let epoch = self.sequencer.epoch();
        let client = self.client.clone();
        let chains = self.chains.clone();
        self.tasks.spawn(async move {
            let promotion = promote_voters(&client, &*chains, partition, epoch, &voters).await;
            if promotion != Promotion::Promoted {
                // Pause here, because the next attempt begins as soon as this task ends.
                sleep(TICK).await;
            }
            Outcome::Promoted(voters, promotion)
        });
    }

    fn on_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Read(node, Ok(records)) => self.sequencer.on_read(node, records),
            Outcome::Read(node, Err(ReadError::Trimmed { first, .. })) => {
                self.sequencer.on_read_trimmed(node, first);
            }
            Outcome::Read(node, Err(error)) => {
                let partition = self.sequencer.partition();
                tracing::warn!(%partition, %node, %error, "cannot read records for a replica");
                self.sequencer.on_read_failed(node);
            }
            Outcome::Promoted(voters, promotion) => {
                self.promoting = false;
                if promotion == Promotion::Promoted {
                    self.sequencer.on_promoted(&voters);
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "segment_writer_tests.rs"]
mod tests;
