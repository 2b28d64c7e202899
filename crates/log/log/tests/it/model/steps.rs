//! What each action does to a state. Start at [`Space::apply`].

use std::sync::Arc;

use abide_log::{
    Admission, AppendOutcome, AppendReply, FenceOutcome, FenceReply, Record, ReplicaLog, SequencerLimits, StorageId,
    StoredSegment, Takeover, Wants,
};
use abide_types::{Epoch, Lsn};
use bytes::Bytes;

use super::{Action, LOG, Mutation, Phase, Space, State, Writer, node, value};

impl Space {
    fn fail(&self, outcome: Result<(), abide_log::Refused>, writer: &mut Writer) {
        if outcome.is_err() {
            writer.phase = Phase::Over;
        }
    }

    /// Delivers a writer's next record or commit position to a replica, and the reply to the
    /// writer.
    fn append(&self, state: &mut State, writer: usize, replica: usize, notice: bool) -> Option<()> {
        let epoch = state.writers[writer].epoch;
        if matches!(state.writers[writer].phase, Phase::Idle | Phase::Over) {
            return None;
        }
        let sequencer = Arc::make_mut(&mut state.writers[writer]).sequencer()?;
        let base = sequencer.base();
        let next = sequencer.next();
        let committed = sequencer.committed();
        let target = &state.replicas[replica];
        let first = target.log.tail(epoch).unwrap_or(base);
        let from_memory = sequencer.record(first).map(value);
        // Records that are no longer in memory are read from another replica.
        let mut stored = state.replicas.iter();
        let from_others = stored.find_map(|other| other.records.get(&(epoch, first)).copied());
        let content = from_memory.or(from_others).filter(|_| first < next && !notice);
        // An append without records creates only an empty segment.
        let opens = next == base && !target.log.segments().contains_key(&epoch);
        let news = notice && target.log.committed(epoch) < committed;
        if content.is_none() && !opens && !news {
            return None;
        }
        // The replicas are symmetric: number them in the order in which they receive the first
        // record.
        let faults = self.wipes + self.trims + self.corruptions + self.unrecorded.len();
        let symmetric = faults == 0 && self.sets.iter().all(|set| *set == self.sets[0]);
        if symmetric && writer == 0 && content.is_some() && replica > 0 {
            state.replicas[replica - 1].records.get(&(epoch, first))?;
        }
        let announced = if notice { committed } else { base };
        let count = usize::from(content.is_some());
        let target = Arc::make_mut(&mut state.replicas[replica]);
        let Admission::Store { tail, .. } = target.log.append(epoch, base, first, count, announced) else {
            return None;
        };
        if let Some(content) = content {
            target.records.insert((epoch, first), content);
        }
        let reply = AppendReply {
            partition: LOG,
            epoch,
            storage: target.storage,
            is_full: false,
            outcome: AppendOutcome::Stored { tail },
        };
        self.ack(state, writer, replica, reply);
        if self.mutation == Mutation::PublishWithoutQuorum {
            let mut others = self.set(writer).iter().filter(|other| **other != replica);
            let other = *others.next()?;
            let storage = state.replicas[other].storage;
            self.ack(state, writer, other, AppendReply { storage, ..reply });
        }
        Some(())
    }

    fn ack(&self, state: &mut State, writer: usize, replica: usize, reply: AppendReply) {
        let found = Arc::make_mut(&mut state.writers[writer]);
        let epoch = found.epoch;
        match &mut found.phase {
            Phase::Taking(takeover) => {
                let outcome = takeover.on_append_reply(node(replica), reply);
                self.fail(outcome, found);
            }
            Phase::Leading(sequencer) => {
                let held: Vec<(Lsn, u8)> = sequencer.held().map(|record| (record.lsn(), value(record))).collect();
                match sequencer.on_ack(node(replica), reply) {
                    Ok(_) => {
                        let tail = sequencer.committed();
                        state.mark_committed(epoch, held.into_iter().filter(|(lsn, _)| *lsn < tail));
                    }
                    Err(_) => found.phase = Phase::Over,
                }
            }
            Phase::Idle | Phase::Over => {}
        }
    }

    fn publish(&self, state: &mut State, writer: usize) -> Option<()> {
        let epoch = state.writers[writer].epoch;
        let Phase::Taking(takeover) = &mut Arc::make_mut(&mut state.writers[writer]).phase else {
            return None;
        };
        let Wants::Publish { expected, chain } = takeover.wants() else {
            return None;
        };
        if self.mutation != Mutation::LateReplicaVotes {
            takeover.begin_publishing();
        }
        let sequencer = takeover.sequencer().unwrap();
        let suffix: Vec<(Lsn, u8)> = sequencer.held().map(|record| (record.lsn(), value(record))).collect();
        if expected == state.version {
            // The reply is delayed or lost: a retry finds the own segment in the chain.
            let discarded = chain.recoveries().last().filter(|mark| mark.epoch == epoch);
            if let Some(mark) = discarded {
                let lost = state.committed.split_off(&mark.at);
                state.discarded.extend(lost);
            }
            state.chain = chain;
            state.version += 1;
            state.mark_committed(epoch, suffix);
            return Some(());
        }
        match takeover.on_conflict(state.version, state.chain.clone()) {
            Ok(true) => {
                let (_, sequencer) = takeover.on_published().unwrap();
                Arc::make_mut(&mut state.writers[writer]).phase = Phase::Leading(Box::new(sequencer));
            }
            Ok(false) => {}
            Err(_) => Arc::make_mut(&mut state.writers[writer]).phase = Phase::Over,
        }
        Some(())
    }

    fn fence_at(&self, state: &mut State, writer: usize, replica: usize) -> Option<()> {
        let epoch = state.writers[writer].epoch;
        let Phase::Taking(takeover) = &state.writers[writer].phase else {
            return None;
        };
        let (segment, nodes) = match takeover.wants() {
            Wants::Fence { segment, nodes } => (segment, nodes),
            Wants::Read { segment, silent, .. } => (segment, silent),
            _ => return None,
        };
        if !nodes.contains(&node(replica)) {
            return None;
        }
        let target = Arc::make_mut(&mut state.replicas[replica]);
        let outcome = target.log.fence(epoch, segment);
        if let FenceOutcome::Refused { .. } = outcome {
            return None;
        }
        let storage = target.storage;
        self.fence_reply(state, writer, replica, FenceReply { storage, outcome });
        if self.mutation == Mutation::FenceOneShort {
            let silent = nodes.iter().find(|silent| **silent != node(replica))?.0 as usize;
            self.forge_promise(state, writer, silent);
        }
        // A fenced segment does not change, so the time of the read does not matter.
        if !self.unreachable {
            self.read(state, writer);
        }
        Some(())
    }

    /// A candidate believes that a silent replica has promised, and has no records.
    fn forge_promise(&self, state: &mut State, writer: usize, silent: usize) {
        let forged = FenceReply {
            storage: state.replicas[silent].storage,
            outcome: FenceOutcome::Promised { tail: None, committed: Lsn::ZERO, trimmed: Lsn::ZERO, newest: Epoch(0) },
        };
        self.fence_reply(state, writer, silent, forged);
    }

    fn fence_reply(&self, state: &mut State, writer: usize, replica: usize, reply: FenceReply) {
        let version = state.version;
        let chain = state.chain.clone();
        let found = Arc::make_mut(&mut state.writers[writer]);
        let Phase::Taking(takeover) = &mut found.phase else {
            return;
        };
        let mut outcome = takeover.on_fenced(node(replica), reply);
        if outcome.is_ok() && takeover.wants() == Wants::Reload {
            outcome = takeover.on_reloaded(version, chain);
        }
        self.fail(outcome, found);
    }

    fn read(&self, state: &mut State, writer: usize) -> Option<()> {
        let Phase::Taking(takeover) = &mut Arc::make_mut(&mut state.writers[writer]).phase else {
            return None;
        };
        let Wants::Read { segment, from, end, sources, .. } = takeover.wants() else {
            return None;
        };
        let find = |lsn: Lsn| {
            let mut stored = sources.iter().map(|source| &state.replicas[source.0 as usize].records);
            match self.mutation {
                Mutation::EpochsMixed => stored.find_map(|stored| {
                    let mut oldest_first = stored.iter();
                    oldest_first.find(|((_, at), _)| *at == lsn).map(|(_, value)| value)
                }),
                _ => stored.find_map(|stored| stored.get(&(segment, lsn))),
            }
        };
        let mut records = Vec::new();
        let mut lsn = from;
        while let Some(value) = find(lsn).filter(|_| lsn < end) {
            records.push(Record::new(LOG, segment, lsn, Bytes::copy_from_slice(&[*value])));
            lsn = lsn.next();
        }
        let logs = sources.iter().map(|source| &state.replicas[source.0 as usize].log);
        let trimmed = logs.map(|log| log.trim_point()).max().unwrap_or_default();
        let outcome = match records.is_empty() {
            false => takeover.on_records(records),
            true if from < trimmed => takeover.on_trimmed(trimmed),
            true => return None,
        };
        self.fail(outcome, Arc::make_mut(&mut state.writers[writer]));
        Some(())
    }

    fn give_up(&self, state: &mut State, writer: usize) -> Option<()> {
        let Phase::Taking(takeover) = &state.writers[writer].phase else {
            return None;
        };
        let Wants::Read { silent, .. } = takeover.wants() else {
            return None;
        };
        if self.mutation == Mutation::UnreadableDropped {
            for silent in silent {
                self.forge_promise(state, writer, silent.0 as usize);
            }
        }
        let found = Arc::make_mut(&mut state.writers[writer]);
        if let Phase::Taking(takeover) = &mut found.phase {
            let outcome = takeover.on_unreadable();
            self.fail(outcome, found);
        }
        Some(())
    }

    /// Whether a new candidate takes over if it reaches all replicas and nothing else happens.
    pub(super) fn can_take_over(&self, state: &State) -> bool {
        let mut state = state.clone();
        let writer = state.writers.len();
        let highest = state.writers.iter().map(|writer| writer.epoch).fold(state.chain.epoch(), Epoch::max);
        state.writers.push(Arc::new(Writer { epoch: highest.next(), proposed: 0, phase: Phase::Idle }));
        self.load(&mut state, writer);
        // Each round does everything that is possible.
        for _ in 0..10 {
            for replica in 0..state.replicas.len() {
                self.fence_at(&mut state, writer, replica);
            }
            if self.read(&mut state, writer).is_none() {
                self.give_up(&mut state, writer);
            }
            for replica in self.set(writer) {
                while self.append(&mut state, writer, *replica, false).is_some() {}
            }
            self.publish(&mut state, writer);
            if let Phase::Leading(_) = state.writers[writer].phase {
                return state.violation.is_none();
            }
        }
        false
    }

    /// The replicas of a writer's segment.
    pub(super) fn set(&self, writer: usize) -> &[usize] {
        &self.sets[writer.min(2)]
    }

    fn load(&self, state: &mut State, writer: usize) -> Option<()> {
        let version = state.version;
        let chain = state.chain.clone();
        let found = Arc::make_mut(&mut state.writers[writer]);
        if found.begun() {
            return None;
        }
        let nodes = self.set(writer).iter().map(|replica| node(*replica)).collect();
        let limits = SequencerLimits::default();
        let begun = Takeover::new(LOG, found.epoch, version, chain, nodes, self.write_quorum, limits);
        found.phase = match begun {
            Ok(takeover) => Phase::Taking(Box::new(takeover)),
            Err(_) => Phase::Over,
        };
        Some(())
    }

    fn promote_voters(&self, state: &mut State, writer: usize) -> Option<()> {
        let found = Arc::make_mut(&mut state.writers[writer]);
        let epoch = found.epoch;
        let Phase::Leading(sequencer) = &mut found.phase else {
            return None;
        };
        let voters = sequencer.promotable();
        if voters.is_empty() {
            return None;
        }
        let Some(chain) = state.chain.promoted(epoch, &voters) else {
            found.phase = Phase::Over;
            return Some(());
        };
        state.version += 1;
        state.chain = chain;
        let held: Vec<(Lsn, u8)> = sequencer.held().map(|record| (record.lsn(), value(record))).collect();
        sequencer.on_promoted(&voters);
        let tail = sequencer.committed();
        state.mark_committed(epoch, held.into_iter().filter(|(lsn, _)| *lsn < tail));
        Some(())
    }

    fn restart(&self, state: &mut State, replica: usize) -> Option<()> {
        state.restarts = state.restarts.checked_sub(1)?;
        let target = Arc::make_mut(&mut state.replicas[replica]);
        let lost = match self.mutation {
            Mutation::RecordNotDurable => target.records.pop_last(),
            _ => None,
        };
        let log = &mut target.log;
        let forgetful = |(epoch, segment): (&Epoch, &StoredSegment)| {
            let lost = lost.filter(|((of, _), _)| of == epoch);
            let segment = StoredSegment {
                committed: Lsn::ZERO,
                tail: lost.map_or(segment.tail, |((_, lsn), _)| lsn),
                ..*segment
            };
            (*epoch, segment)
        };
        let segments = log.segments().iter().map(forgetful).collect();
        let promised = match self.mutation {
            Mutation::PromiseNotDurable => Epoch(0),
            _ => log.promised(),
        };
        *log = ReplicaLog::restored(promised, log.trim_point(), segments);
        Some(())
    }

    /// Returns `None` if the action is impossible.
    pub(super) fn apply(&self, state: &mut State, action: Action) -> Option<()> {
        match action {
            Action::Load(writer) => self.load(state, writer),
            Action::FenceAt(writer, replica) => self.fence_at(state, writer, replica),
            Action::Read(writer) => self.read(state, writer),
            Action::Propose(writer) => {
                let found = Arc::make_mut(&mut state.writers[writer]);
                let Phase::Leading(sequencer) = &mut found.phase else {
                    return None;
                };
                if self.proposals[writer] <= found.proposed {
                    return None;
                }
                found.proposed += 1;
                sequencer.append(Bytes::copy_from_slice(&[writer as u8 + 1]));
                Some(())
            }
            Action::AppendAt(writer, replica) => self.append(state, writer, replica, false),
            Action::NoticeAt(writer, replica) => self.append(state, writer, replica, true),
            Action::Publish(writer) => self.publish(state, writer),
            Action::Promote(writer) => self.promote_voters(state, writer),
            Action::Restart(replica) => self.restart(state, replica),
            Action::Wipe(replica) => {
                state.wipes = state.wipes.checked_sub(1)?;
                let target = Arc::make_mut(&mut state.replicas[replica]);
                target.log = ReplicaLog::default();
                target.records.clear();
                if self.mutation != Mutation::WipeUnnoticed {
                    target.storage = StorageId(target.storage.0 + 100);
                }
                Some(())
            }
            Action::FenceRemaining => self.fence_remaining(state),
            Action::Recover(stored) => self.recover(state, stored),
            Action::Order => Self::order(state),
            Action::Trim(replica, lsn) => {
                state.trims = state.trims.checked_sub(1)?;
                let target = Arc::make_mut(&mut state.replicas[replica]);
                let (true, _) = target.log.trim(lsn) else {
                    return None;
                };
                target.records.retain(|(_, kept), _| lsn <= *kept);
                state.trimmed = state.trimmed.max(lsn);
                Some(())
            }
            Action::Corrupt(replica, epoch, lsn) => {
                state.corruptions = state.corruptions.checked_sub(1)?;
                let target = Arc::make_mut(&mut state.replicas[replica]);
                target.records.remove(&(epoch, lsn))?;
                Some(())
            }
            Action::GiveUp(writer) => self.give_up(state, writer),
        }
    }
}
