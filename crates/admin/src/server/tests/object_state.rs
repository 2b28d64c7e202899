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
            r#"StateChange { service: "counter", service_kind: VirtualObject, key: "k", entries: [("n", b"1"), ("t", b"x")], version: Some("v") }"#
        ]
    );
    check_error(
        change("greeter", body.clone()).await,
        400,
        "Cannot modify state for service type Service",
    );
    check_error(
        change("gone", body).await,
        404,
        "The requested service 'gone' does not exist",
    );
    let clear = json!({"object_key": "k", "new_state": {}});
    assert_eq!(change("gone", clear).await.0, 202);
    for odd in [
        json!({"new_state": {}}),
        json!({"object_key": "k"}),
        json!({"object_key": "k", "new_state": {"a": [256]}}),
    ] {
        assert_eq!(change("counter", odd).await.0, 422);
    }
}

#[tokio::test]
async fn a_change_of_one_entry_waits_for_the_upgrade_of_all_nodes() {
    let api = api();
    *api.state_machine.lock().unwrap() = 6;
    let path = "/api/v1/state/counter/k/count";
    check_error(
        api.ask("DELETE", path, Value::Null).await,
        501,
        "changing one entry needs a newer version on some nodes: upgrade all nodes of the cluster",
    );
    let page = api.get("/api/v1/state-entries/counter/k").await;
    assert_eq!(page, (200, r#"{"entries":[],"next":null}"#.to_owned()));
}
