//! Replay checks. They rely on how an SDK reports a barrier, which none documents, so these cases decide `TESTED_SDKS`.

use http::Method;
use serde_json::{Value, json};

use super::lifecycle::{wait_for_version, with_new_version};
use super::{Case, table};
use crate::world::text;
use crate::{Language, Setting, World};

const HOUR_MS: u64 = 3_600_000;

pub(super) fn cases() -> Vec<Case> {
    table! {
        "replays: completed journals are compatible" => completed.only(is_tested),
        "replays: unfinished journals are compatible" => unfinished.only(is_tested),
        "replays: the step that differs is named" => drifting.only(is_tested),
        "replays: no step is executed" => nothing_runs.alone().only(is_tested),
        "replays: an untested SDK is refused" => refused.only(is_untested),
    }
}

fn is_untested(language: Language, setting: Setting) -> Result<(), &'static str> {
    match is_tested(language, setting) {
        Ok(()) => Err("the SDK is tested"),
        Err(_) => Ok(()),
    }
}

fn is_tested(language: Language, _: Setting) -> Result<(), &'static str> {
    match language {
        Language::Ruby => Err("checks refuse this SDK"),
        _ => Ok(()),
    }
}

async fn current(world: &World) -> String {
    let service = world.admin(Method::GET, "/services/Basics", None).await;
    text(&service.expect_success()["deployment_id"])
}

async fn replay(world: &World, deployment: &str, id: &str) -> Value {
    let path = format!("/api/v1/deployments/{deployment}/replays");
    let body = json!({ "invocation_ids": [id] });
    let answer = world.admin(Method::POST, &path, Some(&body)).await;
    answer.expect_success()["results"][0].clone()
}

async fn journal(world: &World, id: &str) -> Vec<String> {
    let sql = format!("select entry_type from sys_journal where id = '{id}' order by index");
    let rows = world.query(&sql).await;
    rows.iter().map(|row| text(&row["entry_type"])).collect()
}

/// Sends a call. `KEY` in the target is a new key, and null stands for a call without input.
async fn start(world: &World, target: &str, input: Value) -> String {
    let target = target.replace("KEY", &world.key());
    let input = Some(input).filter(|input| !input.is_null());
    text(&world.submit(&target, &[], input).await["invocationId"])
}

async fn wait_for_entry(world: &World, id: &str, kind: &str) {
    let has_it = || async { journal(world, id).await.iter().any(|entry| entry == kind) };
    world.eventually(&format!("{id} has {kind}"), has_it).await;
}

async fn assert_compatible(world: &World, deployment: &str, id: &str) {
    let result = replay(world, deployment, id).await;
    let entries = journal(world, id).await;
    assert_eq!(result["verdict"], "compatible", "{result} of {entries:?}");
}

async fn completed(world: &World) {
    let failure = json!({"message": "no way", "code": 409});
    let program = json!([
        {"op": "increment"}, {"op": "call"}, {"op": "awakeable"}, {"op": "run"}, {"op": "failingCall"},
        {"op": "await", "index": 4}, {"op": "await", "index": 2}, {"op": "await", "index": 1}, {"op": "dance"},
    ]);
    let parallel = json!([{"type": "run", "value": "a"}, {"type": "run", "value": "b"}, {"type": "sleep", "ms": 1}]);
    let deployment = current(world).await;
    for (target, input) in [
        ("Basics/echo", json!("text")),
        ("Basics/nap", json!(1)),
        ("Basics/steps", json!(3)),
        ("Basics/fanOut", json!(4)),
        ("Basics/random", Value::Null),
        ("Counter/KEY/add", json!(2)),
        ("Map/KEY/juggle", Value::Null),
        ("Failures/KEY/failInRun", failure.clone()),
        ("Failures/KEY/catchFailing", failure),
        ("Fuzz/KEY/interpret", program),
        ("Commands/KEY/run", json!([{"type": "all", "of": parallel}])),
    ] {
        let id = start(world, target, input).await;
        world.result(&id).await;
        let entries = journal(world, &id).await;
        assert_eq!(entries.last().map(String::as_str), Some("Command: Output"), "{target}");
        assert_compatible(world, &deployment, &id).await;
    }
}

async fn unfinished(world: &World) {
    let program = json!([{"op": "run"}, {"op": "increment"}, {"op": "sleep", "ms": HOUR_MS}]);
    let deployment = current(world).await;
    for (target, input, last) in [
        ("Basics/nap", json!(HOUR_MS), "Command: Sleep"),
        ("Gate/KEY/run", json!("text"), "Command: GetPromise"),
        ("Holder/KEY/waitHeld", Value::Null, "Command: OneWayCall"),
        ("Fuzz/KEY/interpret", program, "Command: Sleep"),
    ] {
        let id = start(world, target, input).await;
        wait_for_entry(world, &id, last).await;
        assert_compatible(world, &deployment, &id).await;
        assert_ne!(world.status(&id).await, "completed", "{target}");
        world.operate(&id, "kill").await.expect_success();
    }
}

async fn drifting(world: &World) {
    let deployment = current(world).await;
    for handler in ["sleepOrCall", "callDifferent", "sendDifferent", "setDifferent"] {
        let id = start(world, &format!("Drifting/KEY/{handler}"), Value::Null).await;
        world.result(&id).await;
        let result = replay(world, &deployment, &id).await;
        let found = (&result["verdict"], &result["step"]);
        assert_eq!(found, (&json!("incompatible"), &json!(1)), "{result}");
    }
}

/// The closure of `runUntil` counts in the memory of its endpoint, and a new endpoint gets only replays.
async fn nothing_runs(world: &World) {
    let target = format!("Failures/{}/runUntil", world.key());
    let done = world.send(&target, json!(1)).await;
    world.result(&done).await.expect_success();
    let failing = world.send(&target, json!(1_000_000)).await;
    wait_for_entry(world, &failing, "Command: Run").await;
    let versioned = start(world, "Versioned/KEY/version", Value::Null).await;
    world.result(&versioned).await.expect_success();
    with_new_version(world, async |deployment: String| {
        wait_for_version(world, "2").await;
        assert_compatible(world, &deployment, &done).await;
        assert_compatible(world, &deployment, &failing).await;
        let result = replay(world, &deployment, &versioned).await;
        let reason = "step 1 is Output, but the handler returns another result";
        assert_eq!(result["reason"], reason, "{result}");
        world.operate(&failing, "kill").await.expect_success();
        world.expect(&target, json!(1), json!(1)).await;
    })
    .await;
}

async fn refused(world: &World) {
    let id = start(world, "Basics/nap", json!(1)).await;
    let path = format!("/api/v1/deployments/{}/replays", current(world).await);
    let body = json!({ "invocation_ids": [id] });
    let answer = world.admin(Method::POST, &path, Some(&body)).await;
    answer.expect_status(409);
}
