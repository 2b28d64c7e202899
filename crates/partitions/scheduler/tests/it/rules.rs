//! Pauses, limits, rates and priorities.

use std::num::NonZeroU32;

use abide_scheduler::Blocked;
use abide_schema::{Limits, PauseMark};
use abide_types::{PartitionId, Timestamp};

use crate::leader::{Leader, at_most, concurrency_scope, id, limits, ms};

const NONE: [u64; 0] = [];

fn leader(rules: &[(&str, Limits)]) -> Leader {
    let mut leader = Leader::new(limits());
    leader.set_rules(rules);
    leader
}

fn paused() -> Limits {
    Limits { paused: true, ..Limits::default() }
}

fn closed_until(millis: u64) -> Limits {
    Limits { closed_until: Some(millis), ..Limits::default() }
}

fn assert_all_forgotten(leader: &Leader) {
    let report = leader.scheduler.report(PartitionId(0), leader.now);
    assert_eq!((report.levels, report.queues), (vec![], vec![]));
    assert_eq!(leader.scheduler.next_wake(), None);
}

#[test]
fn no_more_run_than_the_deepest_and_the_widest_level_allow() {
    let rules = [("s", 3), ("s/*", 2), ("s/a", 1), ("s/*/*", 1)];
    let mut leader = leader(&rules.map(|(pattern, count)| (pattern, at_most(count))));
    for reference in ["s/a", "s/a", "s/b", "s/b/x", "s/b/x", "s/b", "s/c", "s"] {
        leader.send(&format!("S/h in {reference}"));
    }
    assert_eq!(leader.start(), [0, 2, 3]);
    let levels = leader.scheduler.report(PartitionId(0), leader.now).levels;
    let mut blocked: Vec<_> = levels.iter().map(|level| (&*level.name, level.blocked)).collect();
    blocked.sort_unstable();
    assert_eq!(blocked, [("s", 2), ("s/a", 1), ("s/b", 1), ("s/b/x", 1)]);
    leader.end(0);
    assert_eq!(leader.start(), [6], "c waited for the scope longest");
    leader.end(6);
    assert_eq!(leader.start(), [7], "then who has no limit key");
    leader.end(7);
    assert_eq!(leader.start(), [1]);
    leader.end(2);
    leader.end(3);
    assert_eq!(leader.start().len(), 2);
}

#[test]
fn the_oldest_of_a_service_goes_first_and_services_take_turns() {
    let mut leader = leader(&[("s", at_most(1))]);
    for target in ["One/h in s", "One/h in s", "One/h in s", "Two/h in s"] {
        leader.send(target);
    }
    assert_eq!(leader.drain(), [0, 3, 1, 2]);
    assert_all_forgotten(&leader);
}

#[test]
fn only_a_limited_scope_keeps_its_order_across_handlers_and_calls() {
    for (pattern, order) in [("s", [0, 1, 2, 3, 4]), ("other", [0, 3, 4, 1, 2])] {
        let mut leader = leader(&[(pattern, at_most(1))]);
        leader.slots = 1;
        for handler in ["a", "a", "a", "b", "a"] {
            leader.send(&format!("S/{handler} in s"));
        }
        leader.set_awaited(4, true);
        assert_eq!(leader.drain(), order, "{pattern}");
    }
}

#[test]
fn new_rules_count_at_once() {
    let mut leader = leader(&[("*", at_most(1))]);
    (0..6).for_each(|_| _ = leader.send("S/h in s"));
    assert_eq!(leader.start(), [0]);
    leader.set_rules(&[("*", at_most(1)), ("s", at_most(3))]);
    assert_eq!(leader.start(), [1, 2]);
    leader.set_rules(&[("s", at_most(2))]);
    leader.end(0);
    assert_eq!(leader.start(), NONE, "still as many as allowed");
    leader.set_rules(&[]);
    assert_eq!(leader.start(), [3, 4, 5]);
}

#[test]
fn a_paused_queue_starts_nothing() {
    let mut leader = leader(&[]);
    let queue = concurrency_scope("s").queue("One");
    leader.scheduler.pause_queue(queue, true);
    leader.send("One/h in s");
    leader.send("Two/h in s");
    assert_eq!(leader.start(), [1]);
    assert_eq!(leader.why(0), Some(Blocked::QueuePaused));
    leader.scheduler.pause_queue(queue, false);
    assert_eq!(leader.start(), [0]);
}

#[test]
fn a_paused_or_closed_service_starts_nothing() {
    let mut leader = leader(&[("service:S", paused())]);
    (0..2).for_each(|_| _ = leader.send("S/h for service:S"));
    assert_eq!(leader.after(ms(10)), NONE);
    let rule = leader.scheduler.why(&id(1)).unwrap().rule;
    assert_eq!(rule.as_deref(), Some("service:S"));
    leader.set_rules(&[("service:S", closed_until(70))]);
    assert_eq!(leader.after(ms(59)), NONE);
    assert_eq!(leader.scheduler.next_wake(), Some(leader.now + ms(1)));
    assert_eq!(leader.after(ms(1)), [0, 1]);
    leader.drain();
    assert_all_forgotten(&leader);
}

#[test]
fn a_pause_ends_at_its_date_whichever_way_the_clock_jumps() {
    let mut leader = leader(&[("s", closed_until(10_000))]);
    leader.send("S/h in s");
    assert_eq!(leader.after(ms(9000)), NONE);
    leader.scheduler.set_time(leader.now, Timestamp(1000));
    assert_eq!(leader.after(ms(2000)), NONE);
    assert_eq!(leader.scheduler.next_wake(), Some(leader.now + ms(7000)));
    leader.scheduler.set_time(leader.now, Timestamp(10_000));
    assert_eq!(leader.start(), [0]);
}

#[test]
fn cancelled_invocations_pass_a_pause_but_no_other_limit() {
    let limits = Limits { paused: true, ..at_most(1) };
    let mut leader = leader(&[("key:S/k", limits)]);
    (0..3).for_each(|_| _ = leader.send("S/h for key:S/k"));
    leader.cancel(1);
    leader.cancel(2);
    assert_eq!(leader.start(), [1]);
    assert_eq!(leader.drain(), [2]);
    // Killed while it waits.
    leader.end(0);
    assert_all_forgotten(&leader);
}

#[test]
fn a_rate_spaces_starts_and_returned_starts_do_not_count() {
    let limits = Limits { rate: Some("10/s".parse().unwrap()), burst: NonZeroU32::new(2), ..Limits::default() };
    let mut leader = leader(&[("key:S/k", limits)]);
    (0..9).for_each(|_| _ = leader.send("S/h for key:S/k"));
    leader.now += ms(1000);
    assert_eq!(leader.scheduler.next(leader.now), Some(id(0)));
    assert!(!leader.scheduler.confirm(&id(0), Vec::new()));
    leader.end(0);
    assert_eq!(leader.start(), [1, 2]);
    for next in [3, 4] {
        assert_eq!(leader.scheduler.next_wake(), Some(leader.now + ms(100)));
        assert_eq!(leader.after(ms(100)), [next]);
    }
}

const HOUR_MS: u64 = 3_600_000;

fn three_a_day() -> Limits {
    Limits { rate: Some("3/day".parse().unwrap()), burst: NonZeroU32::new(3), ..Limits::default() }
}

#[test]
fn under_a_wildcard_each_subject_has_its_burst_a_second_after_a_takeover() {
    let cases = [
        ("key:S/*", "S/h for key:S/k"),
        ("key:S/*", "S/h for key:S/*"),
        ("key:S@s/*", "S/h for key:S@s/k"),
        ("*", "S/h in s"),
        ("s/*", "S/h in s/a"),
        ("*/a", "S/h in s/a"),
    ];
    for (pattern, target) in cases {
        let mut leader = leader(&[(pattern, three_a_day())]);
        (0..5).for_each(|_| _ = leader.send(target));
        assert_eq!(leader.after(ms(999)), NONE, "{pattern}");
        assert_eq!(leader.after(ms(1)), [0, 1, 2], "{pattern}");
        assert_eq!(leader.after(ms(8 * HOUR_MS - 1)), NONE, "{pattern}");
        assert_eq!(leader.after(ms(1)), [3], "{pattern}");
    }
}

#[test]
fn a_fast_rate_under_a_wildcard_does_not_pause_after_a_takeover() {
    let limits = Limits { rate: Some("10/s".parse().unwrap()), burst: NonZeroU32::new(50), ..Limits::default() };
    let mut leader = leader(&[("*", limits)]);
    (0..3).for_each(|_| _ = leader.send("S/h in s"));
    assert_eq!(leader.after(ms(200)), [0, 1]);
}

#[test]
fn a_named_subject_waits_one_interval_after_a_takeover_however_often_other_rules_change() {
    // Only a whole key can be a wildcard.
    let rule = ("key:S/files/*", three_a_day());
    let mut leader = leader(std::slice::from_ref(&rule));
    (0..2).for_each(|_| _ = leader.send("S/h for key:S/files/*"));
    for hour in 1..8 {
        assert_eq!(leader.after(ms(HOUR_MS)), NONE);
        leader.set_rules(&[rule.clone(), ("other", at_most(hour))]);
    }
    assert_eq!(leader.after(ms(HOUR_MS)), [0]);
}

#[test]
fn a_rate_that_is_newer_than_the_takeover_begins_with_its_burst() {
    let rule = ("key:S/k", three_a_day());
    for earlier_books in [vec![vec![]], vec![vec![("key:S/k", at_most(9))]], vec![vec![rule.clone()], vec![]]] {
        let mut leader = leader(&earlier_books[0]);
        earlier_books.iter().for_each(|book| leader.set_rules(book));
        leader.set_rules(std::slice::from_ref(&rule));
        (0..5).for_each(|_| _ = leader.send("S/h for key:S/k"));
        assert_eq!(leader.after(ms(1)), [0, 1, 2], "{earlier_books:?}");
        assert_eq!(leader.after(ms(HOUR_MS)), NONE, "{earlier_books:?}");
    }
}

fn inheriting(pause: Limits) -> Limits {
    Limits { pause_mark: Some(PauseMark::Inherits), ..pause }
}

/// A wider pattern, a narrower one, and an invocation that both match.
const NESTED_PATTERNS: [(&str, &str, &str); 6] = [
    ("*", "s", "S/h in s"),
    ("s/*", "s/a", "S/h in s/a"),
    ("*/a", "s/*", "S/h in s/a"),
    ("*/*/*", "*/a/x", "S/h in s/a/x"),
    ("key:S/*", "key:S/k", "S/h for key:S/k"),
    ("key:S@s/*", "key:S@s/k", "S/h for key:S@s/k"),
];

#[test]
fn the_wider_limit_applies_after_a_timed_pause_and_can_still_change() {
    for (wider, narrower, target) in NESTED_PATTERNS {
        let pause = (narrower, inheriting(closed_until(3000)));
        let mut leader = leader(&[(wider, at_most(1)), pause.clone()]);
        let rule_of_last = |leader: &Leader| leader.scheduler.why(&id(3)).unwrap().rule.unwrap();
        (0..4).for_each(|_| _ = leader.send(target));
        assert_eq!(leader.start(), NONE, "{narrower}");
        assert_eq!(rule_of_last(&leader), narrower);

        leader.set_rules(&[(wider, at_most(2)), pause.clone()]);
        assert_eq!(leader.after(ms(2999)), NONE, "{narrower}");
        assert_eq!(leader.after(ms(1)), [0, 1], "{narrower}");
        assert_eq!(rule_of_last(&leader), wider);

        leader.set_rules(&[(wider, paused()), pause.clone()]);
        assert_eq!(leader.start(), NONE, "{narrower}");
        leader.set_rules(&[(wider, at_most(3)), pause]);
        assert_eq!(leader.start(), [2], "{narrower}");
    }
}

#[test]
fn a_pause_neither_refills_nor_empties_a_quota() {
    for (wider, narrower, target) in NESTED_PATTERNS {
        for used in 0..=3 {
            let mut leader = leader(&[(wider, three_a_day())]);
            leader.after(ms(1000));
            (0..used).for_each(|_| _ = leader.send(target));
            assert_eq!(leader.drain().len(), used);

            leader.set_rules(&[(wider, three_a_day()), (narrower, inheriting(paused()))]);
            (0..4).for_each(|_| _ = leader.send(target));
            assert_eq!(leader.after(ms(5000)), NONE, "{narrower}");
            leader.set_rules(&[(wider, three_a_day())]);
            assert_eq!(leader.start().len(), 3 - used, "{narrower}");
        }
    }
}

#[test]
fn a_priority_is_a_head_start() {
    let limits = Limits { priority: 10, ..Limits::default() };
    let mut leader = leader(&[("vip", limits)]);
    leader.slots = 0;
    leader.send("S/h in normal");
    leader.after(ms(9000));
    (0..3).for_each(|_| _ = leader.send("S/h in vip"));
    let order = [0, 2000, 1000, 1000].map(|millis| {
        leader.slots += 1;
        leader.after(ms(millis))[0]
    });
    assert_eq!(order, [1, 2, 0, 3], "after ten seconds, the others are first");
}

#[test]
fn only_an_attempt_under_a_limit_on_concurrency_has_to_yield_to_its_callees() {
    let rate = Limits { rate: Some("10/s".parse().unwrap()), ..Limits::default() };
    let mut leader = leader(&[("few/*", at_most(1)), ("slow", rate)]);
    let targets = ["S/h in few/a", "S/h in slow", "S/h"].map(|target| leader.send(target));
    leader.after(ms(1000));
    let yields = targets.map(|number| leader.scheduler.limited_place(&id(number)).is_some());
    assert_eq!(yields, [true, false, false]);
}

#[test]
fn a_place_is_needed_only_while_the_limit_keeps_an_invocation_waiting() {
    let mut leader = leader(&[("few", at_most(2))]);
    let [first, _] = ["S/h in few"; 2].map(|target| leader.send(target));
    leader.after(ms(1000));
    let place = leader.scheduler.limited_place(&id(first)).unwrap();
    assert!(!place.is_needed());
    let third = leader.send("S/h in few");
    leader.after(ms(1));
    assert!(place.is_needed());
    leader.scheduler.remove(&id(third));
    assert!(!place.is_needed());
}

#[test]
fn whatever_hangs_leaves_reserved_slots_to_all_that_are_not_part_of_it() {
    const RESERVE: usize = 30;
    const OTHERS: [&str; 3] = ["S/hang0 in quiet", "S/other", "Other/h"];
    type Flood = fn(usize) -> String;
    // The reserved slots that a flood takes, and those that each of the others then gets.
    let floods: [(Flood, _); 4] = [
        (|_| "S/hang0 in noisy".to_owned(), [0, 10, 10, 10]),
        (|_| "S/hang0".to_owned(), [0, 10, 10, 10]),
        (|number| format!("S/hang0 in s{number}"), [10, 0, 10, 10]),
        // The deployment of a handler is known only from its first attempt on.
        (|number| format!("S/hang{}", number % 5), [20, 0, 1, 9]),
    ];
    for (flood, expected) in floods {
        let mut leader = leader(&[]);
        (0..450).for_each(|number| _ = leader.send(&flood(number)));
        assert_eq!(leader.start().len(), 450);
        leader.scheduler.lacks_slots = true;
        let mut free = RESERVE;
        let taken = [0, 1, 2, 3].map(|step: usize| {
            let before = free;
            for number in 0..RESERVE {
                match step.checked_sub(1) {
                    None => leader.send(&flood(number)),
                    Some(other) => leader.send(OTHERS[other]),
                };
            }
            while free > 0 {
                leader.scheduler.free_reserve = free as f64 / RESERVE as f64;
                let Some(id) = leader.scheduler.next(leader.now) else {
                    break;
                };
                leader.begin(id);
                free -= 1;
            }
            let waiting = leader.open.keys().filter(|number| !leader.running.contains(number));
            for number in waiting.copied().collect::<Vec<_>>() {
                assert_eq!(leader.why(number), Some(Blocked::Slots));
                leader.end(number);
            }
            before - free
        });
        assert_eq!(taken, expected, "{}", flood(1));
    }
}

#[test]
fn each_wait_for_capacity_has_its_reason() {
    let mut leader = Leader::new(abide_scheduler::Limits { recent_min: 3, unanswered_min: 1, ..limits() });
    leader.answers = false;
    let sent = ["S/a", "S/a", "S/a", "S/b", "S/c"].map(|target| leader.send(target));
    leader.scheduler.is_paused = true;
    assert_eq!((leader.start(), leader.why(0)), (vec![], Some(Blocked::ClusterPaused)));
    leader.scheduler.is_paused = false;
    assert_eq!(leader.start(), [0, 3, 4]);
    assert_eq!(leader.why(sent[2]), Some(Blocked::Capacity));
    leader.end(3);
    leader.end(4);
    assert_eq!((leader.start(), leader.why(sent[2])), (vec![], Some(Blocked::Service)));
    // The limit for a service that is only silent doubles ten times a second.
    assert_eq!([100, 100].map(|millis| leader.after(ms(millis))), [[1], [2]]);
}
