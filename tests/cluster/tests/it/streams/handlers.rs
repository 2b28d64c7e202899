//! What handlers write between their steps.

use abide_test_cluster::Options;
use abide_test_cluster::observe::{self, eventually, require};
use http::Method;
use serde_json::json;

use super::{World, header, numbers};
use crate::abide::Abide;

const PATH: &str = "Chat/ada/answer";

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_appends_once_across_a_failover_and_its_kill_closes_the_stream() {
    let mut world = World::start(3, Options::small()).await;
    let input = json!({"path": PATH, "count": 100, "stays": true});
    let id = world.cluster.send(0, "Chat/tell", &input).await;
    world.until_messages(0, PATH, 1).await;
    let leader = world.leader_of(0, PATH).await;
    world.cluster.kill(leader);
    let node = (leader + 1) % 3;
    let kill = async {
        world.until_messages(node, PATH, 100).await;
        // The calls have ids, but no invocations.
        let abide = Abide::at(&world.cluster, node);
        for command in ["show", "why"] {
            abide.prints(&["invocations", command, &id]);
        }
        world.cluster.operate(node, &id, "kill").await.expect_success();
    };
    let (messages, ()) = tokio::join!(world.follow(node, PATH), kill);
    assert_eq!(messages, numbers(100));
    let rows = world.cluster.query(node, "select id from sys_invocation").await;
    assert_eq!(rows, [json!({"id": id})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_helper_writes_to_the_scope_of_its_caller_only_if_the_call_passes_it_on() {
    let world = World::start(1, Options::small()).await;
    for scope in ["acme", "globex"] {
        let target = format!("restate/scope/{scope}/call/Chat/delegate");
        world.cluster.call(0, &target, &json!(PATH)).await.expect_status(200);
        let scoped = format!("{}/api/v1/scope/{scope}/streams/{PATH}", world.cluster.ingress(0));
        assert_eq!(world.cluster.api().get(&scoped).await.expect_success(), json!([scope]));
    }
    assert_eq!(world.request(Method::GET, PATH, &[], "").await.expect_success(), json!(["acme", "globex"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_call_fails_with_its_status_and_an_invalid_send_is_counted() {
    let world = World::start(1, Options::small()).await;
    let call = async |target: &str, changes: serde_json::Value| {
        let mut input = json!({"path": PATH, "handler": "append", "text": "1"});
        input.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        world.cluster.call(0, target, &input).await.expect_success()
    };
    world.request(Method::PUT, "Chat/ada/bytes", &[], "").await.expect_status(201);
    for (changes, code) in [
        (json!({"text": "{"}), 400),
        (json!({"text": ""}), 400),
        (json!({"path": "Chat/ada"}), 400),
        (json!({"idempotencyKey": "k"}), 400),
        (json!({"path": "Other/ada/a"}), 404),
        (json!({"handler": "push"}), 404),
        (json!({"path": "Chat/ada/bytes"}), 409),
        (json!({"repeat": (4 << 20) + 1}), 413),
    ] {
        assert_eq!(call("Chat/call", changes.clone()).await, code, "{changes}");
    }
    let end = call("Chat/call", json!({"repeat": 4 << 20})).await;
    let read = world.request(Method::GET, PATH, &[], "").await;
    assert_eq!((read.body.len(), json!(header(&read, "stream-next-offset"))), ((4 << 20) + 2, end));

    call("restate/scope/acme/call/Chat/call", json!({"text": "7"})).await;
    let scoped = format!("{}/api/v1/scope/acme/streams/{PATH}", world.cluster.ingress(0));
    assert_eq!(world.cluster.api().get(&scoped).await.expect_success(), json!([7]));

    world.cluster.call(0, "Chat/sendLater", &json!(PATH)).await.expect_status(200);
    eventually("the send is counted", async || {
        let count = observe::metric(&world.cluster, 0, "abide_stream_sends_rejected_total").await;
        require(count == 1.0, count)
    })
    .await;
}
