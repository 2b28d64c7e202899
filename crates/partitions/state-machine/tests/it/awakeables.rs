//! Only an id with the secret answers an awakeable, and a restart receives the answers for the steps that it has
//! copied.

use abide_service_protocol::{MessageType, Notification, NotificationResult};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{RestartOutcome, VERSION, awakeable_owner, tag_to_stored};
use abide_types::{AwakeableId, InvocationId, PartitionId, RunTag};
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
    let (run, secret) = tag_to_stored(awakeable.run);
    let signal = Kind::Signal(state::Signal {
        id: awakeable.invocation.into(),
        signal: Some(state::signal::Signal::Index(awakeable.signal)),
        outcome: Some(state::Outcome { outcome }),
        run,
        secret,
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

/// Answers as a handler does.
fn answer_in_handler(world: &mut World, awakeable: AwakeableId, text: &'static str) {
    let sender = world.invoke("Svc", None, "approve");
    world.effects(&sender, vec![resolve(awakeable, text)]);
    world.deliver(1);
}

/// Ids of the same awakeable without a tag, with a number, and with one wrong bit in each byte of the secret.
fn guesses(real: AwakeableId) -> Vec<AwakeableId> {
    let RunTag::Secret(secret) = real.run else {
        panic!("{real} has no secret");
    };
    let nearly = (0..secret.len()).map(|at| {
        let mut wrong = secret;
        wrong[at] ^= 1;
        RunTag::Secret(wrong)
    });
    let tags = [RunTag::NONE, RunTag::Number(1), RunTag::Secret([0; RunTag::SECRET_LENGTH])];
    tags.into_iter().chain(nearly).map(|run| AwakeableId { run, ..real }).collect()
}

#[test]
fn only_the_id_with_the_secret_answers_a_new_invocation() {
    for send in [answer, answer_in_handler] {
        for (service, key, handler) in [("Svc", None, "go"), ("Obj", Some("k"), "add"), ("Wf", Some("k"), "run")] {
            let mut world = World::new(4);
            let id = world.invoke(service, key, handler);
            let real = awakeable(&world, &id);
            for guess in guesses(real) {
                send(&mut world, guess, "guessed");
            }
            send(&mut world, real, "yes");
            assert_eq!(answers(&world, &id), ["yes"], "{service}");
        }
    }
}

#[test]
fn only_the_id_with_the_secret_answers_a_restart() {
    let mut world = World::new(1);
    let id = world.invoke("Order", None, "place");
    play(&mut world, &id, "rfo");
    let real = awakeable(&world, &id);
    let new = restart(&mut world, &id, 1, 2);
    let of_restart = AwakeableId { invocation: new, run: RunTag::NONE, ..real };
    for guess in guesses(real).into_iter().chain([of_restart]) {
        answer(&mut world, guess, "guessed");
    }
    answer(&mut world, real, "yes");
    assert_eq!(answers(&world, &id), ["yes"]);
    assert_eq!(answers(&world, &new), ["yes"]);
}

#[test]
fn a_secret_depends_on_the_key_and_outlives_it() {
    let [(mut world, id), (other, same_id)] = [1, 2].map(|key: u8| {
        let mut world = World::new(1);
        let secret_key = Bytes::from(vec![key; 16]);
        let announce = state::AnnounceLeader { epoch: 1, secret_key, ..Default::default() };
        world.apply(PartitionId(0), Kind::AnnounceLeader(announce));
        world.reopen(PartitionId(0));
        let id = world.invoke("Wf", Some("k"), "run");
        (world, id)
    });
    assert_eq!((id, world.incarnation(&id)), (same_id, other.incarnation(&id)));
    let real = awakeable(&world, &id);
    assert_ne!(real, awakeable(&other, &id));

    world.announce(PartitionId(0), VERSION);
    answer(&mut world, real, "yes");
    assert_eq!(answers(&world, &id), ["yes"]);
}

#[test]
fn ids_from_before_the_upgrade_stay_valid() {
    let mut world = World::at_version(1, 12);
    let plain = world.invoke("Svc", None, "go");
    let workflow = world.invoke("Wf", Some("k"), "run");
    let failed = world.invoke("Order", None, "place");
    play(&mut world, &failed, "rfo");
    let asked = [plain, workflow, failed].map(|id| awakeable(&world, &id));
    assert!(asked.iter().all(|id| !id.run.is_secret()));

    world.announce(PartitionId(0), VERSION);
    let restarted = restart(&mut world, &failed, 1, 2);
    for (id, asked) in [plain, workflow, restarted].iter().zip(asked) {
        assert_eq!(awakeable(&world, id), asked);
        answer(&mut world, asked, "yes");
        assert_eq!(answers(&world, id), ["yes"]);
    }
}

#[test]
fn version_12_treats_a_secret_like_the_programs_that_do_not_know_it() {
    let mut world = World::at_version(1, 12);
    let id = world.invoke("Svc", None, "go");
    let with_secret = AwakeableId { run: RunTag::Secret([1; RunTag::SECRET_LENGTH]), ..awakeable(&world, &id) };
    answer_in_handler(&mut world, with_secret, "an id that cannot be decoded");
    answer(&mut world, with_secret, "an unknown field");
    assert_eq!(answers(&world, &id), ["an unknown field"]);
}

#[test]
fn a_handler_that_passes_on_an_id_cannot_be_made_to_cancel() {
    let mut world = World::new(1);
    let id = world.invoke("Svc", None, "go");
    answer_in_handler(&mut world, AwakeableId { invocation: id, run: RunTag::NONE, signal: 1 }, "");
    assert_eq!(world.journal(&id), ["Input"]);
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
