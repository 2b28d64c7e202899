//! Walks over the index of a real state machine.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_partition_client::ranking::Candidate;
use abide_service_protocol::RawEntry;
use abide_state_machine::is_forgotten;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{Action, StateMachine, VERSION, keys};
use abide_types::{Lsn, PartitionId, PartitionKey};
use bytes::Bytes;
use prost::Message as _;

use super::lists::LATEST_MAX;
use super::*;
use crate::leader::tests::MemoryRows;

const DAY_MS: u64 = 86_400_000;

/// A partition with the index of a leader that has seen everything, and with that of a new leader.
struct World {
    rows: MemoryRows,
    machine: StateMachine,
    lsn: Lsn,
    time: u64,
    journal_retention_ms: u64,
    old: StatusIndex,
    new: StatusIndex,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            rows: MemoryRows::default(),
            machine: StateMachine::new(PartitionId(0), 1),
            lsn: Lsn::ZERO,
            time: 1000,
            journal_retention_ms: DAY_MS,
            old: StatusIndex::new(abide_clock::now()),
            new: StatusIndex::new(abide_clock::now()),
        };
        world.apply(Kind::AnnounceLeader(state::AnnounceLeader {
            epoch: 1,
            state_machine_version: VERSION,
            ..Default::default()
        }));
        step(&mut world.old, &world.rows).unwrap();
        world
    }

    fn apply(&mut self, kind: Kind) {
        self.lsn = self.lsn.next();
        self.time += 1;
        let batch =
            state::Batch { at: self.time, commands: vec![state::Command { kind: Some(kind) }], ..Default::default() };
        let applied = self.machine.apply(&mut self.rows, self.lsn, batch);
        for action in applied.unwrap().actions {
            for index in [&mut self.old, &mut self.new] {
                match action.clone() {
                    Action::StatusChanged { id, service, created_at, counted_until, from, to } => {
                        index.change(service, Listed { created_at, id }, counted_until, from, to);
                    }
                    Action::TroubleChanged { id, from, to } => {
                        index.change_trouble(&id, from.as_deref(), to.as_deref())
                    }
                    Action::RestingChanged { id, from, to } => index.change_resting(id, from.as_deref(), to.as_deref()),
                    Action::EndedChanged(ended) => index.rank(ended, Timestamp(self.time)),
                    _ => {}
                }
            }
        }
    }

    /// A tenth of the invocations fail, and the others are killed, unless they remain unfinished.
    fn call(&mut self, number: u64, completes: bool) -> InvocationId {
        let id = InvocationId::new(PartitionKey(number.reverse_bits()), [0; 16]);
        self.apply(Kind::Invoke(state::Invoke {
            id: id.into(),
            target: Some(state::Target { service: ["A", "B"][number as usize % 2].to_owned(), ..Default::default() }),
            input: RawEntry::input(Vec::new(), Bytes::new()).payload,
            completion_retention_ms: DAY_MS,
            journal_retention_ms: self.journal_retention_ms,
            ..Default::default()
        }));
        match (completes, number % 10) {
            (false, _) => {}
            (true, 0) => self.fail(&id, &format!("order {number} is locked")),
            (true, _) => self.operate(&id, Operation::Kill),
        }
        id
    }

    fn fail(&mut self, id: &InvocationId, message: &str) {
        let row = self.rows.get(&keys::invocation(id)).unwrap().unwrap();
        let row = state::Invocation::decode(row).unwrap();
        self.apply(Kind::Fail(state::Fail {
            id: id.into(),
            incarnation: row.incarnation,
            start: row.starts,
            failure: Some(state::Failure { code: 500, message: message.to_owned(), ..Default::default() }),
        }));
    }

    fn operate(&mut self, id: &InvocationId, operation: Operation) {
        self.apply(Kind::Operate(state::Operate { id: id.into(), operation: operation.into(), ..Default::default() }));
    }

    /// The summaries of the old and the new leader, without where their lists end.
    fn summaries(&mut self, limit: usize, oldest_first: bool) -> [PartitionSummary; 2] {
        self.summaries_of(&SummaryFilter {
            limit,
            oldest_first,
            counts_troubles: true,
            lists_invoked: true,
            ..SummaryFilter::default()
        })
    }

    fn summaries_of(&mut self, filter: &SummaryFilter) -> [PartitionSummary; 2] {
        let now = abide_clock::now();
        let attempts = &Attempts::new(&Default::default(), 1, &Default::default(), now);
        [&mut self.old, &mut self.new].map(|index| {
            let store = &self.rows;
            let now = index.next_step;
            let mut summary =
                index.summarize(filter, Known { attempts, store, next_deletion: None }, Timestamp(self.time), now);
            summary.counts.sort_by_key(|counted| (counted.service.clone(), counted.status.name()));
            let last = summary.latest.last().zip(summary.forgotten.take());
            assert!(last.is_none_or(|(last, forgotten)| filter.compare(last, &forgotten).is_lt()));
            summary
        })
    }
}

/// The rows that the next step reads. `None` after the last one.
fn step(index: &mut StatusIndex, rows: &MemoryRows) -> Option<usize> {
    Some(index.step(rows, index.next_step()?).unwrap())
}

#[test]
fn a_new_leader_reads_as_many_rows_whatever_the_history() {
    let read = [4000, 16_000].map(|history| {
        let mut world = World::new();
        (0..history).for_each(|number| _ = world.call(number, number >= 20));
        let read: usize = std::iter::from_fn(|| step(&mut world.new, &world.rows)).sum();
        let [old, new] = world.summaries(100, false);
        assert_eq!(old, new);
        assert_eq!(new.counts.iter().map(|counted| counted.count).sum::<u64>(), history);
        assert_eq!((new.latest.len(), new.troubles.unwrap().counts.len()), (100, 1));
        read
    });
    assert!(read.iter().all(|rows| (2 * LATEST_MAX..2 * LATEST_MAX + 300).contains(rows)), "{read:?}");
}

#[test]
fn failures_that_contain_names_do_not_make_a_new_leader_read_more() {
    let read = [2000, 8000].map(|history| {
        let mut world = World::new();
        for number in 0..history {
            let id = world.call(number, false);
            // Digits do not count toward a cause.
            let name = String::from_iter(number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')));
            world.fail(&id, &format!("no user {name}"));
        }
        let read: usize = std::iter::from_fn(|| step(&mut world.new, &world.rows)).sum();
        let [_, new] = world.summaries(100, false);
        let counts = new.troubles.unwrap().counts;
        assert_eq!(counts.iter().map(|part| part.1.count).sum::<u64>(), history);
        read
    });
    assert!(read.iter().all(|rows| *rows < 2 * LATEST_MAX + 300), "{read:?}");
}

#[test]
fn a_new_leader_lists_invocations_whose_journals_have_expired_without_reading_all() {
    let mut world = World::new();
    world.journal_retention_ms = 3_600_000;
    (0..4000).for_each(|number| _ = world.call(number, true));
    world.time += 2 * world.journal_retention_ms;
    // Their records delete the journals.
    (4000..12_000).for_each(|number| _ = world.call(number, false));
    while step(&mut world.new, &world.rows).is_some() {}
    let filter = SummaryFilter { status: Some(InvocationStatus::Completed), limit: 100, ..SummaryFilter::default() };
    let [old, new] = world.summaries_of(&filter);
    assert_eq!((new.latest.len(), new.complete), (100, true));
    assert_eq!(old.latest, new.latest);
}

#[test]
fn changes_during_a_walk_over_the_index_count_once() {
    let mut world = World::new();
    let mut ids = Vec::new();
    for number in 0..3000 {
        // Each has a tally of its own.
        world.time += 25_000;
        ids.push(world.call(number, number % 3 != 0));
    }
    let mut number = 3000;
    let mut steps = 0;
    while step(&mut world.new, &world.rows).is_some() {
        steps += 1;
        for change in 0..30 {
            let index = (steps * 31 + change * 97) % 1000 * 3;
            world.operate(&ids[index], [Operation::Pause, Operation::Kill][change % 2]);
            // The times of an incident stay as they were when one of its invocations is deleted.
            world.operate(&ids[index + 1 + usize::from(index % 10 == 9)], Operation::Purge);
            number += 1;
            world.call(number, change % 2 == 0);
        }
    }
    assert!(steps > 10, "{steps}");
    let [old, new] = world.summaries(500, false);
    let troubles = |summary: &PartitionSummary| {
        let counts = summary.troubles.iter().flat_map(|troubles| &troubles.counts);
        counts.map(|(part, tally)| (part.clone(), tally.count)).collect::<Vec<_>>()
    };
    assert_eq!(troubles(&old), troubles(&new));
    assert_eq!((old.counts, old.latest), (new.counts, new.latest));
    let paused = world.rows().iter().filter(|(_, row)| row.status() == Status::Paused).count() as u64;
    assert!(paused > 100, "{paused}");
    let filter = SummaryFilter { counts_resting: true, ..SummaryFilter::default() };
    for summary in world.summaries_of(&filter) {
        assert_eq!(summary.resting.unwrap().iter().map(|(_, count)| count).sum::<u64>(), paused);
    }
}

#[test]
fn the_oldest_of_a_long_history_are_found_on_request() {
    let mut world = World::new();
    (0..4000).for_each(|number| _ = world.call(number, true));
    while step(&mut world.new, &world.rows).is_some() {}
    let [_, new] = world.summaries(5, true);
    assert_eq!((new.latest.len(), new.complete), (0, false));
    while step(&mut world.new, &world.rows).is_some() {}
    let [old, new] = world.summaries(5, true);
    assert_eq!(old, new);
}

impl World {
    fn candidates(&mut self, ranking: Ranking, limit: usize) -> [Option<Candidates>; 2] {
        let request =
            RankingRequest { ranking, services: vec!["A".to_owned()], statuses: Vec::new(), rank_max: None, limit };
        let filter = SummaryFilter { ranking: Some(request), ..SummaryFilter::default() };
        self.summaries_of(&filter).map(|summary| summary.candidates)
    }

    fn rows(&self) -> Vec<(InvocationId, state::Invocation)> {
        let mut rows = Vec::new();
        let visit = &mut |key: &[u8], row: &Bytes| {
            rows.push((keys::parse_invocation(key).unwrap(), state::Invocation::decode(row.clone()).unwrap()));
            ControlFlow::Continue(())
        };
        let table = Table::Invocation;
        self.rows.scan(&keys::table_start(table), &keys::table_end(table), visit).unwrap();
        rows
    }

    /// Checks that each retained invocation of `A` is a candidate, or has no rank above the bound.
    fn check(&self, ranking: Ranking, candidates: &Candidates) {
        for (id, row) in self.rows() {
            let rank = match row.status() {
                Status::Completed => Ended::of(id, &row).and_then(|ended| ranking.of_completed(&ended)),
                _ if ranking != Ranking::LastModified => None,
                Status::Invoked => Some(Candidate::UNKNOWN_RANK),
                _ => Some(row.modified_at),
            };
            let is_wanted = row.target.as_ref().unwrap().service == "A" && !is_forgotten(&row, Timestamp(self.time));
            if let Some(rank) = rank.filter(|_| is_wanted) {
                let is_listed = candidates.listed.contains(&Candidate { rank, id });
                assert!(is_listed || Some(rank) <= candidates.bound, "{ranking:?} lacks {id} with the rank {rank}");
            }
        }
    }
}

#[test]
fn the_last_modified_include_running_and_resting_invocations() {
    let mut world = World::new();
    let ids = Vec::from_iter((0..1400).map(|number| world.call(2 * number, false)));
    ids[3..].iter().for_each(|id| world.operate(id, Operation::Pause));
    while step(&mut world.new, &world.rows).is_some() {}
    ids[1395..].iter().for_each(|id| world.operate(id, Operation::Kill));
    world.operate(&ids[1394], Operation::Resume);
    for candidates in world.candidates(Ranking::LastModified, 12) {
        let candidates = candidates.unwrap();
        world.check(Ranking::LastModified, &candidates);
        let listed = BTreeSet::from_iter(candidates.listed.iter().map(|candidate| &candidate.id));
        assert_eq!(listed, ids[..3].iter().chain(&ids[1391..]).collect());
    }
}

#[test]
fn a_new_leader_ranks_a_long_history_after_the_first_request() {
    let mut world = World::new();
    for number in 0..2600 {
        world.call(number, true);
    }
    while step(&mut world.new, &world.rows).is_some() {}
    let [old, new] = world.candidates(Ranking::LastFailed, 10);
    assert_eq!((old.as_ref().map(|old| old.listed.len()), new), (Some(10), None));
    while step(&mut world.new, &world.rows).is_some() {}
    let [old, new] = world.candidates(Ranking::LastFailed, 10).map(|candidates| {
        let Candidates { listed, bound, .. } = candidates.unwrap();
        (BTreeSet::from_iter(listed), bound)
    });
    assert_eq!(new, old);
}

#[test]
fn one_partition_has_the_oldest_candidates_for_a_list_of_the_web_ui() {
    const LIST_OF_UI: usize = 501;
    let mut world = World::new();
    for number in 0..4000 {
        world.time += 1;
        world.call(number, false);
    }
    while step(&mut world.new, &world.rows).is_some() {}
    for candidates in world.candidates(Ranking::Oldest, LIST_OF_UI) {
        let Candidates { listed, bound, .. } = candidates.unwrap();
        let above_bound = listed.iter().filter(|candidate| candidate.rank > bound.unwrap());
        assert_eq!(above_bound.count(), LIST_OF_UI);
    }
}

#[test]
fn candidates_continue_below_a_rank() {
    let mut world = World::new();
    for number in 0..100 {
        world.time += 1;
        world.call(number, true);
    }
    while step(&mut world.new, &world.rows).is_some() {}
    for ranking in [Ranking::Newest, Ranking::Oldest, Ranking::LastChanged] {
        let [all, _] = world.candidates(ranking, 100);
        let all = Vec::from_iter(BTreeSet::from_iter(all.unwrap().listed));
        let services = vec!["A".to_owned()];
        let request = RankingRequest { ranking, services, statuses: vec![], rank_max: Some(all[20].rank), limit: 3 };
        let [page, _] = world.summaries_of(&SummaryFilter { ranking: Some(request), ..SummaryFilter::default() });
        let Candidates { listed, bound, .. } = page.candidates.unwrap();
        assert_eq!(Vec::from_iter(BTreeSet::from_iter(listed)), all[18..=20], "{ranking:?}");
        assert_eq!(bound, Some(all[17].rank), "{ranking:?}");
    }
}

#[test]
fn candidates_and_their_bound_cover_all_invocations_while_others_expire() {
    let mut world = World::new();
    world.journal_retention_ms = DAY_MS / 2;
    let mut unfinished = Vec::new();
    let mut number = 0;
    // Early invocations take longest, so their expiry has to make room in the lists, and to lower the bounds.
    for (hours, wait_ms) in [(0, 5000), (13, 300), (13, 10), (13, 1)] {
        world.time += hours * DAY_MS / 24;
        for _ in 0..600 {
            number += 1;
            unfinished.push(world.call(number, false));
            world.time += number * 7919 % wait_ms;
            if unfinished.len() > 3 {
                let id = unfinished.swap_remove(number as usize % 3);
                world.operate(&id, Operation::Kill);
            }
        }
        unfinished.drain(..).for_each(|id| world.operate(&id, Operation::Kill));
        for (ranking, limit) in Ranking::ALL.into_iter().flat_map(|ranking| [(ranking, 5), (ranking, 1000)]) {
            let [candidates, _] = world.candidates(ranking, limit);
            world.check(ranking, &candidates.unwrap());
        }
    }
    let [slowest, _] = world.candidates(Ranking::Slowest, 1000);
    assert!(slowest.unwrap().bound < Some(300), "the bound is that of the last two groups");
}
