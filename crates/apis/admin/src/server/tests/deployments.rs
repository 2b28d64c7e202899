//! Registering, updating and deleting deployments.

mod in_place;
mod pruning;

use super::*;

#[tokio::test]
async fn an_endpoint_is_registered_and_shown() {
    let api = api();
    let body = json!({"uri": "http://endpoint:9080", "metadata": {"team": "t"}, "additional_headers": {"Authorization": "Bearer x"}});
    let json = [("content-type", "application/json")];
    let (status, location, answer) = api.raw("POST", "/deployments", &json, body.to_string()).await;
    let id = serde_json::from_str::<Value>(&answer).unwrap()["id"].as_str().unwrap().to_owned();
    assert_eq!(location, format!("deployments/{id}"));
    check(
        (status, answer),
        &id,
        expect![[r#"
        201 {"id":"ID","services":[{"name":"greeter","ty":"Service","handlers":[{"name":"greet","public":true,"input_description":"application/json","output_description":"application/json","retry_policy":{"max_attempts":null}}],"deployment_id":"ID","revision":1,"public":true,"idempotency_retention":"1d","journal_retention":"1d","inactivity_timeout":"1m","abort_timeout":"10m","enable_lazy_state":false,"state_preload_policy":"All","retry_policy":{"initial_interval":"500ms","exponentiation_factor":2.0,"max_attempts":70,"max_interval":"1m","on_max_attempts":"Pause"}}],"min_protocol_version":5,"max_protocol_version":7,"sdk_version":"restate-sdk-typescript/1.17.2"}
    "#]],
    );
    check(
        api.get("/deployments").await,
        &id,
        expect![[r#"
        200 {"deployments":[{"id":"ID","type":"http","uri":"http://endpoint:9080/","protocol_type":"BidiStream","http_version":"HTTP/2.0","additional_headers":{"authorization":"Bearer x"},"metadata":{"team":"t"},"created_at":"TIME","min_protocol_version":5,"max_protocol_version":7,"sdk_version":"restate-sdk-typescript/1.17.2","services":[{"name":"greeter","revision":1}]}]}
    "#]],
    );
    for version in ["", "/v2", "/v3", "/v4", "/v5"] {
        let (status, body) = api.get(&format!("{version}/deployments/{id}")).await;
        assert_eq!(status, 200);
        assert!(body.contains("\"input_description\":\"application/json\""), "{body}");
    }
}

#[tokio::test]
async fn registering_again_changes_nothing_unless_forced() {
    let api = api();
    let body = json!({"uri": "http://endpoint:9080/"});
    let id = api.register(body.clone()).await;
    let revision = |body: &str| serde_json::from_str::<Value>(body).unwrap()["services"][0]["revision"].clone();
    let (status, answer) = api.ask("POST", "/deployments", body.clone()).await;
    assert_eq!((status, revision(&answer)), (200, json!(1)));
    let force = json!({"uri": "http://endpoint:9080/", "force": true});
    let (status, answer) = api.ask("POST", "/v3/deployments", force).await;
    assert_eq!((status, revision(&answer)), (200, json!(2)));
    assert!(answer.contains(&id));
    // The older semantics.
    let (status, answer) = api.ask("POST", "/v2/deployments", body).await;
    assert_eq!((status, revision(&answer)), (201, json!(3)));
    let no_force = json!({"uri": "http://endpoint:9080/", "force": false});
    let refused = api.ask("POST", "/v2/deployments", no_force).await;
    check_error(refused, 409, &format!("Conflict: deployment {id} already exists"));
}

#[tokio::test]
async fn the_registration_of_an_sdk_without_random_seeds_warns() {
    let api = api();
    for (uri, warns) in [("http://old-sdk:9080", true), ("http://endpoint:9080", false)] {
        let (status, body) = api.ask("POST", "/deployments", json!({ "uri": uri })).await;
        assert_eq!((status, body.contains("ctx.rand")), (201, warns), "{body}");
    }
}

#[tokio::test]
async fn a_dry_run_stores_nothing() {
    let api = api();
    let (status, _) = api.ask("POST", "/deployments", json!({"uri": "http://e/", "dry_run": true})).await;
    assert_eq!(status, 201);
    assert_eq!(api.get("/deployments").await, (200, r#"{"deployments":[]}"#.to_owned()));
}

#[tokio::test]
async fn a_registration_survives_concurrent_writes_and_lost_acknowledgements() {
    let api = api();
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown, WriteOutcome::Conflict];
    api.register(json!({"uri": "http://endpoint:9080/"})).await;
    let (_, body) = api.get("/services/greeter").await;
    assert!(body.contains("\"revision\":1"), "{body}");
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Conflict; 100];
    let (status, body) = api.ask("POST", "/deployments", json!({"uri": "http://other/"})).await;
    assert_eq!(status, 503, "{body}");
}

#[tokio::test]
async fn invalid_registrations_are_rejected_with_a_reason() {
    let api = api();
    let table = [
        (
            json!({"uri": "/relative"}),
            400,
            "The request field 'uri' is invalid. Reason: The provided uri /relative is not absolute, only absolute URIs can be used.",
        ),
        (
            json!({"uri": "ftp://x/"}),
            400,
            "The request field 'uri' is invalid. Reason: the scheme 'ftp' is not supported, use http or https",
        ),
        (
            json!({"uri": "http://unreachable/"}),
            500,
            "[META0003] [META0003] the endpoint http://unreachable/ cannot be reached: connection refused",
        ),
        (
            json!({"arn": "arn:aws:lambda:1"}),
            400,
            "The request field 'arn' is invalid. Reason: expected `arn:aws:lambda:<region>:<account>:function:<name>:<version>`",
        ),
        (
            json!({"arn": "arn:aws:lambda:eu-central-1:123:function:f"}),
            400,
            "The request field 'arn' is invalid. Reason: the version or alias is missing; add `:$LATEST` for the unpublished version",
        ),
        (
            json!({"arn": "arn:aws:lambda:eu-central-1:123:function:f:1", "auth": {"GoogleIdToken": {}}}),
            400,
            "The request field 'auth' is invalid. Reason: AWS Lambda functions are not called with Google ID tokens",
        ),
    ];
    for (body, status, message) in table {
        check_error(api.ask("POST", "/deployments", body).await, status, message);
    }
    for body in [
        json!({"use_http_11": true}),
        json!({"uri": 1}),
        json!({"uri": "http://a b/"}),
        json!({"uri": "http://x/", "additional_headers": {"a b": ""}}),
        json!({"uri": "http://x/", "additional_headers": {"a": "\n"}}),
        json!({"uri": "http://x/", "auth": {"Password": {}}}),
    ] {
        let (status, text) = api.ask("POST", "/deployments", body).await;
        assert_eq!(status, 422, "{text}");
        assert!(!text.contains(" at line "), "{text}");
    }
    let (status, text) = api.ask("POST", "/deployments", Value::Null).await;
    assert_eq!((status, text.as_str()), (415, "Expected request with `Content-Type: application/json`"));

    api.register(json!({"uri": "http://x/"})).await;
    *api.services.lock().unwrap() = json!([{"name": "greeter", "ty": "VIRTUAL_OBJECT", "handlers": []}]);
    let refused = api.ask("POST", "/deployments", json!({"uri": "http://y/"})).await;
    assert!(refused.1.contains("\"restate_code\":\"META0006\""), "{}", refused.1);
    check_error(
        refused,
        409,
        "[META0006] detected a new service revision for 'greeter' changing the service type from previous revision. Service type cannot be changed across revisions.",
    );
    *api.services.lock().unwrap() = json!([{"name": "restateful", "ty": "SERVICE", "handlers": []}]);
    let (status, body) = api.ask("POST", "/deployments", json!({"uri": "http://z/"})).await;
    assert_eq!(status, 400);
    assert!(body.contains("\"restate_code\":\"META0005\""), "{body}");
}

#[tokio::test]
async fn a_deployment_is_updated_and_deleted() {
    let api = api();
    let id = api.register(json!({"uri": "http://x/"})).await;
    let path = format!("/deployments/{id}");
    let (status, body) = api.ask("PATCH", &path, json!({})).await;
    assert_eq!(status, 200);
    assert!(body.contains("http://x/"));
    let (status, body) = api.ask("PATCH", &path, json!({"uri": "http://y:1/p", "dry_run": true})).await;
    assert_eq!((status, body.contains("http://y:1/p")), (200, true));
    assert!(api.get(&path).await.1.contains("http://x/"));
    let (status, _) = api.ask("PUT", &format!("/v2{path}"), json!({"uri": "http://y:1/p"})).await;
    assert_eq!(status, 200);
    assert!(api.get(&path).await.1.contains("http://y:1/p"));
    assert_eq!(api.ask("PUT", &path, json!({})).await.0, 405);

    let (status, refusal) = api.ask("DELETE", &path, Value::Null).await;
    assert_eq!(status, 409);
    assert!(refusal.contains("new invocations"), "{refusal}");
    let forced = format!("{path}?force=true");
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown];
    assert_eq!(api.ask("DELETE", &forced, Value::Null).await, (202, String::new()));
    let gone = api.ask("DELETE", &forced, Value::Null).await;
    check_error(gone, 404, &format!("not found in the schema registry: deployment with id '{id}'"));
    check_error(api.get(&path).await, 404, &format!("The requested deployment '{id}' does not exist"));
    assert_eq!(api.get("/services").await.1, r#"{"services":[]}"#);
    let (status, text) = api.get("/deployments/rubbish").await;
    assert_eq!(
        (status, text.as_str()),
        (400, "Invalid URL: Cannot parse `deployment` with value `rubbish`: bad format")
    );
}

#[tokio::test]
async fn many_deployments_are_deleted_at_once() {
    let api = api();
    let first = api.register(json!({"uri": "http://x/"})).await;
    let second = api.register(json!({"uri": "http://y/"})).await;
    let delete = async |body: Value| api.ask("POST", "/deployments/bulk-delete", body).await;
    check_error(
        delete(json!({"deployment_ids": [first]})).await,
        501,
        "Graceful deployment deletion (force=false) is not yet supported",
    );
    check_error(
        delete(json!({"deployment_ids": vec![&first; 1001], "force": true})).await,
        400,
        "Batch size 1001 exceeds maximum allowed size of 1000",
    );
    check_error(
        delete(json!({"deployment_ids": ["rubbish"], "force": true})).await,
        400,
        "Invalid request body: field `deployment_ids[0]`: bad format",
    );
    assert_eq!(delete(json!({"deployment_ids": []})).await, (200, r#"{"succeeded":[],"failed":[]}"#.to_owned()));

    let unknown = "dp_13unt3m5iEdxEdREQi5W8eZ";
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown];
    let ids = [&first, unknown, &first, &second];
    let (status, body) = delete(json!({"deployment_ids": ids, "force": true})).await;
    assert_eq!(status, 200);
    let body: Value = serde_json::from_str(&body).unwrap();
    // Ids of the same millisecond are in any order.
    let succeeded = body["succeeded"].as_array().unwrap().iter();
    let succeeded: BTreeSet<_> = succeeded.map(|id| id.as_str().unwrap()).collect();
    assert_eq!(succeeded, [first.as_str(), second.as_str()].into());
    assert_eq!(
        body["failed"],
        json!([{
            "deployment_id": unknown,
            "reason": "not_found",
            "error": format!("The requested deployment '{unknown}' does not exist"),
        }])
    );
    assert_eq!(api.get("/services").await.1, r#"{"services":[]}"#);
}

#[tokio::test]
async fn a_function_is_registered_by_its_arn() {
    let api = api();
    let arn = "arn:aws:lambda:eu-central-1:123:function:f:1";
    let role = "arn:aws:iam::123:role/r";
    let id = api.register(json!({"arn": arn, "assume_role_arn": role})).await;
    let shown = async |path: &str| -> Value {
        let mut deployment: Value = serde_json::from_str(&api.get(path).await.1).unwrap();
        for field in ["created_at", "services"] {
            deployment.as_object_mut().unwrap().remove(field);
        }
        deployment
    };
    let path = format!("/deployments/{id}");
    let mut expected = json!({
        "id": id,
        "type": "lambda",
        "arn": arn,
        "assume_role_arn": role,
        "min_protocol_version": 5,
        "max_protocol_version": 7,
        "sdk_version": "restate-sdk-typescript/1.17.2",
    });
    assert_eq!(shown(&path).await, expected);
    let (status, known) = api.ask("POST", "/deployments", json!({"arn": arn})).await;
    assert_eq!(status, 200);
    assert!(known.contains(&id), "{known}");

    let next = arn.replace(":1", ":2");
    let (status, _) = api.ask("PATCH", &path, json!({"arn": next})).await;
    assert_eq!(status, 200);
    expected["arn"] = next.into();
    expected.as_object_mut().unwrap().remove("assume_role_arn");
    assert_eq!(shown(&path).await, expected);
}

#[tokio::test]
async fn a_ramp_needs_one_success_unless_it_says_otherwise() {
    for (body, wanted) in [
        (json!({"steps": [5, 100]}), json!(1)),
        (json!({"steps": [10, 100], "min_invocations": 0}), json!(0)),
        (json!({"steps": [100]}), Value::Null),
    ] {
        let api = api();
        api.register(json!({"uri": "http://first/"})).await;
        let candidate = api.register(json!({"uri": "http://second/", "standby": true})).await;
        let path = format!("/api/v1/deployments/{candidate}/traffic");
        let (status, text) = api.ask("PUT", &path, body).await;
        assert_eq!(status, 200, "{text}");
        let traffic: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(traffic["ramp"]["min_invocations"], wanted, "{text}");
    }
}
