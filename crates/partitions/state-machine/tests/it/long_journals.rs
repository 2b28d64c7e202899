//! Work on a long journal spans several records, and has the same result as on a short one.

use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, AttemptEffect, Operation, Status, attempt_effect, command::Kind};
use abide_state_machine::{JOURNAL_ROWS_MAX, OperateOutcome, Reply, RestartOutcome, StateMachine};
use abide_types::{InvocationId, Lsn, PartitionId};
use proptest::prelude::*;

use crate::harness::effect::*;
use crate::harness::{World, target};

const HOUR: u64 = 3_600_000;

fn steps(numbers: std::ops::Range<u32>) -> impl Iterator<Item = AttemptEffect> {
    numbers.flat_map(|number| [run("", number), ran(number, "")])
}

/// An invocation that has a callee at each end of a long journal.
fn caller(world: &mut World, number: u128, retention: u64) -> (InvocationId, Vec<InvocationId>) {
    let id = world.invoke_as(&target("Svc", None, "go"), number, 0, retention).0;
    let calls = |completion| [call("Mail", None, "send", completion)].into_iter();
    let effects = calls(1).chain(steps(10..10 + JOURNAL_ROWS_MAX as u32)).chain(calls(3));
    world.started.clear();
    world.effects(&id, [pin(6)].into_iter().chain(effects).collect());
    (id, std::mem::take(&mut world.started))
}

fn statuses(world: &World, ids: &[InvocationId]) -> Vec<Status> {
    Vec::from_iter(ids.iter().map(|id| world.invocation(id).unwrap().status()))
}

#[test]
fn a_kill_reaches_the_last_callee_whatever_happens_to_the_journal() {
    let afterwards: [fn(&mut World, &InvocationId); 4] = [
        |world, _| (0..2).for_each(|_| world.pass_time(1000)),
        |world, id| drop(world.operate(id, Operation::Purge)),
        |world, id| drop(world.operate(id, Operation::PurgeJournal)),
        |world, _| {
            world.now += 2 * HOUR;
            (0..3).for_each(|_| world.upkeep(1500));
        },
    ];
    for continue_kill in afterwards {
        let mut world = World::new(1);
        let (id, callees) = caller(&mut world, 1, HOUR);
        world.operate(&id, Operation::Kill);
        assert_eq!(statuses(&world, &callees), [Status::Completed, Status::Invoked]);
        continue_kill(&mut world, &id);
        assert_eq!(statuses(&world, &callees[1..]), [Status::Completed]);
    }
}

#[test]
fn a_journal_without_a_retention_cannot_be_restarted_while_it_is_deleted() {
    let mut world = World::new(1);
    let svc = target("Svc", None, "go");
    let id = svc.invocation_id(None, 1);
    let invoke = state::Invoke {
        id: id.into(),
        target: Some((&svc).into()),
        completion_retention_ms: HOUR,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    world.effects(&id, steps(1..3000).collect());
    world.effects(&id, vec![output(""), end()]);
    assert_ne!(world.rows(Table::Journal), 0);
    let new = world.id_beside(&id, 1);
    assert_eq!(world.restart(&id, &new, 0, false), RestartOutcome::NoInput);
    world.upkeep(10_000);
    let rows = [Table::Journal, Table::Notification, Table::Invocation].map(|table| world.rows(table));
    assert_eq!(rows, [0, 0, 1]);
}

#[test]
fn a_purge_is_answered_when_the_last_row_is_gone() {
    let mut world = World::new(1);
    let (id, _) = caller(&mut world, 1, HOUR);
    world.effects(&id, vec![output(""), end()]);
    let records = world.log.len();
    assert_eq!(world.operate(&id, Operation::Purge), Reply::OperateOutcome(OperateOutcome::Done));
    assert_eq!(world.log.len() - records, 3);
    assert_eq!((world.invocation(&id), world.rows(Table::Notification)), (None, 0));
}

#[test]
fn a_record_copies_only_one_long_journal() {
    let mut world = World::new(1);
    let (id, _) = caller(&mut world, 1, HOUR);
    world.effects(&id, vec![output(""), end()]);
    let restart = |number, from| {
        Kind::RestartAsNew(state::RestartAsNew {
            id: id.into(),
            new_id: InvocationId::new(id.partition_key(), [number; 16]).into(),
            from,
            ..Default::default()
        })
    };
    let commands = [restart(1, 1), restart(2, 1), restart(3, 0)];
    let batch = state::Batch {
        at: world.now,
        commands: Vec::from(commands.map(|kind| state::Command { kind: Some(kind) })),
        ..Default::default()
    };
    let applied = StateMachine::new(PartitionId(0), 1).apply(&mut world.stores[0], Lsn(100), batch);
    // The first callee has no result, but that shows only after the journal is read.
    let expected = [
        Reply::RestartOutcome(RestartOutcome::Incomplete),
        Reply::Repeat(Box::new(restart(2, 1))),
        Reply::RestartOutcome(RestartOutcome::Done),
    ];
    assert_eq!(applied.unwrap().replies, expected);
}

/// What arrives for a handler: the result of one of its first runs, or one of two signals.
fn arrive(world: &mut World, id: &InvocationId, kind: u32) {
    let signal = |name: &str| state::Signal {
        id: id.into(),
        signal: Some(state::signal::Signal::Name(name.to_owned())),
        ..Default::default()
    };
    match kind {
        0 => drop(world.command(id, Kind::Signal(signal("a")))),
        1 => drop(world.command(id, Kind::Signal(signal("b")))),
        number => world.pass_time(2000 + u64::from(number)),
    }
}

/// Whether a handler is suspended after it has awaited a sleep and a signal, and after each later arrival.
fn suspensions(padding: u32, [seen, unseen, later]: &[Vec<u32>; 3], needs_all: bool) -> Vec<bool> {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    world.effects(&id, steps(10..10 + padding).chain([sleep(2002, 2), sleep(2003, 3)]).collect());
    seen.iter().for_each(|kind| arrive(&mut world, &id, *kind));
    world.replayed = world.invocation(&id).unwrap().journal_length;
    unseen.iter().for_each(|kind| arrive(&mut world, &id, *kind));
    let tree = abide_service_protocol::proto::Future {
        waiting_completions: vec![3],
        waiting_named_signals: vec!["a".to_owned()],
        combinator_type: if needs_all { 2 } else { 1 },
        ..Default::default()
    };
    let awaiting = prost::Message::encode_to_vec(&tree).into();
    let suspend = AttemptEffect { kind: Some(attempt_effect::Kind::Suspended(awaiting)), ..Default::default() };
    world.effects(&id, steps(1000..1000 + padding).chain([suspend]).collect());
    let is_suspended = |world: &World| world.invocation(&id).unwrap().status() == Status::Suspended;
    let mut states = vec![is_suspended(&world)];
    for kind in later {
        // A replica that has restarted remembers no wait.
        if kind % 2 == 1 {
            world.recover(PartitionId(0), 0);
        }
        arrive(&mut world, &id, *kind);
        states.push(is_suspended(&world));
    }
    states
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn the_index_of_notifications_wakes_a_handler_exactly_when_its_journal_would(
        arrivals in proptest::array::uniform3(proptest::collection::vec(0..4_u32, 0..3)),
        needs_all: bool,
    ) {
        prop_assert_eq!(suspensions(150, &arrivals, needs_all), suspensions(0, &arrivals, needs_all));
    }
}
