//! What a hold adds to a journal.

use std::time::Duration;

use abide_invoker::api::{Attempt, Effect, LargeValue, PinnedDeployment, Retry};
use abide_orphans::{CHUNK_BYTES_MAX, Origin};
use abide_service_protocol::frame::HEADER_LENGTH;
use abide_service_protocol::{MessageType, Notification, Outcome, RawEntry};
use abide_types::{CodeVersion, DeploymentId};

use super::cluster::{DIRECT, NEW, origin, simulate};
use super::words::{effects, entry, failed, output, stored};
use crate::secrets::{call, secret_headers};
use crate::support::pinned;

/// The `tail` follows this many `commands`, including the input.
fn check(journal: &'static str, commands: u32, tail: &'static str, expected: &'static str) {
    simulate(DIRECT, move |mut cluster| async move {
        let _left = cluster.leave(origin(), commands, effects(tail));
        let _hold = cluster.hold(journal).await;
        assert_eq!(cluster.new.reported().await, expected, "journal '{journal}', tail '{tail}'");
    });
}

/// Appends an entry whose value stays on disk.
fn push_large(attempt: &mut Attempt, entry: &RawEntry) {
    let value = entry.value_range().unwrap();
    let head = RawEntry { ty: entry.ty, payload: entry.payload.slice(..value.start) };
    let tail = RawEntry { ty: entry.ty, payload: entry.payload.slice(value.end..) };
    let size = value.len();
    let pieces = Box::new(std::iter::once(Ok(entry.payload.slice(value))));
    attempt.large_values.insert(attempt.journal.len(), LargeValue { size, pieces, tail });
    attempt.journal.push(head);
}

#[test]
fn a_hold_adds_what_the_journal_lacks_and_drops_the_suspension() {
    check("", 1, "pay:1 =1 suspend", "pin pay:1 =1 released");
    check("pay:1", 1, "pay:1 !1 suspend", "!1 released");
    check("pay:1 mail:2 !1", 3, "!1 =2 output end", "=2 output end");
}

#[test]
fn a_result_keeps_its_value_or_its_failure() {
    simulate(DIRECT, |mut cluster| async move {
        let _left = cluster.leave(origin(), 3, effects("=1 !2"));
        let _hold = cluster.hold("pay:1 mail:2").await;
        let reported = cluster.new.leader.effects.recv().await.unwrap().effects;
        let results = reported.into_iter().filter_map(|effect| match effect {
            Effect::RunProposal { entry } => Some(entry),
            _ => None,
        });
        assert_eq!(Vec::from_iter(results), ["=1", "!2"].map(entry));
    });
}

#[test]
fn a_tail_pins_an_invocation_with_the_code_version_of_its_attempt() {
    simulate(DIRECT, |mut cluster| async move {
        let code_version = CodeVersion::new(2);
        let _left = cluster.leave(Origin { code_version, ..origin() }, 1, effects("pay:1"));
        let _hold = cluster.hold("").await;
        let reported = cluster.new.leader.effects.recv().await.unwrap().effects;
        let expected = PinnedDeployment { code_version, ..pinned(7).unwrap() };
        assert!(reported.iter().any(|effect| matches!(effect, Effect::Pinned(pin) if *pin == expected)));
    });
}

#[test]
fn a_result_does_not_complete_another_step_with_its_number() {
    check("ship:1", 1, "mail:1 =1 suspend", "released");
    check("pay:1 ship:2", 2, "=1 mail:2 =2 suspend", "=1 released");
}

#[test]
fn commands_of_different_types_differ_although_their_bytes_are_equal() {
    simulate(DIRECT, |mut cluster| async move {
        let _left = cluster.leave(origin(), 1, effects("pay:1 =1"));
        let mut attempt = cluster.new.attempt(NEW, "pay:1");
        attempt.journal[1].ty = MessageType::Sleep.code();
        let _hold = cluster.hold_instead_of(attempt).await;
        assert_eq!(cluster.new.reported().await, "released");
    });
}

#[test]
fn a_tail_adds_nothing_to_a_journal_that_has_lost_the_commands_before_it() {
    check("pay:1", 3, "=2 ship:3", "released");
    check("pay:1 mail:2", 3, "=2 ship:3", "=2 ship:3");
}

#[test]
fn an_orphan_neither_fails_nor_delays_an_invocation_that_has_overtaken_it() {
    check("pay:1", 2, "error", "failed(Policy)");
    check("pay:1 =1 mail:2", 2, "error", "released");
    check("pay:1 =1 mail:2", 2, "", "released");
}

#[test]
fn nothing_follows_an_invalid_command() {
    check("pay:1", 2, "=1 input mail:2", "=1 failed(Policy)");
}

#[test]
fn only_a_failure_of_the_handler_counts_and_keeps_its_kind_of_retry() {
    check("pay:1", 2, "broken", "released");
    for retry in [Retry::Pause, Retry::Fail, Retry::After(Duration::from_secs(3))] {
        simulate(DIRECT, move |mut cluster| async move {
            let _left = cluster.leave(origin(), 2, vec![failed("RT0007", retry)]);
            let _hold = cluster.hold("pay:1").await;
            assert_eq!(cluster.new.reported().await, format!("failed({retry:?})"));
        });
    }
}

#[test]
fn a_tail_counts_only_with_the_pin_of_the_journal() {
    let code_version = CodeVersion::new(2);
    let same = Origin { code_version, ..origin() };
    for (origin, expected) in [
        (same, "=1"),
        (Origin { deployment: DeploymentId(8), ..same }, "released"),
        (Origin { protocol: 6, ..same }, "released"),
        (Origin { code_version: CodeVersion::new(1), ..same }, "released"),
        (Origin { code_version: CodeVersion::new(3), ..same }, "released"),
        (Origin { code_version: None, ..same }, "released"),
    ] {
        simulate(DIRECT, move |mut cluster| async move {
            let _left = cluster.leave(origin, 1, effects("pay:1 =1"));
            let mut attempt = cluster.new.attempt(NEW, "pay:1");
            attempt.pinned = pinned(7).map(|pin| PinnedDeployment { code_version, ..pin });
            let _hold = cluster.hold_instead_of(attempt).await;
            assert_eq!(cluster.new.reported().await, expected, "{origin:?}");
        });
    }
}

#[test]
fn the_newest_tail_decides_and_an_older_one_adds_only_what_fits_it() {
    simulate(DIRECT, |mut cluster| async move {
        let _older = cluster.leave(Origin { attempt: 4, ..origin() }, 1, effects("pay:1 mail:2 !1 =2 undo:3 =3"));
        let _newer = cluster.leave(origin(), 1, effects("pay:1 mail:2 =1 ship:3 broken"));
        let _hold = cluster.hold("").await;
        assert_eq!(cluster.new.reported().await, "pin pay:1 mail:2 =1 ship:3 =2 released");
    });
}

#[test]
fn a_result_of_several_chunks_is_stored_once() {
    for (is_stored, expected) in [(false, "=1 end"), (true, "end")] {
        simulate(DIRECT, move |mut cluster| async move {
            let result = Notification::run(1, Outcome::Value(vec![7; 2 * CHUNK_BYTES_MAX].into())).into_entry();
            let mut attempt = cluster.new.attempt(NEW, "pay:1 output");
            if is_stored {
                push_large(&mut attempt, &result);
            }
            cluster.leave(origin(), 3, vec![stored(result)]).report("end").await;
            let _hold = cluster.hold_instead_of(attempt).await;
            assert_eq!(cluster.new.reported().await, expected);
        });
    }
}

#[test]
fn a_command_is_compared_with_its_value_on_disk() {
    for (byte, expected) in [(7, "end"), (8, "released")] {
        simulate(DIRECT, move |mut cluster| async move {
            let mut attempt = cluster.new.attempt(NEW, "pay:1 =1");
            push_large(&mut attempt, &output(vec![7; 5000].into()));
            cluster.leave(origin(), 2, vec![stored(output(vec![byte; 5000].into()))]).report("end").await;
            let _hold = cluster.hold_instead_of(attempt).await;
            assert_eq!(cluster.new.reported().await, expected);
        });
    }
}

#[test]
fn a_call_with_a_secret_header_equals_its_entry() {
    simulate(DIRECT, |mut cluster| async move {
        let mut call = RawEntry { ty: MessageType::Call.code(), payload: call().slice(HEADER_LENGTH..) };
        secret_headers(1).encrypt_call(&mut call);
        let mut attempt = cluster.new.attempt(NEW, "pay:3");
        attempt.journal.push(call.clone());
        let _left = cluster.leave(origin(), 2, vec![stored(call), stored(entry("=3"))]);
        let _hold = cluster.hold_instead_of(attempt).await;
        assert_eq!(cluster.new.reported().await, "=3");
    });
}
