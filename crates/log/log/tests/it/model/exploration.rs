//! The initial state, the possible actions and the required properties.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_log::{
    AppendOutcome, AppendReply, LogChain, ReplicaLog, Segment, SegmentReplica, Sequencer, SequencerLimits, Wants,
};
use abide_types::{Epoch, Lsn};
use stateright::{Model, Property};

use super::{Action, LOG, Mutation, Phase, Replica, Space, State, Writer, node, storage};

impl Model for Space {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let members = self.sets[0].iter().map(|replica| SegmentReplica {
            node: node(*replica),
            storage: (!self.unrecorded.contains(replica)).then(|| storage(*replica)),
        });
        let segment = Segment::open(Epoch(1), Lsn::FIRST, members.collect(), self.write_quorum).unwrap();
        let mut sequencer = Sequencer::new(LOG, &segment, Vec::new(), SequencerLimits::default());
        let count = self.sets.iter().flatten().max().unwrap() + 1;
        let mut replicas: Vec<Replica> = (0..count)
            .map(|replica| Replica { log: ReplicaLog::default(), records: BTreeMap::new(), storage: storage(replica) })
            .collect();
        // The first leader's replicas have created its segment, except those without a recorded
        // storage.
        for replica in &self.sets[0] {
            if self.unrecorded.contains(replica) {
                continue;
            }
            let target = &mut replicas[*replica];
            target.log.append(Epoch(1), Lsn::FIRST, Lsn::FIRST, 0, Lsn::FIRST);
            let reply = AppendReply {
                partition: LOG,
                epoch: Epoch(1),
                storage: target.storage,
                is_full: false,
                outcome: AppendOutcome::Stored { tail: Lsn::FIRST },
            };
            sequencer.on_ack(node(*replica), reply).unwrap();
        }
        sequencer.on_published();
        let writer = |epoch, phase| Arc::new(Writer { epoch: Epoch(epoch), proposed: 0, phase });
        vec![State {
            replicas: replicas.into_iter().map(Arc::new).collect(),
            writers: vec![
                writer(1, Phase::Leading(Box::new(sequencer))),
                writer(2, Phase::Idle),
                writer(3, if self.candidates == 2 { Phase::Idle } else { Phase::Over }),
            ],
            chain: self.first_chain(&segment),
            version: 1,
            committed: BTreeMap::new(),
            discarded: BTreeMap::new(),
            restarts: self.restarts,
            wipes: self.wipes,
            recoveries: self.recoveries,
            fenced: None,
            orders: self.orders,
            trims: self.trims,
            corruptions: self.corruptions,
            trimmed: Lsn::ZERO,
            violation: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.violation.is_some() {
            return;
        }
        let replicas = 0..state.replicas.len();
        for writer in 0..state.writers.len() {
            match &state.writers[writer].phase {
                Phase::Idle => actions.push(Action::Load(writer)),
                Phase::Over => continue,
                Phase::Taking(takeover) => match takeover.wants() {
                    Wants::Fence { .. } => {
                        for replica in replicas.clone() {
                            actions.push(Action::FenceAt(writer, replica));
                        }
                    }
                    Wants::Read { silent, .. } => {
                        actions.push(Action::Read(writer));
                        if self.unreachable {
                            actions.push(Action::GiveUp(writer));
                            let silent = silent.iter().map(|node| node.0 as usize);
                            actions.extend(silent.map(|replica| Action::FenceAt(writer, replica)));
                        }
                    }
                    Wants::Publish { .. } => actions.push(Action::Publish(writer)),
                    Wants::Write | Wants::Reload | Wants::Nothing => {}
                },
                Phase::Leading(_) => {
                    actions.push(Action::Propose(writer));
                    actions.push(Action::Promote(writer));
                }
            }
            for replica in &self.sets[writer] {
                actions.push(Action::AppendAt(writer, *replica));
                actions.push(Action::NoticeAt(writer, *replica));
            }
        }
        if state.restarts > 0 {
            actions.extend(replicas.clone().map(Action::Restart));
        }
        if state.wipes > 0 {
            actions.extend(replicas.clone().map(Action::Wipe));
        }
        if state.trims > 0 {
            let committed = state.committed.keys().map(|lsn| lsn.next());
            let trimmed: Vec<Lsn> = match self.mutation {
                Mutation::TrimUncommitted => vec![Lsn::FIRST.next()],
                _ => committed.collect(),
            };
            for replica in replicas.clone() {
                actions.extend(trimmed.iter().map(|lsn| Action::Trim(replica, *lsn)));
            }
        }
        if state.corruptions > 0 {
            for replica in replicas {
                let records = state.replicas[replica].records.keys();
                actions.extend(records.map(|(epoch, lsn)| Action::Corrupt(replica, *epoch, *lsn)));
            }
        }
        if state.recoveries > 0 {
            actions.push(Action::FenceRemaining);
            let applied = state.committed.keys().map(|lsn| lsn.next());
            actions.extend([Lsn::FIRST].into_iter().chain(applied).map(Action::Recover));
        }
        if state.orders > 0 {
            actions.push(Action::Order);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.apply(&mut next, action)?;
        if self.mutation == Mutation::None {
            for writer in &next.writers {
                if let Phase::Leading(sequencer) = &writer.phase {
                    sequencer.check_invariants();
                }
            }
            for replica in &next.replicas {
                replica.log.check_invariants();
            }
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "each LSN has one committed record, and a deposed leader commits no new one",
                |_, state: &State| state.violation.is_none(),
            ),
            Property::always("no committed record is lost", |space: &Self, state: &State| {
                let lost = space.wipes - state.wipes + space.corruptions - state.corruptions;
                let mut kept = state.committed.range(state.trimmed..);
                kept.all(|(lsn, value)| {
                    let Some(segment) = state.chain.segment_at(*lsn) else {
                        return false;
                    };
                    let key = (segment.epoch(), *lsn);
                    let intact = segment.nodes().all(|node| {
                        let stored = state.replicas[node.0 as usize].records.get(&key);
                        stored.is_none_or(|stored| stored == value)
                    });
                    intact && space.write_quorum <= state.copies(segment, *lsn) + lost
                })
            }),
            Property::always("a learner reads only committed records", |space: &Self, state: &State| {
                space.learners_read_committed(state)
            }),
            Property::always("a new candidate that reaches all replicas takes over", |space: &Self, state: &State| {
                let is_recovered = state.recoveries < space.recoveries;
                !(space.progress || is_recovered) || space.can_take_over(state)
            }),
            Property::sometimes("a candidate wins after a recovery with a loss", |space: &Self, state: &State| {
                let leads = |writer: &Arc<Writer>| {
                    writer.epoch == state.chain.epoch() && matches!(writer.phase, Phase::Leading(_))
                };
                let has_lost = !state.discarded.is_empty();
                space.recoveries == 0 || has_lost && state.writers[1..].iter().any(leads)
            }),
            Property::sometimes("every candidate wins", |space: &Self, state: &State| {
                let second = space.proposals[1] == 0 || state.committed.values().any(|by| *by == 2);
                let led = |writer: usize| matches!(state.writers[writer].phase, Phase::Leading(_));
                second && led(1) && (led(2) || space.candidates == 1)
            }),
        ]
    }
}

impl Space {
    /// The chain in which the first leader has published `segment`.
    fn first_chain(&self, segment: &Segment) -> LogChain {
        let mut members = segment.members().to_vec();
        if self.mutation == Mutation::LearnerVotes {
            members.pop();
        }
        let published = Segment::open(Epoch(1), Lsn::FIRST, members, self.write_quorum);
        LogChain::default().extended(published.unwrap())
    }

    /// Whether each record that a replica would send to a reader of an open segment is committed. The chain of the
    /// reader can be outdated, so this covers all epochs.
    fn learners_read_committed(&self, state: &State) -> bool {
        state.replicas.iter().all(|replica| {
            let mut sent = replica.records.iter().filter(|((epoch, lsn), _)| {
                *lsn < replica.log.committed(*epoch) && replica.log.trim_point() <= *lsn
                    || self.mutation == Mutation::LearnerReadsAhead
            });
            sent.all(|((_, lsn), value)| {
                [&state.committed, &state.discarded].iter().any(|known| known.get(lsn) == Some(value))
            })
        })
    }
}
