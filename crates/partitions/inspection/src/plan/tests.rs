//! Journals in, plan out.
//!
//! A journal is a list of words. `a` is the root of the tree, `b` and `c` are callees, and `s` is outside of it.
//!
//! | word | entry |
//! | --- | --- |
//! | `run:x`, `sleep:x`, `promise:x` | a step with the name `x` |
//! | `call:b`, `send:a`, `cancel:b` | a call and the id of its callee, or its cancellation |
//! | `ok:x`, `fail:x` | the result of that step or call |
//! | `get`, `set`, `get:x` | a read or a write of state |
//! | `throw`, `return` | the output |
//!
//! Words in capitals are further facts about the invocation.

#![allow(clippy::unwrap_used, reason = "tests")]

mod questions;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::api::InvocationInfo;
use abide_partition_client::scan::ScanRow;
use abide_service_protocol::replay::Difference;
use abide_service_protocol::{Failure, MessageType, Notification, Outcome, RawEntry, proto as sdk};
use abide_state_machine::proto::{self, HandlerKind, ServiceKind, Status};
use abide_state_machine::{keys, outcome_to_stored};
use abide_types::{InvocationId, PartitionId, PartitionKey, ServiceKeys, Timestamp};
use prost::Message;

use super::member::TreeMember;
use super::newer::NewerCall;
use super::reads::Change;
use super::rules::{Checks, Facts, Plan, plan};
use super::sent::{Fate, UnconfirmedCall};
use super::steps::Steps;
use super::{Reason, Replay, Terms};

fn id_of(name: &str) -> InvocationId {
    InvocationId::new(PartitionKey(1), [name.as_bytes()[0]; 16])
}

fn entries(word: &str) -> Vec<RawEntry> {
    let (kind, name) = word.split_once(':').unwrap_or((word, "-"));
    let result_completion_id = u32::from(name.as_bytes()[0]);
    let invocation_id_notification_idx = 1000 + result_completion_id;
    let callee = Notification::call_invocation_id(invocation_id_notification_idx, &id_of(name)).into_entry();
    let name = name.to_owned();
    match kind {
        "run" => vec![command(MessageType::Run, &sdk::RunCommand { result_completion_id, name })],
        "sleep" => vec![command(MessageType::Sleep, &sdk::SleepCommand { result_completion_id, ..Default::default() })],
        "promise" => {
            let get = sdk::GetPromiseCommand { result_completion_id, key: name, ..Default::default() };
            vec![command(MessageType::GetPromise, &get)]
        }
        "call" => {
            let call = sdk::CallCommand { result_completion_id, invocation_id_notification_idx, ..Default::default() };
            vec![command(MessageType::Call, &call), callee]
        }
        "send" => {
            let send = sdk::OneWayCallCommand { invocation_id_notification_idx, ..Default::default() };
            vec![command(MessageType::OneWayCall, &send), callee]
        }
        "cancel" => {
            let signal_id = Some(sdk::send_signal_command::SignalId::Idx(1));
            let result = Some(sdk::send_signal_command::Result::Void(Default::default()));
            let target_invocation_id = id_of(&name).to_string();
            let signal = sdk::SendSignalCommand { target_invocation_id, signal_id, result, ..Default::default() };
            vec![command(MessageType::SendSignal, &signal)]
        }
        "get" => {
            let result = Some(sdk::get_eager_state_command::Result::Value(Default::default()));
            let get = sdk::GetEagerStateCommand { key: name.into(), result, ..Default::default() };
            vec![command(MessageType::GetEagerState, &get)]
        }
        "set" => {
            let set = sdk::SetStateCommand { key: name.into(), value: Some(Default::default()), ..Default::default() };
            vec![command(MessageType::SetState, &set)]
        }
        "ok" => vec![Notification::run(result_completion_id, Outcome::Value("".into())).into_entry()],
        "fail" => vec![Notification::run(result_completion_id, failed()).into_entry()],
        "throw" | "return" => {
            let result = Some(sdk::output_command::Result::Value(sdk::Value::default()));
            vec![command(MessageType::Output, &sdk::OutputCommand { result, ..Default::default() })]
        }
        fact => {
            assert_eq!(fact, fact.to_uppercase());
            Vec::new()
        }
    }
}

fn command(ty: MessageType, message: &impl Message) -> RawEntry {
    RawEntry { ty: ty.code(), payload: message.encode_to_vec().into() }
}

fn failed() -> Outcome {
    Outcome::Failure(Failure::new(500, "timeout"))
}

fn member(name: &str, journal: &str) -> Arc<TreeMember> {
    let has = |word| journal.contains(word);
    let service = if has("TWIN") { "b" } else { name };
    let mut target = proto::Target { service: service.to_owned(), ..Default::default() };
    if has("OBJECT") {
        target.set_service_kind(ServiceKind::VirtualObject);
    } else if has("WORKFLOW") {
        target.set_service_kind(ServiceKind::Workflow);
        target.set_handler_kind(HandlerKind::Run);
    }
    let row = proto::Invocation {
        target: Some(target),
        status: Status::Completed.into(),
        outcome: Some(outcome_to_stored(if has("return") { Outcome::Value("".into()) } else { failed() })),
        completion_retention_ms: u64::MAX,
        cancelled: has("CANCELLED"),
        is_dismissed: has("DISMISSED"),
        restarted_from: if has("SUCCESSOR") { id_of("o").into() } else { "".into() },
        idempotency_key: has("HIDDEN").then(String::new),
        ..Default::default()
    };
    let row = ScanRow {
        key: keys::invocation(&id_of(name)),
        value: row.encode_to_vec().into(),
        attempt: None,
        omitted_bytes: 0,
        last_heartbeat_at: Default::default(),
    };
    let stored = Stored::read(PartitionId(0), row, Timestamp(0)).unwrap().unwrap();
    let mut steps = Steps::default();
    for entry in [RawEntry::input(Vec::new(), "".into())].into_iter().chain(journal.split(' ').flat_map(entries)) {
        steps.add(&entry, ServiceKeys::default());
    }
    Arc::new(TreeMember { stored, steps, has_journal: !has("EXPIRED") })
}

fn checks(journal: &str) -> Checks {
    let mut checks = Checks { replay: Replay::Same, ..Checks::default() };
    for word in journal.split(' ') {
        match word.split_once(':').unwrap_or((word, "")) {
            ("DOWN", _) => checks.replay = Replay::Impossible(String::new()),
            ("UNTESTED", _) => checks.replay = Replay::Untested,
            ("ESCAPED", _) => checks.replay = Replay::Escaped,
            ("NEWER", kind) => {
                let info = member("n", "return").stored.info.clone();
                checks.newer_call = Some(NewerCall { info, has_effect: kind != "GETTER" });
            }
            ("OUTLASTS", _) => checks.outlasts_newer_calls = true,
            ("IGNORES", _) => checks.ignores_failures = true,
            ("CHANGED", _) => checks.changes.push(Change { step: 1, what: String::new() }),
            ("DIFFERS", step) => {
                let [recorded, reason, message] = Default::default();
                checks.replay = Replay::Differs(Difference { step: step.parse().unwrap(), recorded, reason, message });
            }
            _ => {}
        }
    }
    checks
}

/// The words `LATE`, `LOST:index` and `GONE:index` say what came of a call.
fn unconfirmed(journal: &str) -> Vec<UnconfirmedCall> {
    let call = |word: &str| {
        let (fate, index) = match word.split_once(':').unwrap_or((word, "0")) {
            ("LATE", index) => (Fate::CancelledTooLate, index),
            ("LOST", index) => (Fate::Failed, index),
            ("GONE", index) => (Fate::Expired, index),
            _ => return None,
        };
        Some(UnconfirmedCall { index: index.parse().unwrap(), name: "/".to_owned(), fate })
    };
    journal.split_whitespace().filter_map(call).collect()
}

fn facts_of(tree: &str) -> Facts {
    let journals: BTreeMap<_, _> = tree.split("; ").map(|pair| pair.split_once(" = ").unwrap()).collect();
    let find = |name| journals.get(name).map(|journal| member(name, journal));
    Facts {
        root: find("a").unwrap(),
        callers: find("s").into_iter().collect(),
        callees: ["b", "c"].into_iter().filter_map(|name| Some((id_of(name), find(name)?))).collect(),
        checks: journals.iter().map(|(name, journal)| (id_of(name), checks(journal))).collect(),
        unconfirmed: journals.iter().map(|(name, journal)| (id_of(name), unconfirmed(journal))).collect(),
    }
}

fn terms_of(accepted: &[Reason]) -> Terms<'static> {
    let may_read = &|info: &InvocationInfo| info.idempotency_key.is_none();
    Terms { accepted: accepted.to_vec(), ..Terms::new(may_read, Arc::default()) }
}

fn plan_of(tree: &str, accepted: &[Reason]) -> Plan {
    plan(&facts_of(tree), &terms_of(accepted))
}

/// The reasons against a repair. Without any, each restart with its last kept entry and the steps that run again.
fn planned(tree: &str, accepted: &[Reason]) -> String {
    let plan = plan_of(tree, accepted);
    let mut parts: Vec<_> = plan.obstacles.iter().map(|obstacle| format!("{:?}", obstacle.reason)).collect();
    parts.dedup();
    for restart in plan.restarts.values().filter(|_| plan.obstacles.is_empty()) {
        let forgotten = restart.member.steps.finished.outside(restart.forgets_from.later());
        let names = forgotten.iter().map(|step| &step.name).chain(&restart.retried);
        let repeated: String = names.flat_map(|name| [" ", name]).collect();
        parts.push(format!("{}..{}{repeated}", restart.member.stored.info.target.service, restart.options.from));
    }
    parts.join(", ")
}

#[test]
fn plain_failures_are_repaired_without_a_question() {
    for (tree, restarts) in [
        ("a = run:x ok:x run:y fail:y throw", "a..2 y"),
        ("a = run:x ok:x run:y fail:y throw UNTESTED", "a..2 y"),
        ("a = run:x ok:x run:y fail:y throw DIFFERS:3", "a..2 y"),
        ("a = run:x ok:x throw DIFFERS:3", "a..2"),
        // The attempts of `y` were used up.
        ("a = run:x ok:x run:y", "a..2 y"),
        ("a = run:x run:y fail:x ok:y throw", "a..4 x"),
        ("a = call:b fail:b throw; b = run:x fail:x throw", "a..3, b..0 x"),
        ("a = call:b sleep:t fail:b throw; b = run:x fail:x throw", "a..4, b..0 x"),
        ("a = call:b call:c run:x ok:x run:y ok:y fail:b ok:c throw; b = run:x fail:x throw", "a..10, b..0 x"),
        ("a = call:b fail:b throw; b = return SUCCESSOR", "a..3"),
        ("a = get run:x fail:x throw WORKFLOW", "a..1 x"),
        ("s = sleep:t ok:t send:a run:x ok:x return; a = run:x fail:x throw", "a..0 x"),
    ] {
        assert_eq!(planned(tree, &[]), restarts, "{tree}");
    }
}

#[test]
fn a_doubt_stops_a_repair_until_it_is_accepted() {
    use Reason::{NotChecked, NotFailed, OtherSteps, PartCancelled, PartRestarted, ReadState, RetainedFailure, WentOn};
    for (tree, doubt, restarts) in [
        ("a = run:x ok:x run:y fail:y run:z ok:z throw", WentOn, "a..4 z y"),
        ("a = run:x fail:x run:y ok:y run:z fail:z throw", WentOn, "a..4 z"),
        ("a = run:x fail:x run:y ok:y throw DIFFERS:5", WentOn, "a..4"),
        ("a = call:b fail:b run:y ok:y throw IGNORES; b = run:x fail:x throw", WentOn, "a..5, b..0 x"),
        ("a = call:b sleep:t ok:t run:r fail:b ok:r throw; b = run:x fail:x throw", WentOn, "a..7, b..0 x"),
        ("a = call:b call:c ok:c run:r fail:b ok:r throw; b = run:x fail:x throw", WentOn, "a..8, b..0 x"),
        ("a = run:x run:y fail:x throw", WentOn, "a..0 x y"),
        ("s = send:a sleep:t ok:t run:r ok:r return; a = run:x fail:x throw", WentOn, "a..0 x"),
        ("s = send:a run:r ok:r throw; a = run:x fail:x throw", WentOn, "a..0 x"),
        ("s = call:a fail:a return; a = run:x fail:x throw", NotFailed, "a..0 x"),
        ("s = run:x ok:x return; a = run:x fail:x throw", PartRestarted, "a..0 x"),
        ("s = send:a throw CANCELLED; a = run:x fail:x throw", PartCancelled, "a..0 x"),
        ("a = call:b fail:b throw; b = run:x fail:x throw DISMISSED", PartCancelled, "a..3, b..0 x"),
        ("a = run:x fail:x throw OBJECT NEWER", ReadState, "a..0 x"),
        ("a = run:x fail:x throw OBJECT OUTLASTS", ReadState, "a..0 x"),
        ("a = get run:x fail:x throw OBJECT", ReadState, "a..1 x"),
        ("a = get run:x fail:x throw WORKFLOW CHANGED", ReadState, "a..1 x"),
        ("a = run:x ok:x run:y fail:y throw DOWN", NotChecked, "a..2 y"),
        ("a = run:x ok:x throw UNTESTED", NotChecked, "a..2"),
        ("a = run:x ok:x run:r ok:r throw DIFFERS:3", OtherSteps, "a..4"),
        ("a = promise:p sleep:t ok:t throw WORKFLOW", RetainedFailure, "a..3"),
        ("a = call:b fail:b call:c ok:c throw; b = run:x fail:x throw", RetainedFailure, "a..6"),
        ("a = run:1 fail:1 run:2 ok:2 throw", RetainedFailure, "a..4"),
        ("a = promise:p fail:p throw WORKFLOW", RetainedFailure, "a..2"),
        ("a = call:b fail:b throw; b = return WORKFLOW", RetainedFailure, "a..3"),
    ] {
        assert_eq!(planned(tree, &[]), format!("{doubt:?}"), "{tree}");
        assert_eq!(planned(tree, &[Reason::Restarted]), format!("{doubt:?}"), "{tree}");
        assert_eq!(planned(tree, &[doubt]), restarts, "{tree}");
    }
}

#[test]
fn some_obstacles_cannot_be_accepted() {
    for (tree, reason) in [
        ("a = run:x fail:x throw EXPIRED", Reason::Gone),
        ("a = call:b fail:b throw", Reason::Gone),
        ("a = call:b fail:b throw; b = run:x fail:x throw HIDDEN", Reason::NotPermitted),
        ("s = send:a throw CANCELLED HIDDEN; a = run:x fail:x throw", Reason::NotPermitted),
        ("a = run:x ok:x throw ESCAPED", Reason::NoReplay),
        ("a = call:b fail:b throw; b = call:c fail:c throw; c = call:b fail:b throw", Reason::TooLarge),
        ("a = return", Reason::NotFailed),
    ] {
        assert_eq!(planned(tree, &[reason, Reason::PartCancelled]), format!("{reason:?}"), "{tree}");
    }
}
