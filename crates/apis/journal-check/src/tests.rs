//! The rules, on a journal with one unnamed step.
#![allow(clippy::unwrap_used, reason = "tests")]

use abide_admin_types::replays::{Doubt, VerdictName};
use abide_service_protocol::replay::{Difference, Recording, Verdict};
use abide_service_protocol::{MessageType, ProtocolVersion, RawEntry};
use abide_types::{HandlerKind, RunTag, ServiceKind};
use serde_json::Value;

use crate::{Facts, HandlerType, result_of};

fn recording() -> Recording {
    let id = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz".parse().unwrap();
    let entry = |ty: MessageType| RawEntry { ty: ty.code(), payload: Vec::new().into() };
    Recording {
        id,
        awakeable_owner: id,
        run: RunTag::NONE,
        service: "Order".to_owned(),
        key: None,
        handler: "buy".to_owned(),
        protocol: ProtocolVersion::V7,
        random_seed: 1,
        scope: None,
        limit_key: None,
        idempotency_key: None,
        journal: vec![entry(MessageType::Input), entry(MessageType::Run)],
    }
}

fn unfinished() -> Facts {
    Facts {
        is_completed: false,
        is_pinned: true,
        handler_type: HandlerType::new(ServiceKind::Service, HandlerKind::Plain),
        can_replay: true,
        may_await_signal: true,
        failure_cause: None,
        first_removed_header: None,
    }
}

#[test]
fn only_unfinished_invocations_have_doubts() {
    let doubts = |facts: Facts| result_of(&recording(), &facts, Verdict::Compatible).unwrap().doubts;
    assert_eq!(doubts(unfinished()), [Doubt::Signals, Doubt::UnnamedSteps]);
    assert!(doubts(Facts { is_completed: true, ..unfinished() }).is_empty());
}

#[test]
fn a_journal_without_a_random_seed_depends_on_its_sdk() {
    let old = Recording { protocol: ProtocolVersion::V5, ..recording() };
    let result = result_of(&old, &unfinished(), Verdict::Compatible).unwrap();
    assert_eq!(result.doubts, [Doubt::Signals, Doubt::UnnamedSteps, Doubt::OldSdk]);
}

#[test]
fn the_input_of_a_call_without_a_step_is_not_checked() {
    let mut delayed = recording();
    delayed.journal.truncate(1);
    let result = result_of(&delayed, &Facts { is_pinned: false, ..unfinished() }, Verdict::Compatible).unwrap();
    let mut doubts = crate::Doubts::default();
    doubts.add("Order", "buy", &result.doubts);
    assert_eq!(result.doubts, [Doubt::UncheckedInput]);
    assert!(doubts.warnings()[1].contains("their inputs were not checked"), "{:?}", doubts.warnings());
}

#[test]
fn an_error_after_the_last_step_passes_only_with_a_known_cause() {
    let facts = Facts { failure_cause: Some("order * is locked".to_owned()), ..unfinished() };
    for (message, expected) in [("order 7 is locked", VerdictName::Compatible), ("no total", VerdictName::Unknown)] {
        let result = result_of(&recording(), &facts, Verdict::FailsAfterwards(500, message.to_owned()));
        assert_eq!(result.unwrap().verdict, expected, "{message}");
    }
}

#[test]
fn a_removed_header_explains_no_earlier_difference() {
    let facts = Facts { first_removed_header: Some(3), ..unfinished() };
    for (step, expected) in [(1, false), (3, true), (5, true)] {
        let difference = Difference { step, recorded: String::new(), reason: String::new(), message: String::new() };
        assert_eq!(facts.may_be_due_to_removed_header(&Verdict::Incompatible(difference)), expected, "{step}");
    }
}

#[test]
fn an_export_stays_valid_for_a_program_that_ignores_its_facts() {
    let export = unfinished().to_export(&recording());
    assert_eq!(Facts::from_export(&export).unwrap(), (recording(), Some(unfinished())));
    let mut fields: Value = serde_json::from_str(&export).unwrap();
    fields.as_object_mut().unwrap().remove("facts").unwrap();
    assert_eq!(Facts::from_export(&fields.to_string()).unwrap(), (recording(), None));
}
