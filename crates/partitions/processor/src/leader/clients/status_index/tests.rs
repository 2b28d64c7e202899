use abide_partition_client::api::InvocationStatus::{Completed, Paused, Running};
use abide_state_machine::{counted_until, keys, proto as state};
use abide_types::PartitionKey;
use prost::Message as _;

use super::lists::{INVOKED_MAX, LATEST_MAX, OLDEST_MAX};
use super::walk::{BYTES_A_STEP, ROWS_A_STEP};
use super::*;
use crate::leader::tests::MemoryRows;

/// The invocations whose ids and times are a number, in a store and in its index.
struct World {
    rows: MemoryRows,
    attempts: Attempts,
    index: StatusIndex,
    now: Instant,
    time: Timestamp,
}

impl World {
    fn new() -> Self {
        let now = abide_clock::now();
        Self {
            rows: MemoryRows::default(),
            attempts: Attempts::new(&Default::default(), 1, &Default::default(), now),
            index: StatusIndex::new(now),
            now,
            time: Timestamp(0),
        }
    }

    /// Does what a leader does when a command changes a status.
    fn set(&mut self, number: u64, to: Status) {
        let id = InvocationId::new(PartitionKey(number), [0; 16]);
        let row = state::Invocation {
            target: Some(state::Target { service: "S".to_owned(), ..Default::default() }),
            created_at: number,
            completed_at: number,
            completion_retention_ms: 1,
            status: to.into(),
            ..Default::default()
        };
        let key = keys::invocation(&id);
        let before = self.rows.get(&key).unwrap();
        let before = before.map(|row| state::Invocation::decode(row).unwrap());
        let from = before.as_ref().map(state::Invocation::status);
        let troubles = [before.as_ref().and_then(Trouble::of), Trouble::of(&row)];
        self.index.change_trouble(&id, troubles[0].as_ref(), troubles[1].as_ref());
        self.rows.put(key, row.encode_to_vec().into());
        let created_at = Timestamp(number);
        let listed = Listed { created_at, id };
        let until = counted_until(&row);
        self.index.change("S".to_owned(), listed, until, from, Some(to));
    }

    /// Lets the time of one step pass. Returns whether the walk continues.
    fn step(&mut self) -> bool {
        let Some(next) = self.index.next_step() else {
            return false;
        };
        self.now = next;
        self.index.step(&self.rows, next).unwrap();
        self.index.answer_waiting(Known { attempts: &self.attempts, store: &self.rows, next_deletion: None }, next);
        self.index.next_step().is_some()
    }

    /// Asks as a client does, and lets time pass until the answer arrives. Returns it with the time that it took.
    fn ask(&mut self) -> (PartitionSummary, Duration) {
        let (sender, mut answer) = tokio::sync::oneshot::channel();
        let filter = SummaryFilter::default();
        let asked = self.now;
        self.index.ask(
            filter,
            Responder::Local(sender),
            Known { attempts: &self.attempts, store: &self.rows, next_deletion: None },
            self.time,
            asked,
        );
        loop {
            if let Ok(Response::Summary(summary)) = answer.try_recv() {
                return (summary, self.now - asked);
            }
            assert!(self.index.next_step().is_some(), "the request is never answered");
            self.step();
        }
    }

    fn summarize(&mut self, filter: &SummaryFilter) -> PartitionSummary {
        self.index.summarize(
            filter,
            Known { attempts: &self.attempts, store: &self.rows, next_deletion: None },
            self.time,
            self.now,
        )
    }

    /// The counts, the most frequent first.
    fn counts(&mut self) -> Vec<(InvocationStatus, u64)> {
        let counts = self.summarize(&SummaryFilter::default()).counts;
        let mut counts: Vec<_> = counts.into_iter().map(|count| (count.status, count.count)).collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        counts
    }

    /// The numbers of the latest invocations.
    fn latest(&mut self, status: InvocationStatus, before: Option<u64>) -> Vec<u64> {
        self.list(status, before, false)
    }

    /// The numbers of the oldest invocations.
    fn oldest(&mut self, status: InvocationStatus, after: Option<u64>) -> Vec<u64> {
        self.list(status, after, true)
    }

    fn list(&mut self, status: InvocationStatus, from: Option<u64>, oldest: bool) -> Vec<u64> {
        let summary = self.summarize(&SummaryFilter {
            status: Some(status),
            before: from.map(|number| Listed {
                created_at: Timestamp(number),
                id: InvocationId::new(PartitionKey(number), [0; 16]),
            }),
            limit: 3,
            oldest_first: oldest,
            ..SummaryFilter::default()
        });
        let latest = summary.latest.iter();
        latest.map(|listed| listed.created_at.0).collect()
    }
}

#[test]
fn changes_during_the_first_walk_count_once() {
    let mut world = World::new();
    for number in 0..1200 {
        world.set(number, Status::Invoked);
    }
    assert!(world.step());
    assert!(!world.summarize(&SummaryFilter::default()).complete);
    // The first is counted already, the others are not. The last one is new.
    for number in [3, 1100, 1300] {
        world.set(number, Status::Paused);
    }
    while world.step() {}
    assert!(world.summarize(&SummaryFilter::default()).complete);
    assert_eq!(world.counts(), [(Running, 1198), (Paused, 3)]);
    world.set(5, Status::Paused);
    assert_eq!(world.counts(), [(Running, 1197), (Paused, 4)]);
}

#[test]
fn completed_invocations_count_until_their_retention_ends() {
    let mut world = World::new();
    // The walk finds the first three.
    for number in [10, 20, 1010] {
        world.set(number, Status::Completed);
    }
    while world.step() {}
    world.set(1020, Status::Completed);
    for (time, count) in [(999, 4), (1000, 2), (1999, 2), (5, 4)] {
        world.time = Timestamp(time);
        assert_eq!(world.counts(), [(Completed, count)], "{time}");
    }
    world.time = Timestamp(1000);
    world.set(10, Status::Paused);
    assert_eq!(world.counts(), [(Completed, 2), (Paused, 1)]);
}

#[test]
fn invoked_invocations_are_listed_all_or_not_at_all() {
    let mut world = World::new();
    let filter = SummaryFilter { lists_invoked: true, ..SummaryFilter::default() };
    let listed = |world: &mut World| world.summarize(&filter).invoked.map(|ids| ids.len() as u64);
    assert_eq!(listed(&mut world), None, "they are not counted yet");
    while world.step() {}
    (1..=INVOKED_MAX).for_each(|number| world.set(number, Status::Invoked));
    assert_eq!(listed(&mut world), Some(INVOKED_MAX));
    (1..=2000).for_each(|number| world.set(INVOKED_MAX + number, Status::Invoked));
    assert_eq!(listed(&mut world), None);
    let left = OLDEST_MAX as u64 + 300;
    (left + 1..=INVOKED_MAX + 2000).for_each(|number| world.set(number, Status::Completed));
    assert_eq!(listed(&mut world), None, "some are only counted");
    (101..=left).for_each(|number| world.set(number, Status::Completed));
    assert_eq!(listed(&mut world), Some(100));
}

#[test]
fn the_latest_are_listed_page_by_page() {
    let mut world = World::new();
    while world.step() {}
    for number in 1..=9 {
        let status = if number % 2 == 0 { Status::Paused } else { Status::Completed };
        world.set(number, status);
    }
    assert_eq!(world.latest(Completed, None), [9, 7, 5]);
    assert_eq!(world.latest(Completed, Some(5)), [3, 1]);
    assert_eq!(world.latest(Paused, None), [8, 6, 4]);
    world.set(8, Status::Invoked);
    assert_eq!(world.latest(Paused, None), [6, 4, 2]);
    assert_eq!(world.oldest(Completed, None), [1, 3, 5]);
    assert_eq!(world.oldest(Completed, Some(5)), [7, 9]);
    assert_eq!(world.latest(Running, None), [8]);
}

#[test]
fn forgotten_invocations_return_when_others_have_left() {
    let mut world = World::new();
    while world.step() {}
    let (first, last) = pause_more_than_remembered(&mut world);
    assert_eq!(world.oldest(Paused, None), [1, 2, 3]);
    for number in (1..first).chain(first + 10..=last) {
        world.set(number, Status::Completed);
    }
    assert_eq!(world.counts()[1], (Paused, 10));
    // The summary notices that it lacks some, and starts a walk.
    world.now += WALK_AFTER;
    assert!(world.latest(Paused, None).is_empty());
    while world.step() {}
    assert_eq!(world.latest(Paused, None), [9, 8, 7].map(|number| first + number));
    assert_eq!(world.oldest(Paused, None), [0, 1, 2].map(|number| first + number));
}

/// Pauses invocations, of which ten are only counted. Returns the first of these, and the last of all.
fn pause_more_than_remembered(world: &mut World) -> (u64, u64) {
    let last = (OLDEST_MAX + LATEST_MAX) as u64 + 10;
    for number in 1..=last {
        world.set(number, Status::Paused);
    }
    (OLDEST_MAX as u64 + 1, last)
}

#[test]
fn nothing_is_forgotten_once_only_remembered_invocations_are_left() {
    let mut world = World::new();
    while world.step() {}
    let (first, _) = pause_more_than_remembered(&mut world);
    let paused = SummaryFilter { status: Some(Paused), limit: 3, ..SummaryFilter::default() };
    assert!(world.summarize(&paused).forgotten.is_some());
    for number in first..first + 10 {
        world.set(number, Status::Completed);
    }
    assert_eq!(world.summarize(&paused).forgotten, None);
}

#[test]
fn a_step_ends_after_a_large_row() {
    let mut world = World::new();
    for number in 1..=2 {
        let row = state::Invocation {
            idempotency_key: Some("k".repeat(BYTES_A_STEP)),
            status: Status::Paused.into(),
            ..Default::default()
        };
        let id = InvocationId::new(PartitionKey(number), [0; 16]);
        world.rows.put(keys::invocation(&id), row.encode_to_vec().into());
    }
    assert!(world.step());
    assert_eq!(world.counts(), [(Paused, 1)]);
    assert!(!world.step());
    assert_eq!(world.counts(), [(Paused, 2)]);
}

#[test]
fn a_request_to_a_new_leader_waits_until_all_invocations_are_counted() {
    let mut world = World::new();
    let rows = ROWS_A_STEP as u64 + 1;
    (1..=rows).for_each(|number| world.set(number, Status::Completed));
    let (summary, took) = world.ask();
    assert_eq!((summary.complete, summary.counts[0].count), (true, rows));
    assert_eq!(took, 2 * STEP_AFTER);
    assert_eq!(world.ask(), (summary, Duration::ZERO));
}

#[test]
fn a_request_gets_an_incomplete_summary_at_its_deadline() {
    let mut world = World::new();
    let steps = WAIT_MAX.div_duration_f64(STEP_AFTER).round() as u64;
    let counted = steps * ROWS_A_STEP as u64;
    (0..=counted).for_each(|number| world.set(number, Status::Completed));
    let (summary, took) = world.ask();
    assert_eq!((summary.complete, summary.counts[0].count), (false, counted));
    assert_eq!(took, WAIT_MAX);
}

#[test]
fn a_new_leader_counts_troubles_that_change_during_its_walk() {
    let mut world = World::new();
    let all = 2 * ROWS_A_STEP as u64;
    (0..all).for_each(|number| world.set(number, Status::Paused));
    world.index = StatusIndex::new(world.now);
    let filter = SummaryFilter { counts_troubles: true, ..SummaryFilter::default() };
    let paused = |world: &mut World| {
        let troubles = world.summarize(&filter).troubles.unwrap();
        (troubles.counts[0].1.count, troubles.complete)
    };
    assert!(world.step());
    // The walk has passed the first one, and has not reached the last one.
    world.set(0, Status::Suspended);
    world.set(all - 1, Status::Suspended);
    assert_eq!(paused(&mut world), (ROWS_A_STEP as u64 - 1, false));
    while world.step() {}
    world.set(1, Status::Suspended);
    assert_eq!(paused(&mut world), (all - 3, true));
}
