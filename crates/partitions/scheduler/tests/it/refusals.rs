//! Which calls are refused.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use abide_clock::Instant;
use abide_scheduler::{Call, Limits, NewEntry, NodeLoad, Refusal, Scheduler};
use proptest::prelude::*;

use crate::leader::{Leader, at_most, concurrency_scope, first_instant, id, limits, ms};

/// Calls of one handler in steps of 100 ms.
struct Callers {
    scheduler: Scheduler,
    now: Instant,
    count: u64,
}

impl Callers {
    fn new(limits: Limits) -> Self {
        Self::on(&Arc::default(), limits, first_instant())
    }

    fn on(node: &Arc<NodeLoad>, limits: Limits, now: Instant) -> Self {
        let scheduler = Scheduler::new(limits, 1, node, now);
        Self { scheduler, now, count: 0 }
    }

    fn call(&mut self, (scope, key): Target) -> Result<u64, Refusal> {
        let handler = self.scheduler.handler("S/h");
        let admitted = self.scheduler.admit(Call { handler, scope, key, is_shared: false }, self.now)?;
        self.count += 1;
        self.scheduler.accept(id(self.count), admitted);
        Ok(self.count)
    }

    /// In each step, calls arrive and up to `served` start. Returns the step and the reason of each refusal, and the
    /// number of calls that still wait.
    fn run(&mut self, target: Target, arrivals: &[usize], served: usize) -> (Vec<(usize, Refusal)>, usize) {
        let mut waiting = VecDeque::new();
        let mut refusals = Vec::new();
        for (step, count) in arrivals.iter().enumerate() {
            self.now += ms(100);
            for _ in 0..*count {
                match self.call(target) {
                    Ok(number) => waiting.push_back(number),
                    Err(refusal) => refusals.push((step, refusal)),
                }
            }
            for number in waiting.drain(..served.min(waiting.len())) {
                self.scheduler.remove(&id(number));
            }
        }
        (refusals, waiting.len())
    }
}

/// A scope and a key.
type Target = (Option<&'static str>, Option<&'static str>);

const HANDLER: Target = (None, None);
const KEY: Target = (None, Some("k"));
const SCOPE: Target = (Some("s"), None);

fn targets() -> impl Strategy<Value = Target> {
    prop::sample::select(vec![HANDLER, KEY, SCOPE])
}

proptest! {
    #[test]
    fn a_burst_that_can_finish_within_30_seconds_is_accepted_whole(
        target in targets(),
        served in 1..20usize,
        shares in prop::collection::vec(0..100usize, 1..250),
    ) {
        let all = shares.iter().sum::<usize>().max(1);
        let arrivals: Vec<_> = shares.iter().map(|share| share * served * 299 / all).collect();
        prop_assert_eq!(Callers::new(limits()).run(target, &arrivals, served).0, []);
    }

    #[test]
    fn what_is_stuck_or_flooded_causes_no_refusal_of_others(
        stuck in prop::sample::select(vec![KEY, SCOPE]),
        other in prop::sample::select(vec![(None, Some("other")), (Some("other"), None), HANDLER]),
        flood in 10..60usize,
    ) {
        let mut callers = Callers::new(limits());
        prop_assert!(!callers.run(stuck, &[flood; 120], 0).0.is_empty());
        prop_assert_eq!(callers.run(other, &[15; 30], 5).0, []);
    }
}

#[test]
fn the_excess_of_a_lasting_overload_is_refused_and_the_queue_becomes_short() {
    let (refusals, waiting) = Callers::new(limits()).run(HANDLER, &[60; 1000], 20);
    assert_eq!(refusals[0], (149, Refusal::Handler), "30 seconds of work wait");
    assert!((39_000..40_000).contains(&refusals.len()), "{}", refusals.len());
    assert!(waiting <= 200, "{waiting}");
}

#[test]
fn a_key_that_does_not_advance_refuses_calls_after_ten_seconds() {
    let (refusals, _) = Callers::new(limits()).run(KEY, &[6; 110], 0);
    assert_eq!((refusals[0], refusals.len()), ((100, Refusal::Key), 60));
    assert_eq!(Callers::new(limits()).run(KEY, &[1; 512], 0), (vec![], 512));
}

#[test]
fn the_overload_of_a_handler_is_known_to_all_partitions_of_the_node() {
    let node = Arc::default();
    let now = first_instant();
    let [mut one, mut other] = [(); 2].map(|()| Callers::on(&node, limits(), now));
    assert!(!one.run(HANDLER, &[60; 160], 20).0.is_empty());
    other.now = one.now;
    assert_eq!(other.run(SCOPE, &[60; 5], 20).0, []);
    assert_eq!(other.run(HANDLER, &[60; 5], 20).0[0], (4, Refusal::Handler));
}

#[test]
fn a_configured_limit_refuses_after_a_second() {
    let limits = Limits { calls_min: 8, call_wait_max: ms(1000), ..limits() };
    let (refusals, _) = Callers::new(limits).run(KEY, &[6; 20], 2);
    assert_eq!(refusals[0], (14, Refusal::Key));
}

#[test]
fn a_flood_of_shared_calls_neither_refuses_nor_delays_other_keys() {
    let mut leader = Leader::new(limits());
    leader.slots = 0;
    let flood = [(); 600].map(|()| leader.call(Some("hot")).unwrap());
    leader.after(ms(11_000));
    assert_eq!(leader.call(Some("hot")), Err(Refusal::Key));
    let other = leader.call(Some("other")).unwrap();
    leader.slots = 1;
    let order = leader.drain();
    assert_eq!(order[..2], [flood[0], other]);
    assert_eq!(order[2..], flood[1..]);
    leader.check();
}

#[test]
fn a_flood_of_shared_calls_on_many_keys_overloads_their_handler() {
    let mut leader = Leader::new(limits());
    leader.slots = 0;
    (0..600).for_each(|key| _ = leader.call(Some(&key.to_string())).unwrap());
    leader.after(ms(11_000));
    assert_eq!(leader.call(Some("other")), Err(Refusal::Handler));
}

#[test]
fn a_call_whose_client_has_left_runs_as_a_send() {
    let mut leader = Leader::new(limits());
    leader.slots = 0;
    let calls = [(); 4].map(|()| leader.call(None).unwrap());
    calls[..3].iter().for_each(|number| leader.depart(*number));
    assert!(leader.scheduler.waiting_calls().eq([&id(3)]));
    leader.slots = 1;
    assert_eq!(leader.drain(), [3, 0, 1, 2]);
}

/// In steps of 100 ms, 60 calls arrive and 20 start. A call needs two steps, and its client waits for a hundred.
#[test]
fn most_starts_of_a_lasting_overload_are_for_clients_that_still_wait() {
    [None, Some("s")].into_iter().for_each(overload);
}

fn overload(scope: Option<&str>) {
    let mut leader = Leader::new(limits());
    let mut clients = BTreeMap::new();
    leader.slots = 20;
    let mut successes = [0; 6];
    for step in 0..600 {
        for _ in 0..60 {
            clients.extend(leader.call_in(scope, None).ok().map(|number| (number, step + 100)));
        }
        for (number, _) in clients.extract_if(.., |_, leaves| *leaves <= step) {
            leader.depart(number);
        }
        for number in leader.after(ms(100)) {
            let is_in_time = clients.remove(&number).is_some_and(|deadline| step + 2 < deadline);
            successes[step / 100] += usize::from(is_in_time);
            leader.end(number);
        }
    }
    assert!(successes.iter().all(|count| *count >= 1600), "{successes:?}");
    // The others still run.
    leader.after(ms(2000));
    leader.drain();
    assert!(leader.open.is_empty());
    leader.check();
}

#[test]
fn calls_that_wait_for_a_rule_are_not_an_overload() {
    let mut leader = Leader::new(limits());
    leader.set_rules(&[("s/*", at_most(1))]);
    let handler = leader.scheduler.handler("S/h");
    for (number, reference, counts) in [(1, "s/a/x", false), (2, "other/a", true)] {
        let concurrency_scope = concurrency_scope(reference);
        let call = Call { handler, scope: Some(&concurrency_scope.scope), key: None, is_shared: false };
        let admitted = leader.scheduler.admit(call, leader.now).unwrap();
        leader.scheduler.accept(id(number), admitted);
        leader.scheduler.add(NewEntry {
            id: id(number),
            age: number,
            handler,
            concurrency_scope: Some(concurrency_scope),
            tenant: String::new(),
            subjects: Vec::new(),
            is_cancelled: false,
            is_awaited: false,
            has_run: false,
        });
        leader.scheduler.enqueue(&id(number));
        assert_eq!(leader.scheduler.waiting_calls().any(|waiting| *waiting == id(number)), counts);
    }
}
