//! Replacing the state of keys.

use super::*;

#[tokio::test]
async fn state_changes_require_a_keyed_service() {
    let api = api();
    *api.services.lock().unwrap() = json!([
        {"name": "counter", "ty": "VIRTUAL_OBJECT", "handlers": [{"name": "add"}]},
        {"name": "greeter", "ty": "SERVICE", "handlers": [{"name": "greet"}]},
    ]);
    api.register(json!({"uri": "http://h:1/"})).await;
    let change = |service: &str, body: Value| {
        let path = format!("/services/{service}/state");
        let api = &api;
        async move { api.ask("POST", &path, body).await }
    };
    let body = json!({"object_key": "k", "new_state": {"n": [49], "t": "x"}, "version": "v"});
    assert_eq!(change("counter", body.clone()).await, (202, String::new()));
    assert_eq!(
        *api.asked.lock().unwrap(),
        [
            r#"StateChange { object: ObjectId { scope: None, service: "counter", key: "k" }, service_kind: VirtualObject, entries: [("n", b"1"), ("t", b"x")], version: Some("v") }"#
        ]
    );
    check_error(change("greeter", body.clone()).await, 400, "Cannot modify state for service type Service");
    check_error(change("gone", body).await, 404, "The requested service 'gone' does not exist");
    let clear = json!({"object_key": "k", "new_state": {}});
    assert_eq!(change("gone", clear).await.0, 202);
    for odd in
        [json!({"new_state": {}}), json!({"object_key": "k"}), json!({"object_key": "k", "new_state": {"a": [256]}})]
    {
        assert_eq!(change("counter", odd).await.0, 422);
    }
}

#[tokio::test]
async fn a_request_with_an_unusable_scope_changes_nothing() {
    let api = api();
    let clear = |scope: Option<&str>| json!({"object_key": "k", "scope": scope, "new_state": {}});
    for (method, path, body, status) in [
        ("POST", "/services/counter/state", clear(Some("")), 400),
        ("POST", "/services/counter/state?scope=acme", clear(None), 400),
        ("POST", "/services/acme%2Fcounter/state", clear(None), 400),
        ("DELETE", "/api/v1/state/counter/k/n?scope=", Value::Null, 400),
        ("DELETE", "/api/v1/state/counter/k/n?scope=a%2Fb", Value::Null, 400),
        ("DELETE", "/api/v1/state/counter/k/n?scopes=acme", Value::Null, 400),
    ] {
        assert_eq!(api.ask(method, path, body).await.0, status, "{path}");
    }
    assert!(api.asked.lock().unwrap().is_empty());
}
