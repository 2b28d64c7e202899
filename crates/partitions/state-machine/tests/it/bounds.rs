//! A record costs what it contains, however large the values and the journals are that it refers to.

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::{MessageType, Notification, NotificationResult, Outcome, proto as wire};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, AttemptEffect, Operation, attempt_effect, command::Kind};
use abide_state_machine::{RestartOutcome, StateMachine, VERSION};
use abide_types::{InvocationId, Lsn, PartitionId};
use bytes::Bytes;

use crate::harness::effect::*;
use crate::harness::{Costs, MapStore, World, count_costs, take_costs, target};
use crate::released::recorder;

const HOUR: u64 = 3_600_000;
/// More than two leaves.
const LARGE: usize = 2_500_000;
/// What a record of these tests may read and write besides its own content.
const SLACK_BYTES: usize = 64 << 10;

/// One record of a replay.
struct Measured {
    command: Kind,
    bytes: usize,
    costs: Costs,
}

/// Applies records as a replica does.
fn replay(partitions: u16, log: impl IntoIterator<Item = (PartitionId, Lsn, Bytes)>) -> Vec<Measured> {
    let mut replicas = BTreeMap::new();
    let measure = |(partition, lsn, record): (PartitionId, Lsn, Bytes)| {
        let (machine, store) = replicas
            .entry(partition)
            .or_insert_with(|| (StateMachine::new(partition, partitions), MapStore::default()));
        let bytes = record.len();
        let batch = StateMachine::decode(lsn, record).unwrap();
        let commands = Vec::from_iter(batch.commands.iter().filter_map(|command| command.kind.clone()));
        count_costs();
        machine.apply(store, lsn, batch).unwrap();
        let costs = take_costs();
        let measured = |command| Measured { command, bytes, costs: costs.clone() };
        Vec::from_iter(commands.into_iter().map(measured))
    };
    log.into_iter().flat_map(measure).collect()
}

fn name(command: &Kind) -> String {
    let text = format!("{command:?}");
    text[..text.find('(').unwrap()].to_owned()
}

/// Lets everything expire, and checks each record of the world.
fn assert_bounded(mut world: World) {
    world.deliver(1);
    world.pass_time(3 * HOUR);
    let partitions = world.stores.len() as u16;
    for partition in (0..partitions).flat_map(|number| [PartitionId(number); 4]) {
        let seen = world.log.iter().filter(|(owner, ..)| *owner == partition).count() as u64;
        let cleanup = state::Cleanup { rows_max: 1000, seen, ..Default::default() };
        world.apply(partition, Kind::Cleanup(cleanup));
    }
    assert_eq!((world.rows(Table::Invocation), world.rows(Table::Piece)), (0, 0));
    for Measured { command, bytes, costs } in replay(partitions, world.log) {
        // A value can go into a journal, and also into a promise, a state or a message.
        assert!(
            costs.read_bytes <= SLACK_BYTES && costs.written_bytes <= 2 * bytes + SLACK_BYTES,
            "{} of {bytes} bytes has read {} and written {}",
            name(&command),
            costs.read_bytes,
            costs.written_bytes
        );
    }
}

fn large(letter: char) -> String {
    (0..LARGE / 10).map(|number| format!("{letter}{number:09}")).collect()
}

fn start(world: &mut World, service: &str, key: Option<&str>, handler: &str) -> InvocationId {
    let random = (world.log.len() as u128) << 64 | world.log.len() as u128;
    world.invoke_as(&target(service, key, handler), random, 0, HOUR).0
}

fn finish(world: &mut World, id: &InvocationId, mut effects: Vec<AttemptEffect>) {
    effects.push(end());
    let effects = world.share(id, effects);
    world.effects(id, effects);
}

/// The result in the last notification of a journal.
fn received(world: &World, id: &InvocationId) -> NotificationResult {
    let entries = world.entries(id);
    let last = entries.iter().rfind(|entry| entry.is_notification()).unwrap();
    Notification::decode(last).unwrap().result
}

fn output_of(outcome: &Outcome) -> AttemptEffect {
    let result = match outcome.clone() {
        Outcome::Value(content) => wire::output_command::Result::Value(wire::Value { content }),
        Outcome::Failure(failure) => wire::output_command::Result::Failure(failure.into()),
    };
    let message = wire::OutputCommand { result: Some(result), ..Default::default() };
    command(MessageType::Output, &message)
}

#[test]
fn waiters_and_repeated_requests_get_references_to_a_large_result() {
    let mut failure = abide_service_protocol::Failure::new(400, large('f'));
    failure.metadata = vec![("order".to_owned(), "7".to_owned())];
    for outcome in [Outcome::Value(large('v').into()), Outcome::Failure(failure)] {
        let mut world = World::new(2);
        let report = target("Report", None, "make");
        let (id, _) = world.invoke_as(&report, 1, 0, HOUR);
        let waiters: Vec<_> = (0..6).map(|key| start(&mut world, "Obj", Some(&key.to_string()), "go")).collect();
        let partitions: BTreeSet<_> = waiters.iter().map(|waiter| world.partition(waiter)).collect();
        assert_eq!(partitions.len(), 2);
        let (early, late) = waiters.split_at(3);
        early.iter().for_each(|waiter| world.effects(waiter, vec![attach(&id, 1)]));
        world.deliver(1);
        let effects = world.share(&id, vec![output_of(&outcome)]);
        world.effects(&id, effects);
        world.effects(&id, vec![end()]);
        late.iter().for_each(|waiter| world.effects(waiter, vec![attach(&id, 1)]));
        world.deliver(2);
        world.invoke_as(&report, 1, 0, HOUR);
        world.operate(&id, Operation::Purge);
        for waiter in &waiters {
            assert!(received(&world, waiter) == outcome.clone().into());
            world.operate(waiter, Operation::Kill);
        }
        assert_bounded(world);
    }
}

#[test]
fn a_large_promise_is_stored_once_for_all_its_readers() {
    let mut world = World::new(1);
    let text = large('p');
    let run = start(&mut world, "Wf", Some("k"), "run");
    let readers = [(); 3].map(|()| start(&mut world, "Wf", Some("k"), "getResult"));
    let peek = wire::PeekPromiseCommand { key: "p".to_owned(), result_completion_id: 1, ..Default::default() };
    world.effects(&readers[0], vec![get_promise("p", 1), suspend(&[1])]);
    world.effects(&run, vec![complete_promise("p", &text, 1)]);
    world.effects(&readers[1], vec![get_promise("p", 1)]);
    world.effects(&readers[2], vec![command(MessageType::PeekPromise, &peek)]);
    for id in readers.iter().chain([&run]) {
        assert!(*id == run || received(&world, id) == NotificationResult::Value(text.clone().into()));
        finish(&mut world, id, vec![output("")]);
    }
    assert_bounded(world);
}

#[test]
fn a_call_refers_to_the_parameter_that_its_caller_has_stored() {
    let mut world = World::new(2);
    let parameter = Bytes::from(large('c'));
    let mut partitions = BTreeSet::new();
    for number in 0..6 {
        let caller = start(&mut world, "Svc", None, "go");
        let key = number.to_string();
        let message = wire::CallCommand {
            service_name: "Obj".to_owned(),
            handler_name: "take".to_owned(),
            key: key.clone(),
            parameter: parameter.clone(),
            invocation_id_notification_idx: 1,
            result_completion_id: 2,
            ..Default::default()
        };
        let effect =
            AttemptEffect { callee: call("Obj", Some(&key), "take", 1).callee, ..command(MessageType::Call, &message) };
        world.effects(&caller, vec![effect]);
        let partition = world.partition(&caller);
        let NotificationResult::InvocationId(callee) = received(&world, &caller) else {
            panic!("the caller learns the id");
        };
        let callee: InvocationId = callee.parse().unwrap();
        partitions.insert(world.partition(&callee) == partition);
        let measured = replay(2, world.log.clone()).pop().unwrap();
        assert!(measured.bytes > LARGE);
        assert!(measured.costs.written_bytes <= measured.bytes + SLACK_BYTES);
        world.deliver(1);
        let input = abide_service_protocol::RawEntry::input(Vec::new(), parameter.clone());
        assert!(world.entries(&callee) == [input]);
        world.operate(&caller, Operation::Kill);
        world.deliver(1);
    }
    assert_eq!(partitions.len(), 2, "calls within and between partitions");
    assert_bounded(world);
}

#[test]
fn operations_on_a_journal_read_none_of_its_values() {
    let mut world = World::new(1);
    let change = state::MutateEntry {
        service: "Obj".to_owned(),
        key: "k".to_owned(),
        service_kind: state::ServiceKind::VirtualObject.into(),
        name: "v".to_owned(),
        value: Some(large('s').into()),
        ..Default::default()
    };
    world.apply(PartitionId(0), Kind::MutateEntry(Box::new(change)));
    let agent = target("Obj", Some("k"), "work");
    let id = agent.invocation_id(None, 1);
    let invoke = state::Invoke {
        id: id.into(),
        target: Some((&agent).into()),
        input: abide_service_protocol::RawEntry::input(Vec::new(), large('i').into()).payload,
        completion_retention_ms: HOUR,
        journal_retention_ms: HOUR,
        ..Default::default()
    };
    world.command(&id, Kind::Invoke(invoke));
    world.effects(&id, vec![pin(6), run("fetch", 1), ran(1, &large('r'))]);
    world.effects(&id, vec![get("v", 2), get("v", 3), sleep(5000, 4), suspend(&[4])]);
    world.pass_time(5000);
    world.operate(&id, Operation::Pause);
    world.operate(&id, Operation::Resume);
    world.operate(&id, Operation::Cancel);
    world.operate(&id, Operation::Kill);
    let journal = world.entries(&id);
    assert_eq!(journal.iter().filter(|entry| entry.payload.len() >= LARGE).count(), 4);
    for from in [0, 6] {
        let new = world.id_beside(&id, from as u8 + 1);
        assert_eq!(world.restart(&id, &new, from, false), RestartOutcome::Done);
        assert!(world.entries(&new) == journal[..=from as usize]);
        let clear_all = command(MessageType::ClearAllState, &wire::Void {});
        finish(&mut world, &new, vec![clear_all, output("")]);
    }
    world.operate(&id, Operation::PurgeJournal);
    assert_bounded(world);
}

#[test]
fn a_large_result_of_version_7_is_read_only_once_more() {
    let mut world = World::at_version(1, 7);
    let text = large('v');
    let report = target("Report", None, "make");
    let (id, _) = world.invoke_as(&report, 1, 0, HOUR);
    world.effects(&id, vec![output(&text), end()]);
    world.announce(PartitionId(0), VERSION);
    world.invoke_as(&report, 1, 0, HOUR);
    let waiter = start(&mut world, "Svc", None, "go");
    let before = world.log.len();
    world.invoke_as(&report, 1, 0, HOUR);
    world.effects(&waiter, vec![attach(&id, 1)]);
    assert!(received(&world, &waiter) == NotificationResult::Value(text.into()));
    assert!(replay(1, world.log)[before..].iter().all(|record| record.costs.read_bytes <= SLACK_BYTES));
}

/// The costs of the records that wait for, kill and delete invocations with journals of this length.
fn costs_with_journals(entries: u32) -> BTreeMap<String, (usize, usize)> {
    let mut world = World::new(1);
    let steps = |last: AttemptEffect| {
        let steps = (1..=entries / 2).flat_map(|number| [run("", number), ran(number, "")]);
        Vec::from_iter([pin(6)].into_iter().chain(steps).chain([last]))
    };
    let brief = world.invoke_as(&target("Svc", None, "go"), 1, 0, 0).0;
    let [killed, purged] = [(); 2].map(|()| start(&mut world, "Svc", None, "go"));
    for id in [&brief, &killed, &purged] {
        world.effects(id, steps(sleep(5000, entries)));
    }
    let before = world.log.len();
    world.effects(&purged, vec![suspend(&[entries])]);
    world.operate(&killed, Operation::Kill);
    world.pass_time(5000);
    finish(&mut world, &brief, vec![output("")]);
    finish(&mut world, &purged, vec![output("")]);
    let new = world.id_beside(&purged, 1);
    assert_eq!(world.restart(&purged, &new, 0, false), RestartOutcome::Done);
    world.operate(&purged, Operation::Purge);
    world.operate(&killed, Operation::PurgeJournal);
    let mut most = BTreeMap::<_, (usize, usize)>::new();
    for Measured { command, costs, .. } in &replay(1, world.log)[before..] {
        let label = match command {
            Kind::Operate(operate) => format!("{:?}", operate.operation()),
            Kind::AttemptEffects(reported)
                if matches!(reported.effects[0].kind, Some(attempt_effect::Kind::Suspended(_))) =>
            {
                "Suspend".to_owned()
            }
            other => name(other),
        };
        let (reads, writes) = most.entry(label).or_default();
        *reads = (costs.reads + costs.scanned).max(*reads);
        *writes = costs.writes.max(*writes);
    }
    most
}

#[test]
fn no_record_costs_more_with_a_journal_of_twice_the_length() {
    let short = costs_with_journals(5000);
    let long = costs_with_journals(10_000);
    assert_eq!(short.len(), 7, "{short:?}");
    for (command, (reads, writes)) in &long {
        let (short_reads, short_writes) = short[command];
        assert!(*reads <= short_reads + 10 && *writes <= short_writes + 10, "{command}: {short:?} and {long:?}");
    }
}

/// The values of the random commands have up to 11 kB. The state machine itself asserts that it reads none of their
/// pieces.
#[test]
fn no_kind_of_command_reads_a_large_row() {
    let logs = (3..6).map(|seed| recorder::record(seed, &[VERSION; 3]));
    let mut kinds = BTreeSet::new();
    for (partition, records) in logs.flat_map(|logs| (0..).map(PartitionId).zip(logs)) {
        let log = (1..).map(Lsn).zip(records).map(|(lsn, record)| (partition, lsn, record));
        for record in replay(2, log) {
            assert!(
                record.costs.largest_read < 4500,
                "{} has read {} bytes",
                name(&record.command),
                record.costs.largest_read
            );
            kinds.insert(name(&record.command));
        }
    }
    let proto = include_str!("../../proto/state.proto");
    let declared = proto.split_once("message Command {").unwrap().1.split_once('}').unwrap().0;
    let declared = declared.lines().filter(|line| line.contains('=')).filter_map(|line| line.split_whitespace().next());
    assert_eq!(kinds, declared.map(str::to_owned).collect());
}
