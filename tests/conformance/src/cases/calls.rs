//! Calls and one-way calls between handlers.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Case, attaches, table};
use crate::World;
use crate::world::text;

pub(super) fn cases() -> Vec<Case> {
    table! {
        "calls: a service calls a service" => call,
        "calls: many concurrent calls" => fan_out,
        "calls: a proxied call" => relayed,
        "calls: a proxied send" => relayed_send,
        "calls: a send with an idempotency key happens once" => send_once,
        "calls: a call with an idempotency key happens once" => call_once,
        "calls: delayed sends wait concurrently" => delayed,
        "calls: order of calls and sends (send, call, call)" => order_send_call_call,
        "calls: order of calls and sends (call, send, call)" => order_call_send_call,
        "calls: order of calls and sends (send, send, call)" => order_send_send_call,
        "calls: attach to another invocation" => attach.only(attaches),
        "calls: only handlers can call a private service" => private,
    }
}

async fn call(world: &World) {
    world.expect("Basics/callShout", json!("ping"), json!("PING")).await;
}

async fn fan_out(world: &World) {
    world.expect("Basics/fanOut", json!(20), json!(190)).await;
}

async fn relayed(world: &World) {
    let request = json!({"service": "Basics", "handler": "shout", "message": "\"ping\""});
    world.expect("Relay/call", request, json!("\"PING\"")).await;
}

async fn relayed_send(world: &World) {
    let key = world.key();
    let request = json!({"service": "Counter", "key": key, "handler": "add", "message": "1"});
    let id = world.call("Relay/send", request).await.expect_success();
    let result = world.result(&text(&id)).await.expect_success();
    assert_eq!(result, json!({"before": 0, "after": 1}));
}

async fn send_once(world: &World) {
    let key = world.key();
    let idempotency = world.key();
    let request = json!({
        "service": "Counter", "key": key, "handler": "add", "message": "1", "idempotencyKey": idempotency,
    });
    let first = world.call("Relay/send", request.clone()).await.expect_success();
    let second = world.call("Relay/send", request).await.expect_success();
    assert_eq!(first, second);
    world.result(&text(&first)).await.expect_success();
    assert_eq!(world.ask(&format!("Counter/{key}/get")).await, json!(1));
    let path = format!("restate/invocation/Counter/{key}/add/{idempotency}/output");
    let output = world.get(&path).await.expect_success();
    assert_eq!(output, json!({"before": 0, "after": 1}));
}

async fn call_once(world: &World) {
    let key = world.key();
    let idempotency = world.key();
    let request = json!({
        "service": "Counter", "key": key, "handler": "add", "message": "1", "idempotencyKey": idempotency,
    });
    for _ in 0..3 {
        let answer = world.call("Relay/call", request.clone()).await.expect_success();
        let answer: Value = serde_json::from_str(&text(&answer)).expect("JSON");
        assert_eq!(answer, json!({"before": 0, "after": 1}));
    }
    assert_eq!(world.ask(&format!("Counter/{key}/get")).await, json!(1));
    let path = format!("restate/invocation/Counter/{key}/add/{idempotency}/attach");
    let output = world.get(&path).await.expect_success();
    assert_eq!(output, json!({"before": 0, "after": 1}));
}

async fn delayed(world: &World) {
    let key = world.key();
    let send = |delay: Duration| {
        let request = json!({
            "service": "Counter", "key": key, "handler": "add", "message": "1", "delayMs": delay.as_millis(),
        });
        world.call("Relay/send", request)
    };
    // The later calls would time out if they waited for this one.
    let first = text(&send(Duration::from_secs(3600)).await.expect_success());
    world.eventually("the first call is scheduled", || async { world.status(&first).await == "scheduled" }).await;
    let delay = Duration::from_secs(1);
    let from = Instant::now();
    let sends = (0..10).map(|_| send(delay));
    for answer in futures::future::join_all(sends).await {
        answer.expect_success();
    }
    let get = format!("Counter/{key}/get");
    world.eventually("all ten were added", || async { world.ask(&get).await == json!(10) }).await;
    assert!(from.elapsed() >= delay, "a call ran before its delay had passed");
    assert_eq!(world.status(&first).await, "scheduled");
    world.operate(&first, "kill").await.expect_success();
}

async fn order_send_call_call(world: &World) {
    order(world, [true, false, false]).await;
}

async fn order_call_send_call(world: &World) {
    order(world, [false, true, false]).await;
}

async fn order_send_send_call(world: &World) {
    order(world, [true, true, false]).await;
}

async fn order(world: &World, one_way: [bool; 3]) {
    let key = world.key();
    let requests: Vec<Value> = one_way
        .into_iter()
        .enumerate()
        .map(|(index, one_way)| {
            json!({
                "service": "List", "key": key, "handler": "append",
                "message": format!("\"{index}\""), "oneWay": one_way,
            })
        })
        .collect();
    world.call("Relay/many", json!(requests)).await.expect_success();
    assert_eq!(world.ask(&format!("List/{key}/clear")).await, json!(["0", "1", "2"]));
}

async fn attach(world: &World) {
    let napping = world.send("Basics/nap", json!(500)).await;
    world.expect("Basics/attachTo", json!(napping), json!("rested")).await;
    // Also after the invocation has completed.
    world.expect("Basics/attachTo", json!(napping), json!("rested")).await;
}

async fn private(world: &World) {
    let answer = world.call("Hidden/greet", json!("Ada")).await;
    answer.expect_status(400);
    let request = json!({"service": "Hidden", "handler": "greet", "message": "\"Ada\""});
    world.expect("Relay/call", request, json!("\"Hello Ada\"")).await;
}
