//! Leaders and their keeper. Time passes in milliseconds, and each message takes one.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use abide_clock::Instant;
use abide_scheduler::keeper::{Grant, Keeper, LEASES, LimitedSubject, Need};
use abide_schema::Limits;
use abide_types::PartitionId;
use proptest::prelude::*;

use crate::leader::{Leader, at_most, first_instant, limits, ms};

const SUBJECT: &str = "service:S";

enum Message {
    Ask(u64, Need),
    Answer(usize, u64, Grant),
    AskNow(usize),
}

struct Cluster {
    limits: Limits,
    keeper: Keeper,
    leaders: Vec<Leader>,
    now: Instant,
    /// How long an attempt runs, in milliseconds.
    duration: u64,
    /// The leaders whose program does not know standing grants.
    old: Range<u16>,
    network: Vec<Message>,
    /// The running attempts: their ends, leaders and invocations.
    running: VecDeque<(Instant, usize, u64)>,
    /// The time and the leader of each start.
    starts: Vec<(Instant, usize)>,
    requests: u64,
    messages: usize,
}

impl Cluster {
    fn new(leaders: usize, limits_of_rule: Limits) -> Self {
        let begun = first_instant();
        let leader = |_| {
            let mut leader = Leader::on(&Arc::default(), limits(), begun);
            leader.set_rules(&[(SUBJECT, limits_of_rule.clone())]);
            leader
        };
        Self {
            leaders: (0..leaders).map(leader).collect(),
            limits: limits_of_rule,
            keeper: Keeper::new(LEASES, begun, begun),
            now: begun + ms(60_000),
            duration: 5,
            old: 0..0,
            network: Vec::new(),
            running: VecDeque::new(),
            starts: Vec::new(),
            requests: 0,
            messages: 0,
        }
    }

    /// Lets `millis` pass. `calls` maps a millisecond and a leader to the number of new invocations.
    fn run(&mut self, millis: u64, calls: impl Fn(u64, usize) -> usize) {
        for milli in 0..millis {
            self.now += ms(1);
            for leader in &mut self.leaders {
                leader.now = self.now;
                leader.scheduler.wake(false, self.now);
            }
            while let Some((_, leader, number)) = self.running.pop_front_if(|(ends_at, ..)| *ends_at <= self.now) {
                self.leaders[leader].end(number);
            }
            for message in std::mem::take(&mut self.network) {
                self.deliver(message);
            }
            for index in 0..self.leaders.len() {
                self.pass(index, calls(milli, index));
            }
            let limit = self.limits.concurrency.map_or(u32::MAX, Into::into);
            assert!(self.running.len() <= limit as usize, "too many run");
        }
    }

    fn deliver(&mut self, message: Message) {
        self.messages += 1;
        let now = self.now;
        match message {
            Message::Ask(number, mut need) => {
                need.standing.take_if(|_| self.old.contains(&need.from.0));
                self.keeper.confirm(now);
                let (grant, next) = self.keeper.answer(LimitedSubject::named(SUBJECT, &self.limits), need, true, now);
                let next = next.into_iter().map(|to| Message::AskNow(to.0.into()));
                self.network.extend(next);
                self.network.push(Message::Answer(need.from.0.into(), number, grant));
            }
            Message::Answer(to, number, grant) => {
                self.leaders[to].scheduler.grant(number, (SUBJECT, grant), LEASES.start, now);
            }
            Message::AskNow(to) => self.leaders[to].scheduler.ask_now(SUBJECT, now),
        }
    }

    fn pass(&mut self, index: usize, calls: usize) {
        let leader = &mut self.leaders[index];
        let now = self.now;
        (0..calls).for_each(|_| _ = leader.send("S/h for service:S"));
        for number in leader.start() {
            self.running.push_back((now + ms(self.duration), index, number));
            self.starts.push((now, index));
        }
        leader.scheduler.check_invariants();
        if leader.scheduler.wants_to_ask() {
            self.requests += 1;
            let request = (PartitionId(index as u16), self.requests);
            let asked = leader.scheduler.ask_keeper(request, false, now, now + ms(200));
            let asked = asked.into_iter().map(|(_, need)| need);
            self.network.extend(asked.map(|need| Message::Ask(request.1, need)));
        }
    }

    fn starts_of(&self, leader: usize) -> usize {
        self.starts.iter().filter(|(_, started_by, ..)| *started_by == leader).count()
    }

    fn open(&self) -> usize {
        self.leaders.iter().map(|leader| leader.open.len()).sum()
    }
}

fn rate(rate: &str, limits: Limits) -> Limits {
    Limits { rate: Some(rate.parse().unwrap()), ..limits }
}

#[test]
fn a_limit_that_does_not_bind_costs_as_few_messages_for_ten_times_the_calls() {
    const LEADERS: usize = 3;
    const LEASES_PASSED: usize = 20;
    let rules = [rate("100000/s", Limits::default()), at_most(1000), rate("100000/s", at_most(1000))];
    for rule in rules {
        // 200 and 2,000 calls a second for each leader.
        for (calls, every) in [(1, 5), (2, 1)] {
            let load = |milli: u64, _| {
                if milli.is_multiple_of(every) { calls } else { 0 }
            };
            let mut cluster = Cluster::new(LEADERS, rule.clone());
            cluster.run(500, load);
            cluster.messages = 0;
            cluster.run(100 * LEASES_PASSED as u64, load);
            let messages = cluster.messages;
            assert!(
                messages <= 4 * LEADERS * (LEASES_PASSED + 1),
                "{messages} messages for {calls} in {every} ms: {rule:?}"
            );
            assert!(cluster.open() <= LEADERS * calls * 12, "nothing piles up");
        }
    }
}

#[test]
fn leaders_fall_silent_and_forget_a_subject_that_is_not_in_use() {
    let mut cluster = Cluster::new(2, rate("100000/s", at_most(1000)));
    cluster.run(300, |_, _| 1);
    cluster.run(500, |_, _| 0);
    cluster.messages = 0;
    cluster.run(1000, |_, _| 0);
    assert_eq!((cluster.messages, cluster.open()), (0, 0));
    for leader in &cluster.leaders {
        assert_eq!(leader.scheduler.next_wake(), None);
    }
}

#[test]
fn a_leader_that_waits_gets_the_places_of_an_unused_standing_grant_before_it_expires() {
    let mut cluster = Cluster::new(2, at_most(16));
    cluster.run(20, |_, leader| usize::from(leader == 0));
    cluster.run(15, |_, _| 0);
    assert_eq!(cluster.open(), 0);
    cluster.duration = 1000;
    cluster.run(20, |milli, leader| if milli == 0 { 16 * leader } else { 0 });
    assert_eq!(cluster.starts_of(1), 16);
}

#[test]
fn a_binding_limit_is_used_as_fully_and_fairly_as_without_standing_grants() {
    for rule in [rate("500/s", Limits::default()), at_most(12)] {
        let starts = |old| {
            let mut cluster = Cluster::new(3, rule.clone());
            cluster.old = old;
            cluster.duration = 20;
            // A light load earns standing grants.
            cluster.run(300, |milli, _| usize::from(milli.is_multiple_of(20)));
            cluster.starts.clear();
            cluster.run(1000, |milli, _| usize::from(milli.is_multiple_of(2)));
            [0, 1, 2].map(|leader| cluster.starts_of(leader))
        };
        let without: usize = starts(0..3).iter().sum();
        for with in [starts(0..0), starts(0..1)] {
            let sum: usize = with.iter().sum();
            assert!(without * 95 / 100 <= sum, "{with:?} of {without}");
            assert!(with.iter().all(|count| sum / 4 <= *count), "{with:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn standing_grants_never_exceed_a_limit(
        concurrency in 2..40u32,
        old in 0..2u16,
        duration in 1..30u64,
        phases in prop::collection::vec((1..150u64, [1..60u64, 1..60u64, 1..60u64]), 1..8),
    ) {
        let mut cluster = Cluster::new(3, rate("200/s", at_most(concurrency)));
        cluster.old = 0..old;
        cluster.duration = duration;
        for (millis, every) in phases {
            cluster.run(millis, |milli, leader| usize::from(milli.is_multiple_of(every[leader])));
        }
        // One start in 5 ms, and a burst of 40.
        for (first, (from, _)) in cluster.starts.iter().enumerate() {
            for (further, (to, _)) in cluster.starts[first..].iter().enumerate() {
                prop_assert!((further as u128) < 40 + (*to - *from).as_millis().div_ceil(5));
            }
        }
    }
}
