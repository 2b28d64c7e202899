//! Virtual objects with a scope. Restate and Abide get the same requests, and must give the same responses.

use http::Method;
use serde_json::{Value, json};

use crate::pair::{Pair, Server};

const A: Option<&str> = Some("a");
const B: Option<&str> = Some("b");

#[tokio::test(flavor = "multi_thread")]
async fn objects_with_a_scope_behave_as_in_restate() {
    let pair = Pair::start().await;
    for (name, server) in [("Restate", &pair.restate), ("Abide", &pair.abide)] {
        println!("{name}");
        each_scope_has_its_state(server).await;
        callees_inherit_no_scope(server).await;
        each_scope_has_its_idempotency_keys(server).await;
        each_scope_has_its_lock(server).await;
        the_admin_api_changes_one_scope(server).await;
    }
}

async fn each_scope_has_its_state(server: &Server) {
    for (scope, count) in [(A, 1), (A, 2), (B, 1), (None, 1)] {
        assert_eq!(server.call(scope, "k/add").await, json!([scope, "k", null, count]));
    }
    assert_eq!(server.call(A, "k/add?limit-key=x/y").await, json!(["a", "k", "x/y", 3]));
    server.api.post_empty(&server.url(None, "call", "k/add?limit-key=x")).await.expect_status(400);
    server.call(B, "k/reset").await;
    for (scope, count) in [(A, 3), (B, 0), (None, 1)] {
        assert_eq!(server.call(scope, "k/count").await, count);
    }
    let state = "select scope, value_utf8 as value from state where service_key = 'k' order by scope";
    server.wait_for(state, json!([{ "scope": "a", "value": "3" }, { "value": "1" }])).await;
}

async fn callees_inherit_no_scope(server: &Server) {
    for (caller, callee) in [(A, None), (A, B), (None, A)] {
        let answer = server.api.post(&server.url(caller, "call", "f/forward"), &json!(callee)).await;
        assert_eq!(answer.expect_success(), json!([callee, "f", null, 1]));
    }
}

async fn each_scope_has_its_idempotency_keys(server: &Server) {
    let find = async |operation: &str, scope: Option<&str>| {
        let target = json!({
            "target": "idempotentInvocation", "service": "Store", "key": "i", "handler": "add",
            "idempotencyKey": "once", "scope": scope,
        });
        server.api.post(&format!("{}/restate/{operation}", server.ingress), &target).await
    };
    for scope in [A, B, A] {
        let url = server.url(scope, "call", "i/add");
        let expected = json!([scope, "i", null, 1]);
        let answer = server.api.request(Method::POST, &url, &[("idempotency-key", "once")], "").await.unwrap();
        assert_eq!(answer.expect_success(), expected);
        let id = answer.headers["x-restate-id"].to_str().unwrap();
        assert_eq!(find("lookup", scope).await.expect_success()["invocationId"], id);
        for operation in ["attach", "output"] {
            assert_eq!(find(operation, scope).await.expect_success(), expected);
            find(operation, None).await.expect_status(404);
        }
    }
}

async fn each_scope_has_its_lock(server: &Server) {
    let holder = server.send(A, "h/hold").await;
    let lock = json!([{ "scope": "a", "lock_name": "Store/h", "acquired_by": holder }]);
    server.wait_for("select scope, lock_name, acquired_by from sys_locks", lock).await;
    let waiter = server.send(A, "h/add?limit-key=x").await;
    for scope in [B, None] {
        assert_eq!(server.call(scope, "h/add").await, json!([scope, "h", null, 1]));
    }
    assert_eq!(server.call(A, "h/count").await, 0);
    let query = format!("select target, scope, limit_key, status from sys_invocation where id = '{waiter}'");
    let row = json!({ "target": "Store/h/add", "scope": "a", "limit_key": "x", "status": "pending" });
    server.wait_for(&query, Value::Array(vec![row])).await;
    server.api.patch(&format!("{}/invocations/{holder}/cancel", server.admin)).await.expect_success();
    assert_eq!(server.call(A, "h/add?limit-key=x").await, json!(["a", "h", "x", 2]));
}

async fn the_admin_api_changes_one_scope(server: &Server) {
    server.set_state(A, "s", json!({ "count": b"7" })).await.expect_status(202);
    server.wait_for("select scope from state where service_key = 's'", json!([{ "scope": "a" }])).await;
    for (scope, count) in [(A, 8), (B, 1), (None, 1)] {
        assert_eq!(server.call(scope, "s/add").await[3], count);
    }
    for invalid in ["", "a b"] {
        server.set_state(Some(invalid), "s", json!({})).await.expect_status(400);
    }
}
