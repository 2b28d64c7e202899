#![allow(clippy::unwrap_used, reason = "tests")]

use std::num::NonZeroU32;

use abide_schema::{Limits, Precondition, RuleChange};
use abide_types::{ConcurrencyScope, PartitionKey};
use proptest::prelude::*;

use super::*;

fn book(rules: &[(&str, u32)]) -> Arc<RuleBook> {
    let changes: Vec<_> = rules
        .iter()
        .map(|(pattern, limit)| RuleChange {
            pattern: pattern.parse().unwrap(),
            limits: Limits {
                concurrency: NonZeroU32::new(*limit),
                ..Limits::default()
            },
            description: None,
            disabled: false,
            precondition: Precondition::None,
        })
        .collect();
    Arc::new(RuleBook::default().with(&changes, Timestamp(0)).unwrap())
}

fn limit(book: &RuleBook, level: &str) -> u32 {
    let rule = book.rule(level);
    let limit = rule.and_then(|(_, rule)| rule.limits.concurrency);
    limit.map_or(u32::MAX, NonZeroU32::get)
}

fn set_book(queues: &mut Queues, book: Arc<RuleBook>) {
    queues.set_book(book, abide_clock::now(), Timestamp(0));
}

fn queue(service: &str, reference: &str) -> Arc<Queue> {
    let (scope, key) = match reference.split_once('/') {
        Some((scope, key)) => (scope, Some(key.to_owned())),
        None => (reference, None),
    };
    let flow = ConcurrencyScope {
        scope: scope.to_owned(),
        limit_key: key,
    };
    Arc::new(Queue::new(service.to_owned(), Some(flow), Vec::new()))
}

fn id(number: u64) -> InvocationId {
    InvocationId::new(PartitionKey(0), u128::from(number).to_be_bytes())
}

fn number(id: InvocationId) -> u64 {
    u128::from_be_bytes(id.uuid()) as u64
}

/// What may start now, in order.
fn start(queues: &mut Queues) -> Vec<u64> {
    std::iter::from_fn(|| queues.pop(abide_clock::now(), |_| true).map(number)).collect()
}

#[test]
fn only_its_own_rules_and_its_pause_restrict_a_queue() {
    let mut queues = Queues::new(abide_clock::now());
    set_book(&mut queues, book(&[("s/*", 1)]));
    assert!(queues.is_restricted(&queue("svc", "s/a/x")));
    let other = queue("svc", "other/a");
    assert!(!queues.is_restricted(&other));
    queues.pause(other.id().unwrap(), true, abide_clock::now());
    assert!(queues.is_restricted(&other));
}

#[test]
fn no_more_run_than_the_deepest_and_the_widest_level_allow() {
    let mut queues = Queues::new(abide_clock::now());
    set_book(
        &mut queues,
        book(&[("s", 3), ("s/*", 2), ("s/a", 1), ("s/*/*", 1)]),
    );
    let references = ["s/a", "s/a", "s/b", "s/b/x", "s/b/x", "s/b", "s/c", "s"];
    for (number, reference) in references.into_iter().enumerate() {
        queues.push(
            &queue("svc", reference),
            1,
            id(number as u64),
            abide_clock::now(),
        );
    }
    assert_eq!(start(&mut queues), [0, 2, 3]);
    let blocked: std::collections::BTreeMap<_, _> = queues
        .level_states(&|_| 0, abide_clock::now())
        .into_iter()
        .map(|level| (level.name, level.blocked))
        .collect();
    assert_eq!(
        blocked.into_iter().collect::<Vec<_>>(),
        [
            ("s".to_owned(), 2),
            ("s/a".to_owned(), 1),
            ("s/b".to_owned(), 1),
            ("s/b/x".to_owned(), 1)
        ]
    );

    queues.release(&queue("svc", "s/a"), abide_clock::now());
    assert_eq!(start(&mut queues), [6], "c waited for the scope longest");
    queues.release(&queue("svc", "s/c"), abide_clock::now());
    assert_eq!(start(&mut queues), [7], "then who has no limit key");
    queues.release(&queue("svc", "s"), abide_clock::now());
    assert_eq!(start(&mut queues), [1]);
    queues.release(&queue("svc", "s/b"), abide_clock::now());
    queues.release(&queue("svc", "s/b/x"), abide_clock::now());
    assert_eq!(start(&mut queues).len(), 2);
}

#[test]
fn the_oldest_of_a_queue_goes_first_and_queues_take_turns() {
    let mut queues = Queues::new(abide_clock::now());
    set_book(&mut queues, book(&[("s", 1)]));
    let (one, two) = (queue("one", "s"), queue("two", "s"));
    for number in [5, 3, 4] {
        queues.push(&one, number, id(number), abide_clock::now());
    }
    queues.push(&two, 9, id(9), abide_clock::now());
    let mut order = Vec::new();
    while let Some(next) = queues.pop(abide_clock::now(), |_| true) {
        assert!(
            queues.pop(abide_clock::now(), |_| true).is_none(),
            "one at a time"
        );
        order.push(number(next));
        queues.release(
            if number(next) == 9 { &two } else { &one },
            abide_clock::now(),
        );
    }
    assert_eq!(order, [3, 9, 4, 5]);
    assert_eq!(queues.levels.len(), 0);
    assert_eq!(queues.queues.len(), 0);
}

#[test]
fn new_rules_count_at_once() {
    let mut queues = Queues::new(abide_clock::now());
    let queue = queue("svc", "s");
    set_book(&mut queues, book(&[("*", 1)]));
    for number in 0..6 {
        queues.push(&queue, number, id(number), abide_clock::now());
    }
    assert_eq!(start(&mut queues), [0]);
    set_book(&mut queues, book(&[("*", 1), ("s", 3)]));
    assert_eq!(start(&mut queues), [1, 2]);
    set_book(&mut queues, book(&[("s", 2)]));
    queues.release(&queue, abide_clock::now());
    assert_eq!(start(&mut queues), [0; 0], "still as many as allowed");
    set_book(&mut queues, book(&[]));
    assert_eq!(start(&mut queues), [3, 4, 5]);
}

#[test]
fn a_paused_queue_starts_nothing() {
    let mut queues = Queues::new(abide_clock::now());
    let (one, two) = (queue("one", "s"), queue("two", "s"));
    queues.pause(one.id().unwrap(), true, abide_clock::now());
    queues.push(&one, 0, id(0), abide_clock::now());
    queues.push(&two, 1, id(1), abide_clock::now());
    assert_eq!(start(&mut queues), [1]);
    assert!(queues.is_paused(&one));
    queues.pause(one.id().unwrap(), false, abide_clock::now());
    assert_eq!(start(&mut queues), [0]);
}

/// A rule book with one rule.
fn rule(pattern: &str, limits: Limits) -> Arc<RuleBook> {
    let change = RuleChange {
        pattern: pattern.parse().unwrap(),
        limits,
        description: None,
        disabled: false,
        precondition: Precondition::None,
    };
    Arc::new(RuleBook::default().with(&[change], Timestamp(0)).unwrap())
}

#[test]
fn a_paused_or_closed_service_starts_nothing() {
    let begun = abide_clock::now();
    let after = |millis| begun + Duration::from_millis(millis);
    let mut queues = Queues::new(begun);
    let service = Arc::new(Queue::new(
        "S".to_owned(),
        None,
        vec!["service:S".to_owned()],
    ));
    let pop = |queues: &mut Queues, now| queues.pop(now, |_| true).map(number);
    let paused = Limits {
        paused: true,
        ..Limits::default()
    };
    queues.set_book(rule("service:S", paused), begun, Timestamp(1_000));
    queues.push(&service, 1, id(1), begun);
    queues.push(&service, 2, id(2), begun);
    assert_eq!(pop(&mut queues, after(5)), None);
    assert_eq!(queues.blocking_rule(&service).as_deref(), Some("service:S"));

    let closed = Limits {
        closed_until: Some(1_070),
        ..Limits::default()
    };
    queues.set_book(rule("service:S", closed), after(10), Timestamp(1_010));
    assert_eq!(pop(&mut queues, after(69)), None);
    assert_eq!(queues.next_wake(), Some(after(70)));
    queues.wake(after(70));
    assert_eq!(pop(&mut queues, after(70)), Some(1));
    assert_eq!(pop(&mut queues, after(70)), Some(2));
    queues.release(&service, after(80));
    queues.release(&service, after(80));
    assert!(queues.levels.is_empty() && queues.next_wake().is_none());
}

#[test]
fn a_pause_ends_at_its_date_whichever_way_the_clock_jumps() {
    let begun = abide_clock::now();
    let later = begun + Duration::from_secs(2);
    let mut queues = Queues::new(begun);
    let closed = Limits {
        closed_until: Some(10_000),
        ..Limits::default()
    };
    queues.set_book(rule("s", closed), begun, Timestamp(9_000));
    queues.push(&queue("svc", "s"), 1, id(1), begun);
    assert_eq!(queues.pop(begun, |_| true), None);
    queues.set_time(begun, Timestamp(1_000));
    queues.wake(later);
    assert_eq!(queues.pop(later, |_| true), None);
    assert_eq!(queues.next_wake(), Some(begun + Duration::from_secs(9)));
    queues.set_time(later, Timestamp(10_000));
    assert_eq!(queues.pop(later, |_| true), Some(id(1)));
}

#[test]
fn cancelled_invocations_pass_a_pause_but_no_other_limit() {
    let mut queues = Queues::new(abide_clock::now());
    let limits = Limits {
        paused: true,
        concurrency: NonZeroU32::new(1),
        ..Limits::default()
    };
    set_book(&mut queues, rule("key:S/k", limits));
    let subjects = vec!["key:S/k".to_owned()];
    let normal = Arc::new(Queue::new("S".to_owned(), None, subjects));
    let cancelled = Arc::new((*normal).clone().with_cancelled(true));
    for (queue, number) in [(&normal, 1), (&cancelled, 2), (&cancelled, 3)] {
        queues.push(queue, number, id(number), abide_clock::now());
    }
    assert_eq!(start(&mut queues), [2]);
    queues.release(&cancelled, abide_clock::now());
    assert_eq!(start(&mut queues), [3]);
    queues.release(&cancelled, abide_clock::now());
    assert_eq!(start(&mut queues), [0; 0]);

    // Killed while it waits.
    queues.remove(&normal, 1, id(1));
    set_book(&mut queues, book(&[]));
    assert_eq!(start(&mut queues), [0; 0]);
    assert!(queues.levels.is_empty() && queues.queues.is_empty());
}

#[test]
fn a_rate_spaces_starts_and_returned_starts_do_not_count() {
    let begun = abide_clock::now();
    let after = |millis| begun + Duration::from_millis(millis);
    let mut queues = Queues::new(begun);
    let limits = Limits {
        rate: Some("10/s".parse().unwrap()),
        burst: NonZeroU32::new(2),
        ..Limits::default()
    };
    queues.set_book(rule("s", limits), begun, Timestamp(0));
    let queue = queue("svc", "s");
    for number in 0..9 {
        queues.push(&queue, number, id(number), after(1_000));
    }
    let mut starts = Vec::new();
    let mut now = after(1_000);
    while starts.len() < 5 {
        queues.wake(now);
        while queues.pop(now, |_| true).is_some() {
            starts.push((now - begun).as_millis());
            if starts.len() == 3 {
                queues.give_back(&queue, now);
            }
        }
        now = queues.next_wake().unwrap();
    }
    assert_eq!(starts, [1_000, 1_000, 1_100, 1_100, 1_200]);
}

#[test]
fn a_priority_is_a_head_start() {
    let begun = abide_clock::now() + Duration::from_secs(60);
    let after = |seconds| begun + Duration::from_secs(seconds);
    let mut queues = Queues::new(begun);
    let limits = Limits {
        priority: 10,
        ..Limits::default()
    };
    queues.set_book(rule("vip", limits), begun, Timestamp(0));
    let (normal, vip) = (queue("svc", "normal"), queue("svc", "vip"));
    queues.push(&normal, 0, id(0), begun);
    queues.push(&vip, 1, id(1), after(9));
    queues.push(&vip, 2, id(2), after(9));
    queues.push(&vip, 3, id(3), after(9));
    let mut order = Vec::new();
    for seconds in [9, 11, 12, 13] {
        order.extend(queues.pop(after(seconds), |_| true).map(number));
    }
    assert_eq!(
        order,
        [1, 2, 0, 3],
        "after ten seconds, the others are first"
    );
}

proptest! {
    /// Whatever comes and goes: no level is above its limit, and nothing waits that could start.
    #[test]
    fn limits_hold_and_nobody_is_forgotten(steps in prop::collection::vec((0..4u8, 0..6usize, 0..4usize), 1..200)) {
        const REFERENCES: [&str; 6] = ["s", "s/a", "s/a/x", "s/b", "t/a", "t"];
        let books = [
            book(&[("s", 2), ("*/a", 1)]),
            book(&[("*", 1), ("s", 3), ("s/*", 2), ("s/a/*", 1)]),
            book(&[]),
            book(&[("*/*", 1)]),
        ];
        let mut queues = Queues::new(abide_clock::now());
        let mut rules = books[2].clone();
        let mut waiting: Vec<(Arc<Queue>, u64)> = Vec::new();
        let mut running: Vec<Arc<Queue>> = Vec::new();
        for (number, (step, which, other)) in steps.into_iter().enumerate() {
            let number = number as u64;
            match step {
                0 => {
                    let queue = queue("svc", REFERENCES[which]);
                    queues.push(&queue, number, id(number), abide_clock::now());
                    waiting.push((queue, number));
                }
                1 if !running.is_empty() => {
                    let queue = running.swap_remove(which % running.len());
                    queues.release(&queue, abide_clock::now());
                }
                2 => {
                    rules = books[other].clone();
                    set_book(&mut queues, rules.clone());
                }
                3 if !waiting.is_empty() => {
                    let (queue, number) = waiting.swap_remove(which % waiting.len());
                    queues.remove(&queue, number, id(number));
                }
                _ => {}
            }
            let before = count(&running);
            for started in start(&mut queues) {
                let place = waiting.iter().position(|(_, waits)| *waits == started).unwrap();
                running.push(waiting.swap_remove(place).0);
            }
            let after = count(&running);
            for (level, running) in &after {
                // A limit that came down may be exceeded by what ran before.
                let limit = limit(&rules, level);
                prop_assert!(*running <= limit || before.get(level) == Some(running), "{level}");
            }
            for (queue, _) in &waiting {
                let has_room = |level: &String| {
                    let limit = limit(&rules, level);
                    after.get(level).copied().unwrap_or(0) < limit
                };
                prop_assert!(!queue.levels.iter().all(has_room), "{:?} waits for nothing", queue.flow);
            }
        }
    }
}

fn count(running: &[Arc<Queue>]) -> HashMap<String, u32> {
    let mut counts = HashMap::default();
    for level in running.iter().flat_map(|queue| &queue.levels) {
        *counts.entry(level.clone()).or_default() += 1;
    }
    counts
}
