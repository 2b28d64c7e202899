//! Exhaustive check of the keeper within a bounded state space.
//!
//! [`Keeper`] runs unchanged. Two leaders ask for starts. At any time, a second keeper can fence the log and take over,
//! while the first one continues without noticing. Each message can be delayed for any time or get lost.
//!
//! A keeper is always confirmed as late as possible: by a record that it appends now, or appended just before the
//! fence. With an earlier one it would grant less, which equals lost messages. Leaders are symmetric, so their order
//! does not matter.
//!
//! Time advances in steps of one interval of the rate. Each rule of the protocol has a mutation without it that exceeds
//! the rate, which proves that the checker detects violations.

#![allow(clippy::unwrap_used, reason = "tests")]

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::*;
use crate::leader_queue::{Claim, LeaderQueue};

/// One interval of the rate.
const STEP: Duration = Duration::from_millis(100);
const BURST: u32 = 2;
const LEADERS: usize = 2;
const LIMIT: &str = "no period has more starts than the rate and the burst";

/// A deliberate defect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutation {
    None,
    /// A new keeper does not wait until the former one has stopped.
    NoWait,
    /// A keeper grants without committed records.
    Unconfirmed,
    /// A leader uses starts that it got late.
    LateStarts,
}

struct Space {
    begin: Instant,
    /// The number of steps.
    steps: u32,
    mutation: Mutation,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Candidate {
    keeper: Keeper,
    /// Whether this keeper has granted a start.
    granted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
struct Leader {
    /// When the leader asked, and which keeper it asked.
    asked: Option<(Instant, usize)>,
    /// The starts in the answer that is on its way.
    answer: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    now: Instant,
    /// When the second keeper fenced the log.
    fenced: Option<Instant>,
    keepers: Vec<Candidate>,
    leaders: Vec<Leader>,
    /// The most by which the starts in any period that ends now exceed the rate. Each start adds one, and each interval
    /// removes one.
    excess: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Wait,
    /// The second keeper fences the log and commits its first record.
    TakeOver,
    /// A leader sends a request to a keeper.
    Ask(usize, usize),
    /// The request of a leader arrives.
    Answer(usize),
    /// The answer arrives, and the leader uses all starts.
    Start(usize),
}

impl Space {
    fn leases(&self) -> Leases {
        Leases { start: STEP, keeper: STEP * 2 }
    }

    fn candidate(&self, now: Instant) -> Candidate {
        let mut keeper = Keeper::new(self.leases(), now, now);
        if self.mutation == Mutation::NoWait {
            keeper.takeover.begun = now;
        }
        Candidate { keeper, granted: false }
    }

    /// A keeper answers the request of a leader.
    fn answer(&self, state: &mut State, leader: usize) -> Option<()> {
        let limits = Limits { rate: Some("10/s".parse().unwrap()), burst: NonZeroU32::new(BURST), ..Limits::default() };
        let now = state.now;
        let asking = &mut state.leaders[leader];
        let (_, keeper) = asking.asked.filter(|_| asking.answer.is_none())?;
        let confirmed = match state.fenced {
            Some(fenced) if keeper == 0 && self.mutation != Mutation::Unconfirmed => fenced,
            _ => now,
        };
        let candidate = &mut state.keepers[keeper];
        candidate.keeper.confirm(confirmed);
        let need = Need { from: PartitionId(0), wanted: BURST, running: 0, claim: Claim::default(), standing: None };
        let (grant, _) = candidate.keeper.answer(LimitedSubject::named("service:S", &limits), need, false, now);
        candidate.granted |= grant.starts > 0;
        for subject in candidate.keeper.subjects.values_mut() {
            // Neither the queue nor the running attempts affect the rate. The queue only provides fairness.
            subject.queue = LeaderQueue::default();
            subject.running.clear();
        }
        // The next request confirms it again.
        candidate.keeper.confirmed = self.begin;
        asking.answer = Some(grant.starts);
        Some(())
    }

    fn start(&self, state: &mut State, leader: usize) -> Option<()> {
        let leader = std::mem::take(&mut state.leaders[leader]);
        let (asked, _) = leader.asked?;
        let starts = leader.answer.filter(|starts| *starts > 0)?;
        let is_late = asked + self.leases().start < state.now;
        if is_late && self.mutation != Mutation::LateStarts {
            return None;
        }
        state.excess += starts;
        Some(())
    }
}

impl Model for Space {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut first = self.candidate(self.begin);
        // The first keeper has led for a while, so that its bucket is full.
        first.keeper.takeover.begun = self.begin - STEP * 10;
        vec![State {
            now: self.begin,
            fenced: None,
            keepers: vec![first],
            leaders: vec![Leader::default(); LEADERS],
            excess: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.now < self.begin + STEP * self.steps {
            actions.push(Action::Wait);
        }
        if state.fenced.is_none() {
            actions.push(Action::TakeOver);
        }
        for leader in 0..LEADERS {
            actions.extend((0..state.keepers.len()).map(|keeper| Action::Ask(leader, keeper)));
            actions.extend([Action::Answer(leader), Action::Start(leader)]);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Wait => {
                next.now += STEP;
                next.excess = next.excess.saturating_sub(1);
            }
            Action::TakeOver => {
                next.fenced = Some(state.now);
                next.keepers.push(self.candidate(state.now));
            }
            Action::Ask(leader, keeper) => {
                next.leaders[leader] = Leader { asked: Some((state.now, keeper)), answer: None };
            }
            Action::Answer(leader) => self.answer(&mut next, leader)?,
            Action::Start(leader) => self.start(&mut next, leader)?,
        }
        next.leaders.sort();
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LIMIT, |_, state: &State| state.excess <= BURST),
            Property::sometimes("both keepers grant starts", |_, state: &State| {
                state.fenced.is_some() && state.keepers.iter().all(|candidate| candidate.granted)
            }),
        ]
    }
}

fn explore(mutation: Mutation) -> impl Checker<Space> {
    let space = Space { begin: abide_clock::now() + STEP * 100, steps: 8, mutation };
    let finish = match mutation {
        Mutation::None => HasDiscoveries::All,
        _ => HasDiscoveries::AnyFailures,
    };
    space.checker().threads(2).finish_when(finish).spawn_bfs().join()
}

#[test]
fn no_failure_grants_more_than_the_rate() {
    let checker = explore(Mutation::None);
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_of_the_protocol_is_necessary() {
    for mutation in [Mutation::NoWait, Mutation::Unconfirmed, Mutation::LateStarts] {
        let violation = explore(mutation).discovery(LIMIT);
        assert!(violation.is_some(), "{mutation:?}");
    }
}
