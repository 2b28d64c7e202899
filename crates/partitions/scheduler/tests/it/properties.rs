//! What holds for any mix of scopes, handlers, failures and rules.

use std::collections::BTreeMap;

use abide_scheduler::{Blocked, Limits};
use abide_types::ConcurrencyScope;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::leader::{Leader, at_most, limits, ms};

const TARGETS: [&str; 9] =
    ["S/a", "S/b", "S/a in s", "S/b in s/a", "S/a in s/a/x", "S/a in s/b", "T/a in t/a", "S/a in t", "S/b in t"];
const BOOKS: [&[(&str, u32)]; 4] =
    [&[], &[("s", 2), ("*/a", 1)], &[("*", 1), ("s", 3), ("s/*", 2), ("s/a/*", 1)], &[("*/*", 1)]];

fn leader(head_max: usize, slots: usize, book: usize) -> Leader {
    let mut leader = Leader::new(Limits { head_max, failing_min: 2, ..limits() });
    leader.slots = slots;
    set_book(&mut leader, book);
    leader
}

fn set_book(leader: &mut Leader, book: usize) {
    let rules = BOOKS[book].iter().map(|(pattern, count)| (*pattern, at_most(*count)));
    leader.set_rules(&rules.collect::<Vec<_>>());
}

fn levels(concurrency_scope: &ConcurrencyScope) -> Vec<String> {
    let name = [Some(&concurrency_scope.scope), concurrency_scope.limit_key.as_ref()].into_iter().flatten();
    let name = name.cloned().collect::<Vec<_>>().join("/");
    let ends = name.match_indices('/').map(|(at, _)| at).chain([name.len()]);
    ends.map(|end| name[..end].to_owned()).collect()
}

fn running_at_levels(leader: &Leader) -> BTreeMap<String, u32> {
    let concurrency_scopes = leader.running.iter().filter_map(|number| leader.open[number].concurrency_scope.as_ref());
    let mut counts = BTreeMap::new();
    concurrency_scopes.flat_map(levels).for_each(|level| *counts.entry(level).or_default() += 1);
    counts
}

fn limit(leader: &Leader, level: &str) -> u32 {
    let rule = leader.book.rule(level);
    rule.and_then(|(_, rule)| rule.limits.concurrency).map_or(u32::MAX, Into::into)
}

/// Something happens to a random invocation, or to the rules.
fn take_step(leader: &mut Leader, kind: u8, which: Index) {
    let pick = |all: Vec<u64>| (!all.is_empty()).then(|| *which.get(&all));
    let running = pick(leader.running.iter().copied().collect());
    match (kind, running, pick(leader.open.keys().copied().collect())) {
        (0, Some(number), _) | (1, _, Some(number)) => leader.end(number),
        (2 | 3, Some(number), _) => leader.fail(number, ms(which.index(3) as u64 * 40)),
        (4, _, Some(number)) => leader.set_awaited(number, which.index(3) != 0),
        (5, _, Some(number)) => leader.cancel(number),
        (6, ..) => set_book(leader, which.index(BOOKS.len())),
        (7, ..) => leader.now += ms(50),
        _ => _ = leader.send(TARGETS[which.index(TARGETS.len())]),
    }
}

proptest! {
    /// The reasons are compared with the test's own counts.
    #[test]
    fn limits_hold_and_nothing_waits_that_could_start(
        head_max in 1..4usize,
        slots in 1..12usize,
        steps in prop::collection::vec((0..12u8, any::<Index>()), 1..200),
    ) {
        let mut leader = leader(head_max, slots, 0);
        for (kind, which) in steps {
            take_step(&mut leader, kind, which);
            let before = running_at_levels(&leader);
            leader.start();
            leader.check();
            let after = running_at_levels(&leader);
            for (level, running) in &after {
                // A limit that came down may be exceeded by what ran before.
                prop_assert!(*running <= limit(&leader, level) || before.get(level) == Some(running), "{level}");
            }
            let is_full = |level: &String| limit(&leader, level) <= after.get(level).copied().unwrap_or(0);
            let lacks_slots = leader.running.len() == slots;
            for (number, entry) in &leader.open {
                let is_true = match leader.why(*number) {
                    None => leader.running.contains(number),
                    Some(Blocked::Rule) => lacks_slots || entry.concurrency_scope.iter().flat_map(levels).any(|level| is_full(&level)),
                    Some(Blocked::Slots) => lacks_slots,
                    Some(Blocked::BackOff | Blocked::RetryBudget) => entry.has_run,
                    Some(_) => false,
                };
                prop_assert!(is_true, "{number} waits for {:?}", leader.why(*number));
            }
        }
        leader.drain();
        while let Some(at) = leader.scheduler.next_wake() {
            leader.now = at.max(leader.now);
            leader.drain();
        }
        prop_assert!(leader.open.is_empty(), "{:?} never start", leader.open.keys());
    }

    /// Each flood is one party, however many lanes it has.
    #[test]
    fn floods_delay_others_by_one_start_each(
        head_max in 1..9usize,
        floods in prop::collection::vec((any::<bool>(), 1..30usize), 1..4),
        begun in 1..20usize,
        newcomer in prop::sample::select(vec!["S/other", "S/flood0 in other"]),
    ) {
        let mut leader = leader(head_max, 0, 0);
        for (flood, (is_scoped, keys)) in floods.iter().enumerate() {
            for number in 0..60 {
                leader.send(&if *is_scoped {format!("S/flood0 in s{flood}/k{}", number % keys)} else {format!("S/flood{flood}")});
            }
        }
        leader.slots = begun;
        leader.start();
        let newcomer = leader.send(newcomer);
        leader.slots += floods.len() + 1;
        prop_assert!(leader.start().contains(&newcomer));
    }

    #[test]
    fn a_failing_scope_delays_the_retry_of_another_by_one_retry(head_max in 1..300usize, failing in 20..150usize) {
        let mut leader = leader(head_max, usize::MAX, 0);
        (0..failing).for_each(|_| _ = leader.send("S/h in broken"));
        let other = leader.send("S/h in other");
        for number in leader.start() {
            leader.fail(number, ms(if number == other { 500 } else { 0 }));
        }
        // The budget allows 30 in a second.
        for _ in 0..50 + 8 {
            for number in leader.after(ms(10)).into_iter().filter(|number| *number != other) {
                leader.fail(number, ms(0));
            }
        }
        prop_assert!(leader.running.contains(&other));
    }

    #[test]
    fn the_order_does_not_depend_on_what_is_on_disk(
        head_max in 1..4usize,
        sent in prop::collection::vec((prop::sample::select(TARGETS.to_vec()), any::<bool>()), 1..60),
    ) {
        let order = |head_max| {
            let mut leader = leader(head_max, 0, 0);
            // Each lane has its place before any is awaited.
            let numbers: Vec<_> = sent.iter().map(|(target, _)| leader.send(target)).collect();
            let firsts: Vec<_> = TARGETS.iter().filter_map(|wanted| sent.iter().position(|(target, _)| target == wanted)).collect();
            leader.start();
            for number in numbers.into_iter().filter(|number| sent[*number as usize].1 && !firsts.contains(&(*number as usize))) {
                leader.set_awaited(number, true);
            }
            leader.slots = 1;
            leader.drain()
        };
        prop_assert_eq!(order(head_max), order(1000));
    }
}
