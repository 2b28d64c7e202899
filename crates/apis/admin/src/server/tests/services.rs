//! Services, handlers and serializers.

use super::*;

#[tokio::test]
async fn services_are_shown_and_changed() {
    let api = api();
    *api.services.lock().unwrap() = json!([{"name": "wf", "ty": "WORKFLOW", "documentation": "d", "handlers": [
        {"name": "run", "ty": "WORKFLOW", "workflowCompletionRetention": 3600000},
        {"name": "see", "ty": "SHARED", "ingressPrivate": true, "inactivityTimeout": 5000, "retryPolicyMaxAttempts": 3},
    ]}]);
    let id = api.register(json!({"uri": "http://x/"})).await;
    check(
        api.get("/services/wf/handlers/see").await,
        &id,
        expect![[r#"
        200 {"name":"see","ty":"Shared","inactivity_timeout":"5s","public":false,"input_description":"*/*","output_description":"application/json","retry_policy":{"max_attempts":3}}
    "#]],
    );
    let changes = json!({"public": false, "idempotency_retention": "PT3H", "journal_retention": "2 days",
        "inactivity_timeout": "2m", "abort_timeout": null, "workflow_completion_retention": "90m"});
    check(
        api.ask("PATCH", "/services/wf", changes).await,
        &id,
        expect![[r#"
            200 {"name":"wf","ty":"Workflow","handlers":[{"name":"run","ty":"Workflow","public":false,"input_description":"*/*","output_description":"application/json","retry_policy":{"max_attempts":null}},{"name":"see","ty":"Shared","inactivity_timeout":"5s","public":false,"input_description":"*/*","output_description":"application/json","retry_policy":{"max_attempts":3}}],"documentation":"d","deployment_id":"ID","revision":1,"public":false,"idempotency_retention":"3h","workflow_completion_retention":"1h 30m","journal_retention":"2d","inactivity_timeout":"2m","abort_timeout":"10m","enable_lazy_state":false,"state_preload_policy":"All","retry_policy":{"initial_interval":"500ms","exponentiation_factor":2.0,"max_attempts":70,"max_interval":"1m","on_max_attempts":"Pause"},"info":[{"message":"The retention applies only to new invocations. Existing ones keep theirs."},{"message":"'idempotency_retention' still ends journals after 3h. Raise it too."},{"message":"'workflow_completion_retention' still ends journals after 1h 30m. Raise it too."},{"message":"The timeout applies only to new attempts."},{"message":"The code of the handler 'see' overrides 'inactivity_timeout'."}]}
        "#]],
    );
    for bad in ["soon", "-5s", "1 month"] {
        let (status, text) = api.ask("PATCH", "/services/wf", json!({"abort_timeout": bad})).await;
        assert_eq!(status, 422);
        assert!(text.contains("field `abort_timeout`: "), "{text}");
    }
    check_error(api.get("/services/x").await, 404, "The requested service 'x' does not exist");
    check_error(api.ask("PATCH", "/services/x", json!({})).await, 404, "The requested service 'x' does not exist");
    check_error(
        api.get("/services/wf/handlers/x").await,
        404,
        "The requested handler 'x' on service 'wf' does not exist",
    );
    assert_eq!(api.get("/services/wf/handlers").await.0, 200);
}

#[tokio::test]
async fn the_state_of_objects_can_be_limited() {
    let api = api();
    *api.services.lock().unwrap() = json!([
        {"name": "o", "ty": "VIRTUAL_OBJECT", "handlers": [{"name": "h"}]},
        {"name": "s", "ty": "SERVICE", "handlers": [{"name": "h"}]},
    ]);
    api.register(json!({"uri": "http://x/"})).await;
    let mut shown = Vec::new();
    for changes in [
        json!({"state_retention": "30 days", "state_size_limit": 1_000_000}),
        json!({"state_size_limit": 0}),
        json!({"state_retention": "0s"}),
    ] {
        let (_, body) = api.ask("PATCH", "/services/o", changes).await;
        let service: Value = serde_json::from_str(&body).unwrap();
        shown.push((service["state_retention"].clone(), service["state_size_limit"].clone()));
    }
    let expected = [(json!("30d"), json!(1_000_000)), (json!("30d"), Value::Null), (Value::Null, Value::Null)];
    assert_eq!(shown, expected);
    check_error(
        api.ask("PATCH", "/services/s", json!({"state_size_limit": 1})).await,
        400,
        "'state_retention' and 'state_size_limit' can only be set for virtual objects, but 's' is none",
    );
}

#[tokio::test]
async fn the_preloaded_state_of_services_and_handlers_is_shown() {
    let api = api();
    *api.services.lock().unwrap() = json!([{"name": "o", "ty": "VIRTUAL_OBJECT", "eagerStateKeysWhitelist": ["a"], "handlers": [
        {"name": "inherits"}, {"name": "lazy", "enableLazyState": true}, {"name": "eager", "enableLazyState": false},
    ]}]);
    api.register(json!({"uri": "http://x/"})).await;
    let service: Value = serde_json::from_str(&api.get("/services/o").await.1).unwrap();
    let policy = |object: &Value| object.get("state_preload_policy").cloned();
    assert_eq!(policy(&service), Some(json!({"Partial": ["a"]})));
    assert_eq!(service["enable_lazy_state"], false);
    for handler in service["handlers"].as_array().unwrap() {
        let expected = match handler["name"].as_str().unwrap() {
            "lazy" => Some(json!({"Partial": []})),
            "eager" => Some(json!("All")),
            _ => None,
        };
        assert_eq!(policy(handler), expected, "{handler}");
    }
}

#[tokio::test]
async fn payloads_are_decoded_by_the_endpoint() {
    let api = api();
    api.register(json!({"uri": "http://x/"})).await;
    let post = async |path: &str| {
        let path = format!("/internal/services/{path}");
        let (status, _, body) = api.raw("POST", &path, &[], "abc".to_owned()).await;
        (status, body)
    };
    let decoded = post("greeter/serdes/decode/json").await;
    assert_eq!(decoded, (200, r#"Decode b"abc""#.to_owned()));
    assert_eq!(post("greeter/serdes/encode/json").await.0, 200);
    for name in ["greet/input", "greet%2Finput"] {
        let decoded = post(&format!("greeter/serdes/decode/{name}")).await;
        assert_eq!(decoded, (200, r#"Decode b"abc""#.to_owned()), "{name}");
    }
    assert_eq!(post("greeter/serdes/other/json").await.0, 404);
    check_error(
        post("greeter/serdes/decode/unknown").await,
        500,
        "Internal server error: the endpoint answered with 404 Not Found (its SDK may not decode and encode payloads, or does not know the serializer): no",
    );
    check_error(post("nope/serdes/decode/json").await, 404, "The requested service 'nope' does not exist");
}

#[tokio::test]
async fn settings_above_the_server_limit_are_clamped_with_a_note() {
    let api = api();
    *api.services.lock().unwrap() = json!([{"name": "s", "ty": "SERVICE", "handlers": [
        {"name": "h", "journalRetention": 864_000_000, "idempotencyRetention": 1000}]}]);
    let id = api.register(json!({"uri": "http://x/"})).await;
    let (_, body) = api.get("/services/s").await;
    assert!(!body.contains("\"info\""), "{body}");

    let limited = limited_api();
    *limited.services.lock().unwrap() = api.services.lock().unwrap().clone();
    let id_there = limited.register(json!({"uri": "http://x/"})).await;
    assert_ne!(id, id_there);
    let (_, body) = limited.get("/services/s").await;
    let service: Value = serde_json::from_str(&body).unwrap();
    let clamped = json!([{"code": "RT0022",
        "message": "The configured journal_retention is clamped to the maximum server limit."}]);
    assert_eq!((&service["journal_retention"], &service["info"]), (&json!("1h"), &clamped));
    let handler = &service["handlers"][0];
    assert_eq!((&handler["journal_retention"], &handler["info"]), (&json!("1h"), &clamped));
}

/// An API that limits the journal retention to one hour.
fn limited_api() -> Api {
    let defaults = Defaults { journal_retention_max: Some(Duration::from_secs(3600)), ..Defaults::default() };
    with_defaults(AdminOptions::default(), defaults)
}
