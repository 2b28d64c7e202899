//! A change with an unknown name does nothing.

use super::*;

async fn shown(api: &Api, path: &str) -> Value {
    let (status, body) = api.get(path).await;
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[tokio::test]
async fn a_misspelled_or_misplaced_name_changes_no_deployment() {
    let api = api();
    for name in ["standy", "stanby", "stnadby", "standbye", "is_standby", "dry_rnu", "dryrn", "dry", "keep_privat"] {
        let (status, text) = api.ask("POST", "/deployments", json!({"uri": "http://endpoint/", name: true})).await;
        assert!(status == 422 && text.contains("did you mean"), "{name}: {text}");
    }
    let body = json!({"uri": "http://endpoint/"});
    assert_eq!(api.ask("POST", "/deployments?standby=true", body.clone()).await.0, 400);
    assert_eq!(api.schema().deployments().count(), 0);
    let path = format!("/deployments/{}?force=true&dryRun", api.register(body).await);
    assert_eq!(api.ask("DELETE", &path, Value::Null).await.0, 400);
    assert_eq!(api.schema().deployments().count(), 1);
}

#[tokio::test]
async fn an_unknown_field_is_named_at_any_depth() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let state = json!({"object_key": "k", "new_state": {}, "verison": "stale"});
    let schedule = json!({"service": "greeter", "handler": "greet", "cron": "@daily", "tz": "Asia/Tokyo"});
    let auth = json!({"uri": "http://other/", "auth": {"GoogleIdToken": {"audiance": "a"}}});
    for (method, path, body, name) in [
        ("POST", "/services/greeter/state", state, "verison"),
        ("PATCH", "/v2/services/greeter", json!({"private": true}), "private"),
        ("PATCH", "/services/greeter", json!({"idempotency_retension": "30d"}), "idempotency_retension"),
        ("PUT", "/schedules/report", schedule, "tz"),
        ("POST", "/deployments", auth, "audiance"),
        ("PATCH", "/limits/rules", json!([{"pattern": "a", "limits": {"concurency": 1}}]), "concurency"),
        ("PATCH", "/limits/rules", json!([{"pattern": "a", "concurency": null}]), "concurency"),
        ("PATCH", "/limits/rules", json!([{"pattern": "a", "limits": {"version": 1}}]), "version"),
        ("POST", "/limits/rules/bulk-delete", json!([{"pattern": "a", "version": 1}]), "version"),
    ] {
        let (status, text) = api.ask(method, path, body).await;
        assert!(status == 422 && text.starts_with(&format!("unknown field `{name}`")), "{path}: {status} {text}");
    }
    assert!(api.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn each_change_refuses_an_unknown_parameter_and_an_unknown_field() {
    let api = api();
    let document = shown(&api, "/openapi").await;
    let paths = document["paths"].as_object().unwrap().iter();
    for (route, operations) in paths.filter(|(route, _)| *route != "/query" && !route.contains("serdes")) {
        let segments = route.split('/').map(|segment| if segment.starts_with('{') { "1" } else { segment });
        let path = Vec::from_iter(segments).join("/");
        for (method, operation) in operations.as_object().unwrap().iter().filter(|(method, _)| *method != "get") {
            let method = method.to_uppercase();
            let (status, text) = api.ask(&method, &format!("/v4{path}?colour=red"), Value::Null).await;
            assert!(status == 400 && text.contains("unknown parameter `colour`"), "{method} {path}: {text}");
            if operation.get("requestBody").is_none() {
                let (status, text) = api.ask(&method, &path, json!({"colour": "red"})).await;
                assert!(status == 422 && text.contains("colour"), "{method} {path}: {text}");
            }
        }
    }
    assert!(api.asked.lock().unwrap().is_empty());
    let kill = format!("/invocations/{}/kill", known_id());
    assert_eq!(api.ask("PATCH", &kill, json!({})).await.0, 200);
}

#[tokio::test]
async fn a_response_can_be_sent_back() {
    let api = api();
    let id = api.register(json!({"uri": "http://endpoint/", "metadata": {"team": "a"}})).await;
    let deployment = format!("/deployments/{id}");
    let schedule = json!({"service": "greeter", "handler": "greet", "cron": "@daily"});
    api.ask("PUT", "/schedules/daily", schedule).await;
    api.ask("POST", "/schedules/daily/pause", json!({"note": "holiday"})).await;
    api.ask("POST", "/schedules/daily/backfill", json!({"from": "2026-01-01", "until": "2026-01-03"})).await;
    api.ask("POST", "/kafka-clusters", json!({"name": "k", "properties": {"bootstrap.servers": "a:1"}})).await;
    for (method, path) in [
        ("PATCH", "/services/greeter"),
        ("PATCH", deployment.as_str()),
        ("PUT", "/schedules/daily"),
        ("PATCH", "/kafka-clusters/k"),
    ] {
        let (status, text) = api.ask(method, path, shown(&api, path).await).await;
        assert_eq!(status, 200, "{path}: {text}");
    }
    let (_, rules) = api.ask("PUT", "/limits/rules", json!([{"pattern": "a", "concurrency": 1}])).await;
    let (status, text) = api.ask("PUT", "/limits/rules", serde_json::from_str(&rules).unwrap()).await;
    assert_eq!(status, 200, "{text}");

    for (method, path, field, value) in [
        ("PATCH", "/services/greeter", "enable_lazy_state", json!(true)),
        ("PATCH", "/services/greeter", "retry_policy", json!({"max_attempts": 3})),
        ("PATCH", deployment.as_str(), "metadata", json!({"team": "b"})),
        ("PUT", "/schedules/daily", "paused", json!(false)),
    ] {
        let mut body = shown(&api, path).await;
        body[field] = value;
        let (status, text) = api.ask(method, path, body).await;
        assert!(status == 400 && text.contains(field), "{field}: {status} {text}");
    }
}
