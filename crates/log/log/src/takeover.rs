//! The rules of a takeover, without I/O.
//!
//! [`Takeover::wants`] returns the next step, and the `on_…` methods process the results. The steps
//! are: fence the last segment, read its suffix, write the suffix under the new epoch, publish the
//! new segment. Start at [`Takeover::new`].
//!
//! # Safety
//!
//! A fence quorum intersects every write quorum of the last segment. Therefore no older epoch can
//! commit after the fence, and the highest tail among the replies covers all committed records. The
//! suffix is on a write quorum of the new replicas before the chain contains the new segment. If a
//! candidate fails before that, it leaves records under an epoch that is not in the chain. They are
//! never read, and the next candidate fences the segment that is in the chain.
//!
//! A stored chain can contain an operator's order to take over without a fence quorum
//! ([`crate::RecoveryOrder`]). The takeover then waits for all voters that are not declared lost, and
//! keeps the longest range of records that they hold as if it were committed.
//!
//! Each epoch allows one attempt. A second attempt could find another suffix and mix its records
//! with those of the first. After a failure, request a new epoch.

use std::collections::BTreeMap;

use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use crate::chain::{ChainError, LogChain, RecoveryMark, RecoveryOrder, Segment, SegmentReplica};
use crate::message::{AppendReply, FenceOutcome, FenceReply, FenceRequest};
use crate::quorum::quorum_tail;
use crate::record::Record;
use crate::sequencer::{Fenced, Sequencer, SequencerLimits};

/// One attempt to take over a log.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Takeover {
    partition: PartitionId,
    epoch: Epoch,
    chain: LogChain,
    version: u64,
    nodes: Vec<NodeId>,
    write_quorum: usize,
    limits: SequencerLimits,
    /// The first LSN of a log without segments.
    origin: Lsn,
    /// Whether the chain may already contain the new segment.
    is_publishing: bool,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Fencing {
        answers: BTreeMap<NodeId, Answer>,
        /// Whether the chain was loaded again after a fence quorum had promised.
        confirmed: bool,
    },
    Reading(Suffix),
    Writing {
        base: Lsn,
        loss: Loss,
        sequencer: Box<Sequencer>,
    },
    Done,
}

/// Which committed records a takeover may have lost. Only a takeover without a fence quorum can lose any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Loss {
    /// No committed records were lost.
    Nothing,
    /// Records from this LSN on may have been committed and are lost.
    From(Lsn),
    /// Records from this LSN on may have been committed and are lost. The log restarts here, so only partition stores
    /// still have the effects of the earlier records.
    AllBefore(Lsn),
}

/// The reply of a voter of the fenced segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Answer {
    tail: Lsn,
    committed: Lsn,
    newest: Epoch,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Suffix {
    base: Lsn,
    tail: Lsn,
    loss: Loss,
    records: Vec<Record>,
    sources: Vec<NodeId>,
    /// The replies to the fence. More of them can prove that a record was never committed.
    answers: BTreeMap<NodeId, Answer>,
}

/// The range of the fenced segment that the new segment copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SuffixRange {
    /// The highest known commit position.
    base: Lsn,
    /// The highest tail.
    tail: Lsn,
    loss: Loss,
}

/// The next step of a takeover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wants {
    /// Fence the log on these nodes, which have not replied yet. Repeat until they do.
    Fence {
        /// The epoch of the segment that is fenced off.
        segment: Epoch,
        /// The nodes to fence.
        nodes: Vec<NodeId>,
    },
    /// Load the chain again, because it may have changed. Then call [`Takeover::on_reloaded`].
    Reload,
    /// Read `[from, end)` of the fenced segment from any of `sources`. Then call
    /// [`Takeover::on_records`], or [`Takeover::on_unreadable`] if none of them has the first
    /// record.
    Read {
        /// The epoch of the fenced segment.
        segment: Epoch,
        /// The first requested record.
        from: Lsn,
        /// The end of the range, exclusive.
        end: Lsn,
        /// Voters that have not replied to the fence. If the record is unreadable, fence them too.
        silent: Vec<NodeId>,
        /// The nodes to read from, longest tail first. All of them have records of the same writer.
        sources: Vec<NodeId>,
    },
    /// Send the requests of [`Takeover::sequencer`] and pass in the replies.
    Write,
    /// Call [`Takeover::begin_publishing`], and replace the chain. Then call [`Takeover::on_published`] or
    /// [`Takeover::on_conflict`].
    Publish {
        /// The expected version of the current chain.
        expected: u64,
        /// The chain with the new segment.
        chain: LogChain,
    },
    /// Nothing: the takeover is complete.
    Nothing,
}

/// Why an attempt to take over a log cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// A higher epoch owns the log: step down.
    #[error("log {partition} already belongs to {winner}, so {epoch} comes too late")]
    Deposed {
        /// The log.
        partition: PartitionId,
        /// The attempt's epoch.
        epoch: Epoch,
        /// The epoch that won.
        winner: Epoch,
    },
    /// A lower epoch published a segment during this attempt. Retry with a new epoch.
    #[error("log {partition} changed during the takeover by {epoch}; a new epoch is required")]
    Overtaken {
        /// The log.
        partition: PartitionId,
        /// The epoch of the attempt. It cannot be reused.
        epoch: Epoch,
    },
    /// The requested replica set or quorum is invalid.
    #[error("invalid replicas or write quorum")]
    Impossible(#[source] ChainError),
}

impl Takeover {
    /// Begins an attempt under `epoch`. `chain` must have been read linearizably with its
    /// `version`. The new segment is written to `nodes`.
    pub fn new(
        partition: PartitionId,
        epoch: Epoch,
        version: u64,
        chain: LogChain,
        nodes: Vec<NodeId>,
        write_quorum: usize,
        limits: SequencerLimits,
    ) -> Result<Self, Refused> {
        let members = nodes.iter().map(|node| SegmentReplica { node: *node, storage: None });
        Segment::open(epoch, Lsn::FIRST, members.collect(), write_quorum).map_err(Refused::Impossible)?;
        let mut takeover = Self {
            partition,
            epoch,
            chain,
            version,
            nodes,
            write_quorum,
            limits,
            origin: Lsn::FIRST,
            is_publishing: false,
            phase: Phase::Done,
        };
        takeover.begin()?;
        Ok(takeover)
    }

    /// Sets the first LSN of a log without segments, because a snapshot contains everything before
    /// `origin`. No effect if the log has segments.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn beginning_at(mut self, origin: Lsn) -> Result<Self, Refused> {
        self.origin = origin.max(Lsn::FIRST);
        if self.chain.segments().is_empty() {
            self.begin()?;
        }
        Ok(self)
    }

    /// The epoch of the attempt.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the next step. Call it again after each result.
    pub fn wants(&self) -> Wants {
        match &self.phase {
            Phase::Fencing { answers, .. } => match self.chain.last() {
                Some(last) if self.suffix_range(last, answers).is_none() => {
                    Wants::Fence { segment: last.epoch(), nodes: self.silent(answers) }
                }
                _ => Wants::Reload,
            },
            Phase::Reading(suffix) => Wants::Read {
                segment: self.chain.epoch(),
                from: suffix.next(),
                end: suffix.tail,
                silent: self.silent(&suffix.answers),
                sources: suffix.sources.clone(),
            },
            Phase::Writing { base, loss, sequencer } if sequencer.is_safe_to_publish() => {
                match self.extended(*base, *loss, sequencer) {
                    Ok(chain) => Wants::Publish { expected: self.version, chain },
                    Err(_) => Wants::Nothing,
                }
            }
            Phase::Writing { .. } => Wants::Write,
            Phase::Done => Wants::Nothing,
        }
    }

    /// The request that fences the last segment of the chain.
    pub fn fence_request(&self) -> FenceRequest {
        FenceRequest {
            partition: self.partition,
            epoch: self.epoch,
            segment: self.chain.epoch(),
            recovery: self.chain.recoveries().last().copied(),
        }
    }

    /// Returns the log servers whose reply to the fence names a newer segment than the last one of the chain. Either
    /// the candidate of that segment failed before publishing it, or the metadata plane has lost the segment.
    pub fn ahead(&self) -> Vec<NodeId> {
        let Phase::Fencing { answers, .. } = &self.phase else {
            return Vec::new();
        };
        let fenced = self.chain.epoch();
        let ahead = answers.iter().filter(|(_, answer)| fenced < answer.newest);
        ahead.map(|(node, _)| *node).collect()
    }

    /// Reports that log servers which were [`Self::ahead`] no longer reply. A fence quorum of the others must reply
    /// instead.
    pub fn on_silent(&mut self, nodes: &[NodeId]) {
        if let Phase::Fencing { answers, .. } = &mut self.phase {
            answers.retain(|node, _| !nodes.contains(node));
        }
    }

    /// Processes a log server's reply to the fence. A reply from a storage that the chain does not
    /// record is ignored: the disk was replaced, and the acknowledged records of the old one are
    /// lost.
    pub fn on_fenced(&mut self, from: NodeId, reply: FenceReply) -> Result<(), Refused> {
        let (promised_tail, committed, trimmed, newest) = match reply.outcome {
            FenceOutcome::Refused { promised } => return self.check_fenced(promised),
            FenceOutcome::Promised { tail, committed, trimmed, newest } => (tail, committed, trimmed, newest),
        };
        let Some(last) = self.chain.last() else {
            return Ok(());
        };
        let counts = last.storage(from) == Some(reply.storage);
        let base = last.base();
        let answers = match &mut self.phase {
            Phase::Fencing { answers, .. } => answers,
            Phase::Reading(suffix) => &mut suffix.answers,
            Phase::Writing { .. } | Phase::Done => return Ok(()),
        };
        if !counts {
            return Ok(());
        }
        // A voter that kept its disk but does not know the segment has never acknowledged a record
        // of it.
        let answer = Answer {
            tail: promised_tail.unwrap_or(base).max(trimmed).max(base),
            committed: committed.max(trimmed).max(base),
            newest,
        };
        answers.insert(from, answer);
        self.progress()
    }

    /// Processes the chain loaded after the fence. If another segment was published in the
    /// meantime, that segment is fenced next. The epoch can still be used, because nothing was
    /// written under it.
    pub fn on_reloaded(&mut self, version: u64, chain: LogChain) -> Result<(), Refused> {
        if !matches!(self.phase, Phase::Fencing { .. }) {
            return Ok(());
        }
        let same = self.chain.same_end(&chain);
        self.version = version;
        self.chain = chain;
        if !same {
            return self.begin();
        }
        if let Phase::Fencing { confirmed, .. } = &mut self.phase {
            *confirmed = true;
        }
        self.progress()
    }

    /// Processes a chain that was loaded before a fence quorum has replied. If its last segment differs from the one
    /// that is being fenced, the takeover fences that segment instead.
    pub fn on_restored(&mut self, version: u64, chain: LogChain) -> Result<(), Refused> {
        if self.chain.same_end(&chain) {
            // This load does not confirm the chain. Only a load after the replies of a fence quorum does.
            Ok(())
        } else {
            self.on_reloaded(version, chain)
        }
    }

    /// Processes verified records of the fenced segment. Records that do not continue the suffix
    /// are ignored.
    pub fn on_records(&mut self, records: Vec<Record>) -> Result<(), Refused> {
        let fenced = self.chain.epoch();
        let Phase::Reading(suffix) = &mut self.phase else {
            return Ok(());
        };
        for record in records {
            if record.epoch() == fenced && record.lsn() == suffix.next() && record.lsn() < suffix.tail {
                suffix.records.push(record.under(self.partition, self.epoch));
            }
        }
        self.progress()
    }

    /// Reports that a source has trimmed the requested records. Everything below `trimmed` is
    /// committed, so the new segment can begin there.
    pub fn on_trimmed(&mut self, trimmed: Lsn) -> Result<(), Refused> {
        if let Phase::Reading(suffix) = &mut self.phase {
            // The tail covers all committed records. A trim point beyond it belongs to another
            // segment.
            let trimmed = trimmed.min(suffix.tail);
            if suffix.base < trimmed {
                suffix.base = trimmed;
                suffix.records.retain(|record| trimmed <= record.lsn());
            }
        }
        self.progress()
    }

    /// Reports that no source returned the next record. If the replies to the fence prove that it
    /// was never committed, the new segment does without it and all later records. Otherwise the
    /// read must be repeated.
    pub fn on_unreadable(&mut self) -> Result<(), Refused> {
        if let Phase::Reading(suffix) = &mut self.phase
            && let Some(last) = self.chain.last()
            && suffix.loss == Loss::Nothing
            && committed_end(last, &suffix.answers) <= suffix.next()
        {
            suffix.tail = suffix.next();
        }
        self.progress()
    }

    /// The sequencer of the new segment. `None` until the suffix has been read, and after the segment is published.
    pub fn sequencer(&mut self) -> Option<&mut Sequencer> {
        match &mut self.phase {
            Phase::Writing { sequencer, .. } => Some(sequencer),
            _ => None,
        }
    }

    /// Processes a log server's reply to an append of the suffix.
    pub fn on_append_reply(&mut self, from: NodeId, reply: AppendReply) -> Result<(), Refused> {
        let is_publishing = self.is_publishing;
        let Some(sequencer) = self.sequencer().filter(|_| !is_publishing) else {
            return Ok(());
        };
        match sequencer.on_ack(from, reply) {
            Ok(_) => Ok(()),
            Err(Fenced { promised, .. }) => self.check_fenced(promised),
        }
    }

    /// Fixes the voters of the new segment by ignoring further replies. A replica whose first reply came later would
    /// count for this writer, although the chain does not record it. The next takeover could then miss the records that
    /// it has helped to commit. Such a replica becomes a voter through [`crate::promote_voters`] instead.
    pub fn begin_publishing(&mut self) {
        self.is_publishing = true;
    }

    /// Reports that the chain was published, which commits the suffix. Returns the chain and the sequencer of the new
    /// segment, or `None` if the takeover was not ready to publish.
    pub fn on_published(&mut self) -> Option<(LogChain, Sequencer)> {
        let Wants::Publish { chain, .. } = self.wants() else {
            return None;
        };
        let Phase::Writing { mut sequencer, .. } = std::mem::replace(&mut self.phase, Phase::Done) else {
            return None;
        };
        sequencer.on_published();
        Some((chain, *sequencer))
    }

    /// Processes a conflict: the chain has another version than expected. The attempt continues if
    /// only trimmed segments differ. Returns true if the chain turns out to contain this attempt's
    /// own segment.
    pub fn on_conflict(&mut self, version: u64, chain: LogChain) -> Result<bool, Refused> {
        if chain.epoch() == self.epoch {
            return Ok(true);
        }
        if !self.chain.same_end(&chain) {
            self.check_fenced(chain.epoch())?;
            return Err(Refused::Overtaken { partition: self.partition, epoch: self.epoch });
        }
        self.chain = chain;
        self.version = version;
        Ok(false)
    }

    fn begin(&mut self) -> Result<(), Refused> {
        let winner = self.chain.epoch();
        if self.epoch <= winner {
            return Err(Refused::Deposed { partition: self.partition, epoch: self.epoch, winner });
        }
        self.phase = Phase::Fencing { answers: BTreeMap::new(), confirmed: false };
        self.progress()
    }

    /// The voters of the last segment that have not replied to the fence.
    fn silent(&self, answers: &BTreeMap<NodeId, Answer>) -> Vec<NodeId> {
        let members = self.chain.last().into_iter().flat_map(Segment::members);
        let voters = members.filter(|member| member.storage.is_some());
        let nodes = voters.map(|member| member.node);
        nodes.filter(|node| !answers.contains_key(node)).collect()
    }

    /// The range `[highest commit, highest tail)` of `last` that the new segment copies. `None`
    /// while replies are missing. Also `None` if the replies mention a commit that none of their
    /// senders holds, which happens only if a disk lost acknowledged records. The takeover then
    /// waits for the other voters.
    fn suffix_range(&self, last: &Segment, answers: &BTreeMap<NodeId, Answer>) -> Option<SuffixRange> {
        let committed = answers.values().map(|answer| answer.committed).max();
        let tail = answers.values().map(|answer| answer.tail).max();
        if answers.len() >= last.fence_quorum(self.epoch)
            && let (Some(base), Some(tail)) = (committed, tail)
            && base <= tail
        {
            let loss = Loss::Nothing;
            return Some(SuffixRange { base, tail, loss });
        }
        let order = self.chain.order()?;
        let lost = |member: &&SegmentReplica| is_lost(order, member);
        let voters = last.members().iter().filter(|found| found.storage.is_some());
        let mut left = voters.filter(|member| !lost(member));
        if !left.all(|member| answers.contains_key(&member.node)) {
            return None;
        }
        let tail = tail.unwrap_or(last.base());
        if tail < order.floor || order.has_gap {
            return Some(SuffixRange { base: order.floor, tail: order.floor, loss: Loss::AllBefore(order.floor) });
        }
        Some(SuffixRange { base: committed.unwrap_or(last.base()).min(tail), tail, loss: Loss::From(tail) })
    }

    /// Enters the next phase when the current one is complete.
    fn progress(&mut self) -> Result<(), Refused> {
        if let Phase::Fencing { answers, confirmed } = &self.phase {
            let range = match self.chain.last() {
                None => Some(SuffixRange { base: self.origin, tail: self.origin, loss: Loss::Nothing }),
                Some(last) => self.suffix_range(last, answers),
            };
            let Some(SuffixRange { base, tail, loss }) = range else {
                return Ok(());
            };
            // The fenced log server knows a segment that the loaded chain does not contain: it was
            // published later, or its candidate failed.
            let fenced = self.chain.epoch();
            if !confirmed && answers.values().any(|answer| fenced < answer.newest) {
                return Ok(());
            }
            let mut sources: Vec<(Lsn, NodeId)> = answers.iter().map(|(node, answer)| (answer.tail, *node)).collect();
            sources.sort_unstable_by(|a, b| b.cmp(a));
            let mut sources: Vec<NodeId> = sources.into_iter().map(|(_, node)| node).collect();
            // Other replicas may have an intact copy of a record that is corrupt on those that
            // replied.
            let others = self.chain.last().into_iter().flat_map(Segment::nodes);
            let others: Vec<NodeId> = others.filter(|node| !sources.contains(node)).collect();
            sources.extend(others);
            self.phase =
                Phase::Reading(Suffix { base, tail, loss, records: Vec::new(), sources, answers: answers.clone() });
        }
        if let Phase::Reading(suffix) = &mut self.phase
            && suffix.next() == suffix.tail
        {
            let base = suffix.base;
            let loss = suffix.loss;
            let records = std::mem::take(&mut suffix.records);
            let segment = self.segment(base, loss, None)?;
            let recovery = match loss {
                Loss::Nothing => self.chain.recoveries().last().copied(),
                Loss::From(at) | Loss::AllBefore(at) => Some(RecoveryMark { epoch: self.epoch, at }),
            };
            let sequencer = Sequencer::new(self.partition, &segment, records, self.limits).after(recovery);
            self.phase = Phase::Writing { base, loss, sequencer: Box::new(sequencer) };
        }
        Ok(())
    }

    /// The new segment. Replicas that have not replied are recorded with their last known storage.
    /// If that storage no longer exists, their acknowledgements do not count. A replica declared
    /// lost starts without a vote.
    fn segment(&self, base: Lsn, loss: Loss, members: Option<Vec<SegmentReplica>>) -> Result<Segment, Refused> {
        let known = |node: &NodeId| {
            let known = SegmentReplica { node: *node, storage: self.chain.known_storage(*node) };
            match self.chain.order() {
                Some(order) if loss != Loss::Nothing && is_lost(order, &known) => {
                    SegmentReplica { storage: None, ..known }
                }
                _ => known,
            }
        };
        let members = members.unwrap_or_else(|| self.nodes.iter().map(known).collect());
        Segment::open(self.epoch, base, members, self.write_quorum).map_err(Refused::Impossible)
    }

    fn extended(&self, base: Lsn, loss: Loss, sequencer: &Sequencer) -> Result<LogChain, Refused> {
        let segment = self.segment(base, loss, Some(sequencer.members()))?;
        Ok(match loss {
            Loss::Nothing => self.chain.extended(segment),
            Loss::From(at) => self.chain.recovered_with(segment, at, false),
            Loss::AllBefore(at) => self.chain.recovered_with(segment, at, true),
        })
    }

    fn check_fenced(&self, promised: Epoch) -> Result<(), Refused> {
        if promised <= self.epoch {
            return Ok(());
        }
        Err(Refused::Deposed { partition: self.partition, epoch: self.epoch, winner: promised })
    }
}

/// The end of the records that may have been committed: a write quorum may have stored them. A
/// voter that has not replied may have stored any record.
fn committed_end(last: &Segment, answers: &BTreeMap<NodeId, Answer>) -> Lsn {
    let mut tails: Vec<Lsn> = answers.values().map(|answer| answer.tail).collect();
    let silent = last.voters().saturating_sub(answers.len());
    let others = last.write_quorum().saturating_sub(silent).max(1);
    quorum_tail(&mut tails, others).unwrap_or(last.base())
}

/// Whether an operator has declared this disk lost.
fn is_lost(order: &RecoveryOrder, member: &SegmentReplica) -> bool {
    let lost = order.lost.iter();
    lost.copied().any(|(node, storage)| node == member.node && Some(storage) == member.storage)
}

impl Suffix {
    fn next(&self) -> Lsn {
        self.base.advance(self.records.len() as u64)
    }
}

#[cfg(test)]
#[path = "takeover_tests.rs"]
mod tests;
