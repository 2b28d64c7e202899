//! New code at a registered address: code versions, dropped handlers, and the settings for requests.

use abide_types::CodeVersion;

use super::*;

/// Lets the endpoint offer `Order` with a version and handlers, and `Mail` without a version.
fn deploy(api: &Api, version: Option<&str>, handlers: &[&str]) {
    let handlers: Vec<_> = handlers.iter().map(|name| json!({"name": name})).collect();
    let metadata = version.map(|version| json!({"abide.version": version}));
    *api.services.lock().unwrap() = json!([
        {"name": "Order", "ty": "SERVICE", "metadata": metadata, "handlers": handlers},
        {"name": "Mail", "ty": "SERVICE", "handlers": [{"name": "send"}]},
    ]);
}

/// Registers with `force` and further fields. Returns the status, followed by the error or the notes.
async fn replace(api: &Api, fields: Value) -> String {
    let mut body = json!({"uri": "http://orders/", "force": true});
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let (status, text) = api.ask("POST", "/deployments", body).await;
    let response: Value = serde_json::from_str(&text).unwrap_or_else(|_| json!({"message": text}));
    let parts = response["info"].as_array().into_iter().flatten().chain([&response]);
    let messages = parts.filter_map(|part| part["message"].as_str());
    messages.fold(status.to_string(), |line, message| format!("{line} {message}"))
}

fn version_of(api: &Api, service: &str) -> Option<u32> {
    api.schema().service(service).unwrap().code_version.map(CodeVersion::get)
}

#[track_caller]
fn assert_says(answer: &str, status: &str, words: &str) {
    assert!(answer.starts_with(status) && answer.contains(words), "{answer}");
}

#[tokio::test]
async fn a_bad_version_is_refused_with_its_cause() {
    let api = api();
    for version in ["", "0", "-1", "1.2", "v2", "4294967296"] {
        deploy(&api, Some(version), &["buy"]);
        let cause = format!("Order: metadata 'abide.version': invalid code version '{version}'");
        assert_says(&replace(&api, json!({})).await, "400", &cause);
    }
    api.services.lock().unwrap()[0]["metadata"] = json!({"abide.version": 2});
    assert_says(&replace(&api, json!({})).await, "500", "'abide.version': write its value as a string");
    deploy(&api, None, &["buy"]);
    for version in [json!(0), json!(1.5), json!("two"), Value::Null] {
        assert_says(&replace(&api, json!({"code_versions": {"*": version}})).await, "422", "invalid code version");
    }
    api.services.lock().unwrap()[0]["handlers"][0]["metadata"] = json!({"abide.version": "2"});
    assert_says(&replace(&api, json!({})).await, "400", "Order/buy: a handler cannot have its own code version");
    assert_eq!(api.schema().deployments().count(), 0);
}

#[tokio::test]
async fn only_a_process_with_the_expected_version_is_registered() {
    let api = api();
    deploy(&api, None, &["buy"]);
    assert_eq!(replace(&api, json!({"expected_versions": {"*": 1}})).await, "201");
    assert_says(&replace(&api, json!({"expected_versions": {"*": 2}})).await, "409", "has no code version");
    deploy(&api, Some("2"), &["buy"]);
    for (fields, status, words) in [
        (json!({"expected_versions": {"*": 3}}), "409", "Order has code version 2, but 3 is expected"),
        (json!({"expected_versions": {"Order": 1}}), "409", "Order has code version 2, but 1 is expected"),
        (json!({"expected_versions": {"*": 2, "Mail": 2}}), "409", "Mail has no code version"),
        (json!({"expected_versions": {"Billing": 2}}), "409", "'Billing' is not among the services Mail, Order"),
        (json!({"expected_versions": {"*": 2}, "force": false}), "400", "use `--force`"),
        (json!({"expected_version": {"*": 3}}), "422", "did you mean `expected_versions`?"),
    ] {
        assert_says(&replace(&api, fields).await, status, words);
        assert_eq!(version_of(&api, "Order"), None);
    }
    assert_eq!(replace(&api, json!({"expected_versions": {"*": "2"}})).await, "200");
    assert_eq!(version_of(&api, "Order"), Some(2));
}

#[tokio::test]
async fn a_registration_assigns_a_version_up_to_the_declared_one() {
    let api = api();
    let versions = || ["Order", "Mail"].map(|service| version_of(&api, service));
    deploy(&api, None, &["buy"]);
    assert_eq!(replace(&api, json!({"code_versions": {"*": 2, "Mail": 7}})).await, "201");
    assert_eq!(versions(), [Some(2), Some(7)]);
    deploy(&api, Some("3"), &["buy"]);
    assert_says(&replace(&api, json!({"code_versions": {"*": 4}})).await, "400", "Order declares version 3");
    let lower = json!({"code_versions": {"*": 2}, "expected_versions": {"*": 3}});
    assert_says(&replace(&api, lower).await, "200", "removes the code version 7 of Mail");
    assert_eq!(versions(), [Some(2), None]);
}

#[tokio::test]
async fn a_registration_names_what_it_takes_away() {
    let api = api();
    deploy(&api, Some("3"), &["buy", "refund", "track"]);
    let id = api.register(json!({"uri": "http://orders/"})).await;
    deploy(&api, Some("2"), &["buy"]);
    api.services.lock().unwrap().as_array_mut().unwrap().pop();
    let lost = "This registration lowers the code version of Order from 3 to 2, and drops the service Mail, \
        and drops the handlers Order/refund, Order/track.";

    assert_eq!(replace(&api, json!({"uri": "http://rescue/", "standby": true})).await, "201");
    assert_says(&replace(&api, json!({"uri": "http://other/", "dry_run": true})).await, "201", "Order/refund");
    let overwrite = json!({"uri": "http://orders/", "overwrite": true, "dry_run": true});
    let (_, updated) = api.ask("PATCH", &format!("/deployments/{id}"), overwrite).await;
    assert!(updated.contains(lost), "{updated}");
    assert_says(&replace(&api, json!({})).await, "200", lost);
    assert_eq!(replace(&api, json!({})).await, "200");
}

#[tokio::test]
async fn the_settings_for_requests_stay_until_they_are_unset() {
    let api = api();
    let id = api.register(json!({"uri": "http://orders/", "stream": false, "request_limit": "20 seconds"})).await;
    let path = format!("/deployments/{id}");
    let settings = async || {
        let shown: Value = serde_json::from_str(&api.get(&path).await.1).unwrap();
        json!([shown["stream"], shown["request_limit"]])
    };
    let streams = || api.schema().latest_deployment_of("greeter").unwrap().is_bidirectional();
    for (fields, status, words) in [
        (json!({}), "200", "no effect without streaming"),
        (json!({"stream_http_11": false}), "200", "no effect without streaming"),
        (json!({"request_limit": "5s", "force": false}), "200", "its settings stay"),
        (json!({"request_limit": "20ms"}), "400", "from 1s to 365d"),
        (json!({"request_limit": "366d"}), "400", "from 1s to 365d"),
        (json!({"stream": false, "stream_http_11": true}), "400", "while `stream` is false"),
    ] {
        assert_says(&replace(&api, fields).await, status, words);
        assert_eq!(settings().await, json!([false, "20s"]));
        assert!(!streams());
    }
    for (change, expected) in [
        (json!({"uri": "connect://orders", "overwrite": true}), json!([false, "20s"])),
        (json!({"stream": true}), json!([true, "20s"])),
        (json!({"stream_http_11": false, "request_limit": "0s"}), json!([null, null])),
    ] {
        assert_eq!(api.ask("PATCH", &path, change).await.0, 200);
        assert_eq!(settings().await, expected);
    }
    assert!(streams());
}

#[tokio::test]
async fn a_registration_can_keep_the_credentials_and_labels_that_it_omits() {
    let api = api();
    let first = json!({
        "additional_headers": {"x-api-key": "old"},
        "auth": {"GoogleIdToken": {}},
        "metadata": {"team": "shop"},
    });
    assert_eq!(replace(&api, first).await, "201");
    for (fields, expected) in [
        (json!({"keep_omitted": true}), json!(["old", true, "shop"])),
        (json!({"keep_omitted": true, "additional_headers": {"x-api-key": "new"}}), json!(["new", true, "shop"])),
        (json!({}), json!([null, false, null])),
    ] {
        assert_eq!(replace(&api, fields).await, "200");
        let schema = api.schema();
        let stored = schema.latest_deployment_of("greeter").unwrap();
        let key = stored.additional_headers.get("x-api-key");
        assert_eq!(json!([key, stored.id_token.is_some(), stored.metadata.get("team")]), expected);
    }
}
