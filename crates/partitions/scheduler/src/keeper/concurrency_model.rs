//! Exhaustive check of limits on concurrency within a bounded state space.
//!
//! [`Keeper`] runs unchanged. Two leaders ask for starts and end attempts. At any time, a second keeper can take over
//! while the first one continues without noticing, and a leader can crash, which ends its attempts. Its successor may
//! not know the second keeper. Each message can be delayed for any time or get lost, also those of the crashed leader.
//!
//! In another exploration, the limit is new, and no leader fails. Until leaders receive it, they start attempts without
//! asking.
//!
//! Keepers are confirmed as in [`super::model`]. Messages that can no longer have an effect are forgotten, so that
//! states which differ only in them are equal.

#![allow(clippy::unwrap_used, reason = "tests")]

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::*;
use crate::leader_queue::{Claim, LeaderQueue};

const STEP: Duration = Duration::from_millis(100);
const CONCURRENCY: u32 = 1;
const LEADERS: usize = 2;
/// The first version of the rules with the limit.
const NEW: u64 = 2;
const LIMIT: &str = "no more attempts run than the limit allows";

/// A deliberate defect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutation {
    None,
    /// A new keeper does not wait for reports.
    NoReports,
    /// A new keeper accepts reports that were sent while former starts were valid.
    EarlyReports,
    /// A keeper accepts reports of leaders that do not know a new limit.
    FormerRules,
}

struct Space {
    begin: Instant,
    /// The number of steps.
    steps: u32,
    /// Whether the leaders do not know the limit at first.
    is_new: bool,
    mutation: Mutation,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Message {
    keeper: usize,
    sent: Instant,
    number: u64,
    running: u32,
    rules: u64,
    /// Whether the leader knew then that former starts were no longer valid.
    is_late: bool,
    /// The starts in the answer.
    answer: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Leader {
    term: u64,
    running: u32,
    /// The version of the leader's rules. The second version contains the limit.
    rules: u64,
    /// Whether the leader has heard that the starts of the first keeper are no longer valid.
    knows: bool,
    message: Option<Message>,
    /// The last message of its predecessor.
    former: Option<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    now: Instant,
    /// When the second keeper fenced the log.
    fenced: Option<Instant>,
    keepers: Vec<Keeper>,
    leaders: Vec<Leader>,
    /// Whether an attempt started with the permission of a keeper although too many were running.
    is_exceeded: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Wait,
    TakeOver,
    /// A leader sends a request with all its running attempts to a keeper.
    Ask(usize, usize),
    /// A leader receives the limit.
    Learn(usize),
    Answer(usize),
    /// The request of a crashed leader arrives.
    AnswerFormer(usize),
    Start(usize),
    End(usize),
    /// The first leader crashes, and another one takes over.
    Crash,
}

impl Space {
    fn leases(&self) -> Leases {
        Leases { start: STEP, keeper: STEP }
    }

    /// A keeper answers a message. Returns whether the leader learns that former starts are no longer valid.
    fn answer(&self, state: &mut State, leader: usize, message: &mut Message) -> bool {
        let limits = Limits { concurrency: NonZeroU32::new(CONCURRENCY), ..Limits::default() };
        let now = state.now;
        let keeper = &mut state.keepers[message.keeper];
        keeper.confirm(match state.fenced {
            Some(fenced) if message.keeper == 0 => fenced,
            _ => now,
        });
        let from = PartitionId(u16::try_from(leader).unwrap());
        if !keeper.hear(from, message.number) {
            return false;
        }
        keeper.hear_all(from, message.rules, message.is_late || self.mutation == Mutation::EarlyReports);
        let leaders = (0..LEADERS).map(|leader| PartitionId(u16::try_from(leader).unwrap()));
        let reported = keeper.reported(leaders);
        let knows_all = match self.mutation {
            Mutation::NoReports => true,
            Mutation::FormerRules => reported.is_some(),
            Mutation::None | Mutation::EarlyReports => reported >= Some(NEW),
        };
        message.answer = Some(0);
        // Other leaders do not know that the service has a limit.
        if message.rules >= NEW {
            let need = Need { from, wanted: 1, running: message.running, claim: Claim::default(), standing: None };
            let (grant, _) = keeper.answer(LimitedSubject::named("service:S", &limits), need, knows_all, now);
            message.answer = Some(grant.starts);
        }
        // The queue of leaders affects only fairness.
        keeper.subjects.values_mut().for_each(|subject| subject.queue = LeaderQueue::default());
        // The next request confirms it again.
        keeper.confirmed = self.begin;
        message.keeper == 1 && keeper.former_starts(now).is_zero()
    }

    /// Forgets what no longer matters.
    fn forget(&self, state: &mut State) {
        for leader in &mut state.leaders {
            let Some(message) = &mut leader.message else {
                continue;
            };
            let is_late = message.sent + self.leases().start < state.now;
            match message.answer {
                None if is_late => message.sent = self.begin - STEP * 9,
                Some(starts) if is_late || starts == 0 => leader.message = None,
                None | Some(_) => {}
            }
        }
    }

    fn carry_out(&self, state: &mut State, action: &Action) -> Option<()> {
        match *action {
            Action::Wait => state.now += STEP,
            Action::TakeOver => {
                state.fenced = Some(state.now);
                state.keepers.push(Keeper::new(self.leases(), state.now, state.now));
            }
            Action::Ask(leader, keeper) => {
                let leader = &mut state.leaders[leader];
                if leader.knows && keeper == 0 {
                    return None;
                }
                leader.message = Some(Message {
                    keeper,
                    sent: state.now,
                    number: leader.term,
                    running: leader.running,
                    rules: leader.rules,
                    is_late: leader.knows || keeper == 0,
                    answer: None,
                });
            }
            Action::Learn(leader) => state.leaders[leader].rules = NEW,
            Action::Answer(leader) => {
                let mut message = state.leaders[leader].message.take()?;
                if message.answer.is_some() {
                    return None;
                }
                let knows = self.answer(state, leader, &mut message);
                state.leaders[leader].knows |= knows;
                state.leaders[leader].message = Some(message);
            }
            Action::AnswerFormer(leader) => {
                let mut message = state.leaders[leader].former.take()?;
                self.answer(state, leader, &mut message);
            }
            Action::Start(leader) if state.leaders[leader].rules < NEW => {
                // One is enough to exceed the limit.
                state.leaders[leader].running = 1;
            }
            Action::Start(leader) => {
                let leader = &mut state.leaders[leader];
                let message = leader.message.take()?;
                let is_valid = state.now <= message.sent + self.leases().start;
                leader.running += message.answer.filter(|starts| is_valid && *starts > 0)?;
                let running: u32 = state.leaders.iter().map(|leader| leader.running).sum();
                state.is_exceeded |= running > CONCURRENCY;
            }
            Action::End(leader) => {
                let leader = &mut state.leaders[leader];
                leader.running = leader.running.checked_sub(1)?;
            }
            Action::Crash => {
                let crashed = &mut state.leaders[0];
                if crashed.term > 0 {
                    return None;
                }
                let former = crashed.message.take().map(|message| Message { sent: self.begin, ..message });
                *crashed = Leader {
                    term: 1,
                    rules: crashed.rules,
                    former: former.filter(|message| message.answer.is_none()),
                    ..Leader::default()
                };
            }
        }
        Some(())
    }
}

impl Model for Space {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut first = Keeper::new(self.leases(), self.begin, self.begin);
        // The first keeper has led for a while and knows all leaders.
        first.takeover.begun = self.begin - STEP * 10;
        let rules = if self.is_new { NEW - 1 } else { NEW };
        for leader in 0..LEADERS {
            first.hear_all(PartitionId(u16::try_from(leader).unwrap()), rules, true);
        }
        let leader = Leader { rules, ..Leader::default() };
        vec![State {
            now: self.begin,
            fenced: None,
            keepers: vec![first],
            leaders: vec![leader; LEADERS],
            is_exceeded: false,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.now < self.begin + STEP * self.steps {
            actions.push(Action::Wait);
        }
        if state.fenced.is_none() && !self.is_new {
            actions.push(Action::TakeOver);
        }
        for leader in 0..LEADERS {
            actions.extend((0..state.keepers.len()).map(|keeper| Action::Ask(leader, keeper)));
            actions.extend([
                Action::Learn(leader),
                Action::Answer(leader),
                Action::AnswerFormer(leader),
                Action::Start(leader),
                Action::End(leader),
            ]);
        }
        if !self.is_new {
            actions.push(Action::Crash);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        self.carry_out(&mut next, &action)?;
        self.forget(&mut next);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LIMIT, |_, state: &State| !state.is_exceeded),
            Property::sometimes("the second keeper grants starts", |_, state: &State| {
                let mut messages = state.leaders.iter().filter_map(|leader| leader.message.as_ref());
                messages.any(|message| message.keeper == 1 && message.answer == Some(1))
            }),
        ]
    }
}

fn explore(is_new: bool, mutation: Mutation) -> impl Checker<Space> {
    let space = Space { begin: abide_clock::now() + STEP * 100, steps: if is_new { 2 } else { 3 }, is_new, mutation };
    let finish = match mutation {
        Mutation::None => HasDiscoveries::All,
        _ => HasDiscoveries::AnyFailures,
    };
    space.checker().threads(2).finish_when(finish).spawn_bfs().join()
}

#[test]
fn no_failure_lets_more_attempts_run() {
    let checker = explore(false, Mutation::None);
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn attempts_from_before_a_limit_count() {
    let checker = explore(true, Mutation::None);
    println!("{} states", checker.unique_state_count());
    checker.assert_no_discovery(LIMIT);
}

#[test]
fn each_rule_for_reports_is_necessary() {
    for (is_new, mutation) in
        [(false, Mutation::NoReports), (false, Mutation::EarlyReports), (true, Mutation::FormerRules)]
    {
        let violation = explore(is_new, mutation).discovery(LIMIT);
        assert!(violation.is_some(), "{mutation:?}");
    }
}
