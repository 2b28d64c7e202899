//! Journals in, plan out.
//!
//! A journal is a list of words. `a` is the root of the tree, `b` and `c` are callees, and `s` is outside of it.
//!
//! | word | entry |
//! | --- | --- |
//! | `run:x`, `sleep:x`, `promise:x` | a step with the name `x` |
//! | `call:b`, `send:a` | a call, and the id of its callee |
//! | `ok:x`, `fail:x` | the result of that step or call |
//! | `get`, `set`, `get:x` | a read or a write of state |
//! | `throw`, `return` | the output |
//!
//! Words in capitals are further facts about the invocation.

#![allow(clippy::unwrap_used, reason = "tests")]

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

use super::choices::{Choice, after_repair};
use super::member::TreeMember;
use super::newer::NewerCall;
use super::reads::Change;
use super::rules::{Checks, Facts, Plan, plan};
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
    let mut target = proto::Target { service: name.to_owned(), ..Default::default() };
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

fn plan_of(tree: &str, accepted: &[Reason]) -> Plan {
    let journals: BTreeMap<_, _> = tree.split("; ").map(|pair| pair.split_once(" = ").unwrap()).collect();
    let find = |name| journals.get(name).map(|journal| member(name, journal));
    let facts = Facts {
        root: find("a").unwrap(),
        callers: find("s").into_iter().collect(),
        callees: ["b", "c"].into_iter().filter_map(|name| Some((id_of(name), find(name)?))).collect(),
        checks: journals.iter().map(|(name, journal)| (id_of(name), checks(journal))).collect(),
    };
    let may_read = |info: &InvocationInfo| info.idempotency_key.is_none();
    let terms = Terms { accepted: accepted.to_vec(), ..Terms::new(&may_read, !tree.contains("OLD"), Arc::default()) };
    plan(&facts, &terms)
}

/// The reasons against a repair. Without any, each restart with its last kept entry and the steps that run again.
fn planned(tree: &str, accepted: &[Reason]) -> String {
    let plan = plan_of(tree, accepted);
    let mut parts: Vec<_> = plan.obstacles.iter().map(|obstacle| format!("{:?}", obstacle.reason)).collect();
    parts.dedup();
    for restart in plan.restarts.values().filter(|_| plan.obstacles.is_empty()) {
        let repeated: String = restart.forgotten.keys().chain(&restart.retried).flat_map(|name| [" ", name]).collect();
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
        ("a = run:x ok:x run:y fail:y throw WORKFLOW OLD", Reason::NotFinalized),
        ("a = call:b fail:b throw; b = call:c fail:c throw; c = call:b fail:b throw", Reason::TooLarge),
        ("a = return", Reason::NotFailed),
    ] {
        assert_eq!(planned(tree, &[reason, Reason::PartCancelled]), format!("{reason:?}"), "{tree}");
    }
}

fn offered(tree: &str) -> String {
    let name = |id: InvocationId| char::from(id.uuid()[0]);
    let choices = after_repair(id_of("a"), &plan_of(tree, &[])).into_iter().map(|choice| match choice {
        Choice::StartOver(id, _) => format!("start {} over", name(id)),
        Choice::FromStep(id, step) => format!("{} from {step}", name(id)),
        Choice::RepairCallee(id) => format!("repair {}", name(id)),
        other => format!("{other:?}").to_lowercase(),
    });
    Vec::from_iter(choices).join(", ")
}

#[test]
fn continuing_comes_first_unless_the_work_may_be_undone() {
    for tree in [
        "a = get run:x fail:x throw OBJECT",
        "a = run:x ok:x run:y run:z fail:y throw",
        "a = run:x ok:x run:y fail:y set throw",
        "a = get run:x fail:x throw OBJECT NEWER:GETTER",
        "a = get:plan set:status run:x fail:x set:status throw OBJECT",
        "a = run:x ok:x throw UNTESTED",
        "s = call:a fail:a call:c ok:c throw; a = run:x fail:x throw",
        // The refund `r` has failed too.
        "a = run:x ok:x run:y fail:y run:r fail:r throw",
        "a = run:x ok:x call:b sleep:t ok:t throw DIFFERS:9; b = run:x fail:x throw",
        "s = call:a fail:a return; a = run:x fail:x throw",
        "s = run:x fail:x send:a throw; a = run:r fail:r throw",
    ] {
        assert_eq!(offered(tree), "continue, start a over, dismiss", "{tree}");
    }
}

#[test]
fn the_outermost_handler_that_may_have_compensated_starts_over() {
    let saga = "run:x ok:x run:y fail:y run:r ok:r throw";
    for (tree, first) in [
        (format!("a = {saga}"), 'a'),
        (format!("a = get run:x ok:x call:b fail:b throw OBJECT; b = {saga}"), 'b'),
        (format!("a = run:x ok:x call:b fail:b run:r ok:r throw; b = {saga}"), 'a'),
        ("a = run:x ok:x get set run:y fail:y set throw OBJECT".to_owned(), 'a'),
        ("a = run:x ok:x run:y fail:y send:c throw".to_owned(), 'a'),
        ("a = run:x ok:x run:y sleep:t ok:t run:r ok:r throw DIFFERS:9".to_owned(), 'a'),
    ] {
        assert_eq!(offered(&tree), format!("start {first} over, continue, dismiss"), "{tree}");
    }
}

#[test]
fn work_that_a_caller_has_settled_is_dismissed_first() {
    for caller in ["run:x ok:x return", "send:a throw CANCELLED", "call:a fail:a run:r ok:r return"] {
        let tree = format!("s = {caller}; a = run:x fail:x throw");
        assert_eq!(offered(&tree), "dismiss, continue, start a over", "{tree}");
    }
}

#[test]
fn a_restart_that_would_override_or_repeat_later_work_is_not_first() {
    for tree in [
        "a = run:x fail:x throw OBJECT NEWER",
        "a = get run:x fail:x throw OBJECT NEWER",
        "a = get:paid run:x ok:x set:paid run:y fail:y run:r ok:r throw WORKFLOW",
        "a = run:x ok:x call:b fail:b throw; b = run:y fail:y run:r ok:r throw",
        "a = run:x ok:x call:b fail:b run:r ok:r throw; b = return SUCCESSOR",
    ] {
        assert!(offered(tree).starts_with("dismiss, "), "{tree}");
    }
}

#[test]
fn a_step_is_advised_only_if_continuing_is_futile() {
    for (tree, choices) in [
        ("a = run:x ok:x run:y ok:y throw DIFFERS:3", "a from 3, start a over, dismiss"),
        ("a = promise:p fail:p throw WORKFLOW", "a from 1, dismiss"),
        ("a = run:1 fail:1 run:2 ok:2 throw", "dismiss, start a over"),
        ("a = run:x ok:x run:y fail:y run:r ok:r throw DIFFERS:3", "start a over, a from 3, dismiss"),
        ("a = run:x ok:x run:y fail:y throw DOWN", "repair, continue, start a over, dismiss"),
        ("a = call:b fail:b call:c ok:c throw; b = run:x fail:x throw", "repair b, start a over, dismiss"),
        ("a = call:b fail:b throw", "dismiss, a from 1"),
        ("a = return", ""),
    ] {
        assert_eq!(offered(tree), choices, "{tree}");
    }
}

#[test]
fn a_loop_with_named_steps_is_counted_whole_and_not_repeated_by_advice() {
    for (failed, later, choices) in [
        ('b', 24, "dismiss, start a over"),
        ('v', 4, "dismiss, start a over"),
        ('w', 3, "dismiss, start a over, continue"),
    ] {
        let step = |name| format!("run:{name} {}:{name} ", if name == failed { "fail" } else { "ok" });
        let tree = format!("a = {}throw", ('a'..='z').map(step).collect::<String>());
        assert_eq!(offered(&tree), choices, "{failed}");
        let accepted = plan_of(&tree, &[Reason::WentOn]);
        assert_eq!(accepted.restarts[&id_of("a")].forgotten.values().sum::<u64>(), later);
    }
}
