//! A restart receives the answers to the awakeables of the steps that it has copied.

use abide_service_protocol::{MessageType, Notification, NotificationResult};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{RestartOutcome, awakeable_owner};
use abide_types::{AwakeableId, InvocationId};
use bytes::Bytes;

use crate::harness::World;
use crate::harness::effect::*;

/// The id that the handler computes for its first awakeable.
fn awakeable(world: &World, id: &InvocationId) -> AwakeableId {
    let (invocation, run) = awakeable_owner(id, &world.invocation(id).unwrap());
    AwakeableId { invocation, run, signal: 17 }
}

/// Sends a request twice, as after a failover.
fn answer(world: &mut World, awakeable: AwakeableId, text: &'static str) {
    let outcome = Some(state::outcome::Outcome::Success(Bytes::from(text)));
    let signal = Kind::Signal(state::Signal {
        id: awakeable.invocation.into(),
        signal: Some(state::signal::Signal::Index(awakeable.signal)),
        outcome: Some(state::Outcome { outcome }),
        run: awakeable.run.0,
        request_id: Bytes::from(text),
        ..Default::default()
    });
    world.command(&awakeable.invocation, signal.clone());
    world.command(&awakeable.invocation, signal);
}

/// The answers in a journal.
fn answers(world: &World, id: &InvocationId) -> Vec<Bytes> {
    let journal = world.entries(id);
    let signals = journal.iter().filter(|entry| entry.ty == MessageType::Signal.code());
    let values = signals.map(|entry| match Notification::decode(entry).unwrap().result {
        NotificationResult::Value(value) => value,
        other => panic!("{other:?}"),
    });
    values.collect()
}

/// Writes a journal: `r` is a run, `f` one that fails, `i` state with the id of the awakeable, `s` other state, `a` the
/// answer, and `o` the output.
fn play(world: &mut World, id: &InvocationId, script: &str) {
    let awakeable = awakeable(world, id);
    for step in script.chars() {
        let completion = world.invocation(id).unwrap().journal_length;
        let effects = match step {
            'r' => vec![pin(6), run("step", completion), ran(completion, "")],
            'f' => vec![pin(6), run("step", completion), run_failed(completion)],
            'i' => vec![pin(6), set("approval", &format!("\"{awakeable}\""))],
            's' => vec![pin(6), set("other", "1")],
            'o' => vec![failure(), end()],
            _ => {
                answer(world, awakeable, "yes");
                continue;
            }
        };
        world.effects(id, effects);
    }
}

fn restart(world: &mut World, id: &InvocationId, number: u8, from: u32) -> InvocationId {
    let new = world.id_beside(id, number);
    assert_eq!(world.restart(id, &new, from, false), RestartOutcome::Done);
    new
}

#[test]
fn a_stored_answer_is_copied_unless_a_repeated_step_asks_again() {
    // The restart copies what precedes the bar.
    for (script, expected) in [
        ("ra|fo", "copied"),
        ("r|afo", "copied"),
        ("r|fao", "copied"),
        ("r|sarfo", "copied"),
        ("r|foa", "copied"),
        ("r|rfoa", "copied"),
        ("i|raro", "copied"),
        ("r|iao", "dropped"),
        ("s|rao", "dropped"),
        ("|rao", "dropped"),
        ("|roa", "dropped"),
        ("r|rao", "refused"),
    ] {
        let mut world = World::new(1);
        let id = world.invoke("Order", Some("k"), "place");
        let (kept, repeated) = script.split_once('|').unwrap();
        play(&mut world, &id, kept);
        let from = world.invocation(&id).unwrap().journal_length - 1;
        play(&mut world, &id, repeated);
        let new = world.id_beside(&id, 1);
        let found = match world.restart(&id, &new, from, false) {
            RestartOutcome::UnclearAnswer(named) => {
                assert_eq!(named, awakeable(&world, &id));
                assert_eq!(world.invocation(&new), None);
                assert!(!world.invocation(&id).unwrap().is_restarted);
                assert_eq!(world.restart(&id, &new, from, true), RestartOutcome::Done);
                assert!(answers(&world, &new).is_empty());
                "refused"
            }
            RestartOutcome::Done if answers(&world, &new) == ["yes"] => "copied",
            RestartOutcome::Done if answers(&world, &new).is_empty() => "dropped",
            other => panic!("{script}: {other:?}"),
        };
        assert_eq!(found, expected, "{script}");
    }
}

#[test]
fn an_answer_reaches_all_restarts_with_copied_steps_also_after_a_purge() {
    let mut world = World::new(1);
    let id = world.invoke("Order", None, "place");
    play(&mut world, &id, "rfo");
    let asked = awakeable(&world, &id);
    let [failed, sibling] = [1, 2].map(|number| restart(&mut world, &id, number, 2));
    let fresh = restart(&mut world, &id, 3, 0);
    play(&mut world, &failed, "fo");
    let second = restart(&mut world, &failed, 4, 2);
    assert_eq!(awakeable(&world, &second), asked);
    assert_ne!(awakeable(&world, &fresh), asked);
    world.operate(&id, Operation::Purge);
    answer(&mut world, asked, "yes");
    let third = restart(&mut world, &failed, 5, 2);
    for id in [sibling, second, third] {
        assert_eq!(answers(&world, &id), ["yes"]);
    }
    assert!(answers(&world, &fresh).is_empty());

    for id in [sibling, second, third] {
        play(&mut world, &id, "o");
    }
    world.now += 3_600_000;
    world.upkeep(1000);
    assert_eq!(world.rows(Table::Restart), 0);
}

#[test]
fn a_restart_and_the_next_run_of_its_key_have_separate_answers() {
    let mut world = World::new(1);
    let invoke = |world: &mut World| {
        let caller = world.invoke("Svc", None, "go");
        world.effects(&caller, vec![call_once("Order", "place", "key")]);
        world.id("inv2")
    };
    let id = invoke(&mut world);
    play(&mut world, &id, "rfo");
    let asked = awakeable(&world, &id);
    let new = restart(&mut world, &id, 1, 2);
    world.operate(&id, Operation::Purge);
    invoke(&mut world);
    let later = awakeable(&world, &id);
    answer(&mut world, asked, "first");
    answer(&mut world, later, "second");
    assert_eq!(answers(&world, &new), ["first"]);
    assert_eq!(answers(&world, &id), ["second"]);
}

#[test]
fn a_late_answer_is_not_stored_if_no_restart_can_use_it() {
    for (version, service, handler, wait) in
        [(7, "Order", "place", 0), (8, "Wf", "run", 0), (8, "Order", "place", 1000)]
    {
        let mut world = World::at_version(1, version);
        let id = world.invoke(service, Some("k"), handler);
        play(&mut world, &id, "ro");
        world.now += wait;
        play(&mut world, &id, "a");
        assert_eq!(world.journal(&id).last(), Some(&"Output"), "{version} {service}");
    }
}

#[test]
fn the_invariants_notice_a_restart_that_answers_cannot_reach() {
    let mut world = World::new(1);
    let id = world.invoke("Order", None, "place");
    play(&mut world, &id, "rfo");
    restart(&mut world, &id, 1, 2);
    let mut store = world.stores.swap_remove(0);
    store.0.retain(|key, _| key[0] != Table::Restart as u8);
    assert!(store.check().unwrap_err().contains("restarts"));
}
