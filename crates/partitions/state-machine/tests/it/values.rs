//! Large values are stored once, and come back with the same bytes.

use abide_service_protocol::{MessageType, Notification, RawEntry};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, AttemptEffect, Operation, attempt_effect, command::Kind};
use abide_state_machine::{Contradiction, Reply, VERSION, read_state, state_version};
use abide_types::{InvocationId, PartitionId};
use bytes::Bytes;
use proptest::prelude::*;

use crate::harness::effect::*;
use crate::harness::{World, count_costs, take_costs, target};

const HOUR: u64 = 3_600_000;

/// Text that does not compress.
fn noise(seed: u64, bytes: usize) -> String {
    let word = |number: u64| format!("{:016x}", xxhash_rust::xxh3::xxh3_64_with_seed(&number.to_be_bytes(), seed));
    let words: String = (0..bytes.div_ceil(16) as u64).map(word).collect();
    words[..bytes].to_owned()
}

fn call(world: &mut World, handler: &str, retention: u64) -> InvocationId {
    let random = world.log.len() as u128;
    world.invoke_as(&target("Obj", Some("k"), handler), random, 0, retention).0
}

/// A whole call that ends with these effects.
fn run_call(world: &mut World, retention: u64, mut effects: Vec<AttemptEffect>) -> InvocationId {
    let id = call(world, "go", retention);
    effects.push(end());
    let effects = world.share(&id, effects);
    world.effects(&id, effects);
    id
}

fn value(world: &World) -> Option<Bytes> {
    read_state(&world.stores[0], &keys::state("Obj", "k", b"v")).unwrap()
}

/// The entries after the input.
fn entries(world: &World, id: &InvocationId) -> Vec<RawEntry> {
    world.entries(id).split_off(1)
}

fn entry_of(effect: &AttemptEffect) -> RawEntry {
    let Some(attempt_effect::Kind::Command(entry)) = effect.kind.clone() else {
        panic!("expected a command");
    };
    RawEntry { ty: entry.ty as u16, payload: entry.payload }
}

fn log_bytes(world: &World) -> usize {
    world.log.iter().map(|(.., record)| record.len()).sum()
}

fn stored_bytes(world: &World) -> usize {
    world.stores[0].0.iter().map(|(key, row)| key.len() + row.len()).sum()
}

/// Lets all journals expire, and deletes the garbage.
fn clean_up(world: &mut World) {
    world.now += HOUR;
    world.upkeep(100_000);
    while world.rows(Table::Garbage) > 0 {
        world.upkeep(100_000);
    }
}

#[test]
fn a_call_that_reads_and_returns_a_large_state_writes_no_copy() {
    let mut world = World::new(1);
    let text = noise(1, 100_000);
    run_call(&mut world, HOUR, vec![set("v", &text), output(&text)]);
    assert!(log_bytes(&world) < 105_000, "the result equals a value that is not applied yet");
    for read in [got("v", &text), get("v", 1)] {
        let before = log_bytes(&world);
        count_costs();
        let id = run_call(&mut world, HOUR, vec![read.clone(), output(&text)]);
        assert!(take_costs().written_bytes + log_bytes(&world) - before < 2000);
        let mut expected = vec![entry_of(&read), entry_of(&output(&text))];
        if expected[0].message_type() == Some(MessageType::GetLazyState) {
            expected.insert(1, Notification::state(1, Some(text.clone().into())).into_entry());
        }
        assert_eq!(entries(&world, &id), expected);
        assert!(world.take_transcript().ends_with(&format!(" {text}\n")));
    }
}

#[test]
fn a_chat_costs_a_few_times_its_history_wherever_it_grows() {
    for place in [|_| 0, |length| length / 2, |length| length] as [fn(usize) -> usize; 3] {
        let mut world = World::new(1);
        let mut history = String::new();
        let mut ids = Vec::new();
        for turn in 0..40 {
            let read = got("v", &history);
            history.insert_str(place(history.len()), &noise(turn, 10_000));
            // A counter at the start changes too.
            history.replace_range(..4, &format!("{turn:04}"));
            let effects = vec![read, set("v", &history), output(&history)];
            ids.push((run_call(&mut world, HOUR, effects.clone()), effects));
        }
        assert!(log_bytes(&world) < 3 * history.len(), "{}", log_bytes(&world));
        assert!(stored_bytes(&world) < 3 * history.len(), "{}", stored_bytes(&world));
        for (id, effects) in &ids {
            assert!(entries(&world, id) == effects.iter().map(entry_of).collect::<Vec<_>>());
        }
        clean_up(&mut world);
        assert!(stored_bytes(&world) < history.len() * 21 / 20);
        assert_eq!(value(&world).unwrap(), history);
    }
}

#[test]
fn reading_a_value_costs_the_same_after_many_versions() {
    let text = noise(1, 200_000);
    let reads = [0, 30].map(|versions| {
        let mut world = World::new(1);
        for version in (0..=versions).rev() {
            run_call(&mut world, HOUR, vec![set("v", &text[version * 3000..]), output("")]);
        }
        count_costs();
        assert_eq!(value(&world).unwrap(), text);
        take_costs().reads
    });
    assert_eq!(reads[0], reads[1]);
}

#[test]
fn a_value_that_is_replaced_while_a_shared_handler_reads_it_stays() {
    let mut world = World::new(1);
    let old = noise(1, 100_000);
    run_call(&mut world, 0, vec![set("v", &old), output("")]);
    let reader = call(&mut world, "get", HOUR);
    let writer = call(&mut world, "go", 0);
    // The leader has proposed all three before it applies the first.
    let write = world.share(&writer, vec![set("v", &noise(2, 100_000)), output(""), end()]);
    let purge = world.purge(1000);
    let read = world.share(&reader, vec![got("v", &old)]);
    assert_eq!(read[0].sharing.as_ref().unwrap().pieces, []);
    world.effects(&writer, write);
    world.apply(PartitionId(0), purge);
    world.effects(&reader, read);
    clean_up(&mut world);
    assert_eq!(world.start(&reader), 1);
    assert_eq!(entries(&world, &reader), [entry_of(&got("v", &old))]);
}

#[test]
fn a_command_that_lacks_pieces_starts_its_invocation_again() {
    let mut world = World::new(1);
    let id = call(&mut world, "go", HOUR);
    let mut effects = world.share(&id, vec![set("v", &noise(1, 100_000)), output(""), end()]);
    effects[0].sharing.as_mut().unwrap().pieces.pop();
    world.effects(&id, effects);
    assert_eq!((world.start(&id), world.journal(&id)), (2, vec!["Input"]));
    assert_eq!(world.rows(Table::Piece), 0);
}

#[test]
fn a_result_outlives_its_journal_and_reaches_those_who_ask() {
    let mut world = World::new(1);
    let text = noise(1, 50_000);
    let service = target("Svc", None, "go");
    let (id, _) = world.invoke_as(&service, 1, 0, HOUR);
    let effects = world.share(&id, vec![output(&noise(2, 5000)), output(&text), end()]);
    world.effects(&id, effects);
    assert!(stored_bytes(&world) < 56_000);
    world.operate(&id, Operation::PurgeJournal);
    world.upkeep(1000);
    let (_, Reply::Invoked(again)) = world.invoke_as(&service, 1, 0, HOUR) else {
        panic!("expected the reply to an invoke");
    };
    let success = state::outcome::Outcome::Success(text.clone().into());
    let outcome = again.finished.unwrap().outcome.read(&world.stores[0]);
    assert_eq!(outcome.unwrap().outcome, Some(success));
    let (waiter, _) = world.invoke_as(&service, 2, 0, HOUR);
    world.effects(&waiter, vec![attach(&id, 1)]);
    assert!(world.take_transcript().ends_with(&format!(" {text}\n")));
    let effects = world.share(&waiter, vec![output(&noise(3, 5000))]);
    world.effects(&waiter, effects);
    world.operate(&waiter, Operation::Kill);
    clean_up(&mut world);
    assert_eq!(world.rows(Table::Piece), 0);
}

#[test]
fn limits_and_versions_of_a_state_see_the_whole_value() {
    let mut world = World::new(1);
    let text = noise(1, 50_000);
    world.state_limits = Some(state::StateLimits { expires: false, size_max: 60_000 });
    run_call(&mut world, HOUR, vec![set("v", &text), output("")]);
    run_call(&mut world, HOUR, vec![set("w", &text), output("")]);
    assert!(world.take_transcript().contains("would have 100002 bytes"));
    let mutation = state::MutateState {
        service: "Obj".to_owned(),
        key: "k".to_owned(),
        service_kind: state::ServiceKind::VirtualObject.into(),
        version: Some(state_version(&[("v".into(), text.into())])),
        ..Default::default()
    };
    world.apply(PartitionId(0), Kind::MutateState(mutation));
    assert_eq!(value(&world), None);
    clean_up(&mut world);
    assert_eq!(world.rows(Table::Piece), 0);
}

#[test]
fn a_value_of_a_release_is_copied_at_most_once() {
    let mut world = World::at_version(1, 6);
    let text = noise(1, 100_000);
    let id = call(&mut world, "go", 0);
    world.effects(&id, vec![set("v", &text), output(""), end()]);
    world.announce(PartitionId(0), VERSION);
    for _ in 0..10 {
        run_call(&mut world, HOUR, vec![get("v", 1), got("v", &text), output(&text)]);
    }
    assert!(stored_bytes(&world) < 215_000);
    assert_eq!(value(&world).unwrap(), text);
}

#[test]
fn a_missing_or_short_piece_is_a_contradiction() {
    let mut world = World::new(1);
    run_call(&mut world, HOUR, vec![set("v", &noise(1, 50_000)), output("")]);
    let pieces = world.stores[0].0.range(keys::table_start(Table::Piece)..keys::table_end(Table::Piece));
    for (key, content) in pieces {
        for replacement in [None, Some(content.slice(24..))] {
            let mut store = world.stores[0].clone();
            store.0.remove(key);
            store.0.extend(replacement.map(|value| (key.clone(), value)));
            let error = read_state(&store, &keys::state("Obj", "k", b"v")).unwrap_err();
            assert!(error.source.unwrap().is::<Contradiction>());
            assert!(store.check().is_err());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    /// Values that repeat themselves have equal pieces, also within one node.
    #[test]
    fn any_value_keeps_its_bytes(parts in prop::collection::vec((0..3_u64, 0..9000_usize, 1..60_usize), 0..4)) {
        let mut world = World::new(1);
        let mut text = String::new();
        for (seed, bytes, times) in parts {
            text += &noise(seed, bytes).repeat(times);
            run_call(&mut world, seed * 1000, vec![set("v", &text), output(&text)]);
            prop_assert!(value(&world).unwrap() == text);
        }
        run_call(&mut world, 0, vec![clear("v"), output("")]);
        clean_up(&mut world);
        prop_assert_eq!(world.rows(Table::Piece), 0);
    }
}
