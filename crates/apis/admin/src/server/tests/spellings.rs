//! Requests as people write them have the result of the clean ones, or a warning.

use super::*;

/// The warnings about a request that succeeds.
async fn warnings(api: &Api, method: &str, path: &str, body: Value) -> Vec<String> {
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("content-type", "application/json");
    let request = request.body(Body::from(body.to_string())).unwrap();
    let response = api.router.clone().oneshot(request).await.unwrap();
    assert!(response.status().is_success(), "{response:?}");
    let all = response.headers().get_all("warning").iter();
    all.map(|value| value.to_str().unwrap().to_owned()).collect()
}

async fn json_of(api: &Api, method: &str, path: &str, body: Value) -> Value {
    let (status, body) = api.ask(method, path, body).await;
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[tokio::test]
async fn a_deployment_has_one_address_in_any_spelling() {
    let api = api();
    let dry = "\u{feff}{\"URI\": \"http://endpoint/\", \"dryRun\": true}".to_owned();
    let headers = [("content-type", "application/json")];
    assert_eq!(api.raw("POST", "/deployments", &headers, dry).await.0, 201);
    assert_eq!(api.schema().deployments().count(), 0);
    let id = api.register(json!({"uri": "http://endpoint/"})).await;
    for uri in ["HTTP://ENDPOINT", " endpoint "] {
        let known = json_of(&api, "POST", "/deployments", json!({"uri": uri})).await;
        assert_eq!(known["id"], id);
    }
}

#[tokio::test]
async fn what_has_no_effect_causes_a_warning() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let rules = json!([
        {"pattern": "Greeter", "paused": true},
        {"pattern": "service:greter", "limits": {"concurrency": 1}},
        {"pattern": "service:greeter/gret", "empty": null},
        {"pattern": "service:greeter/greet"},
    ]);
    let mut all = warnings(&api, "PATCH", "/limits/rules?force=true", rules).await;
    all.extend(warnings(&api, "GET", "/subscriptions?snik=x", Value::Null).await);
    expect![[r#"
        299 - "`Greeter` is a scope, and matches only invocations that are sent with it; did you mean `service:greeter`?"
        299 - "no service `greter` is registered; did you mean `service:greeter`?"
        299 - "the service `greeter` has no handler `gret`"
        299 - "ignoring the unknown parameter `snik`; did you mean `sink`?""#]].assert_eq(&all.join("\n"));
}

#[tokio::test]
async fn a_new_rule_that_would_limit_nothing_needs_force() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    for pattern in
        ["greeter", "service:greter", "service:greeter/gret", "key:other/*", "deployment:dp_14HdPHJ9j3xaxarRuSGMyxr"]
    {
        let rules = json!([{"pattern": pattern, "limits": {"concurrency": 1}}]);
        let (status, body) = api.ask("PATCH", "/limits/rules", rules.clone()).await;
        assert!(status == 409 && body.contains("unknown-subject"), "{pattern}: {status} {body}");
        json_of(&api, "PATCH", "/limits/rules?force=true", rules.clone()).await;
        // Its service may have been removed since.
        json_of(&api, "PATCH", "/limits/rules", rules).await;
    }
}

#[tokio::test]
async fn changes_of_deployments_warn_of_their_side_effects() {
    let api = api();
    let without_options = api.services.lock().unwrap().clone();
    api.services.lock().unwrap()[0]["ingressPrivate"] = json!(true);
    api.services.lock().unwrap()[0]["abortTimeout"] = json!(3_600_000);
    let first = api.register(json!({"uri": "http://first/"})).await;
    *api.services.lock().unwrap() = without_options;
    let traffic = format!("/api/v1/deployments/{first}/traffic");
    let mut all = warnings(&api, "POST", "/deployments", json!({"uri": "http://second/"})).await;
    for body in [json!({"steps": [5, 100]}), json!({"percent": 100}), json!({"percent": 100})] {
        all.extend(warnings(&api, "PUT", &traffic, body).await);
    }
    all.extend(warnings(&api, "DELETE", &format!("/deployments/{first}?force=true"), Value::Null).await);
    expect![[r#"
        299 - "greeter: it was private and becomes public; abort_timeout changes from 1h to 10m"
        299 - "with the candidate, greeter: it was public and becomes private; abort_timeout changes from 10m to 1h"
        299 - "greeter: it was public and becomes private; abort_timeout changes from 10m to 1h"
        299 - "the traffic has not changed: new invocations go to the same deployments as before"
        299 - "greeter: it stays private; abort_timeout changes from 1h to 10m""#]]
    .assert_eq(&all.join("\n"));
}

#[tokio::test]
async fn a_release_keeps_the_settings_of_an_operator_without_a_warning() {
    let api = api();
    api.register(json!({"uri": "http://first/"})).await;
    json_of(&api, "PATCH", "/services/greeter", json!({"public": false, "abort_timeout": "1h"})).await;
    let all = warnings(&api, "POST", "/deployments", json!({"uri": "http://second/"})).await;
    assert!(all.is_empty(), "{all:?}");
    let service = json_of(&api, "GET", "/services/greeter", Value::Null).await;
    assert_eq!(service["revision"], 2);
    assert_eq!(service["public"], false);
    assert_eq!(service["abort_timeout"], "1h");
}

#[tokio::test]
async fn a_promotion_warns_of_dropped_handlers() {
    let api = api();
    api.register(json!({"uri": "http://first/"})).await;
    api.services.lock().unwrap()[0]["handlers"] = json!([{"name": "wave"}]);
    let second = api.register(json!({"uri": "http://second/", "standby": true})).await;
    let all = warnings(&api, "PUT", &format!("/api/v1/deployments/{second}/traffic"), json!({"percent": 100})).await;
    assert_eq!(all, [r#"299 - "this change drops the handler greeter/greet""#]);
}

#[tokio::test]
async fn limits_can_stand_beside_their_pattern() {
    let rule = json!([{"pattern": "t", "rate": "100/15m", "concurrency": 1, "closedUntil": "2030-01-31"}]);
    let written = json_of(&api(), "PUT", "/limits/rules", rule).await;
    assert_eq!(written[0]["limits"], json!({"rate": "400/hour", "concurrency": 1}));
    assert_eq!(written[0]["closed_until"], "2030-01-31T00:00:00.000000000Z");
}

#[tokio::test]
async fn a_doubtful_rate_and_a_past_pause_cause_a_warning() {
    let rules = json!([
        {"pattern": "a", "rate": "1.000/s"},
        {"pattern": "b", "closed_until": "2020-01-31 9:00"},
        {"pattern": "c", "rate": "0.125/s", "closed_until": "tomorrow"},
    ]);
    expect![[r#"
        299 - "the rate is 1/second, because a point starts a fraction; write thousands without it"
        299 - "2020-01-31T09:00:00Z is in the past, so it pauses nothing; use a later time, such as `2h`""#]]
    .assert_eq(&warnings(&api(), "PUT", "/limits/rules", rules).await.join("\n"));
}

#[tokio::test]
async fn numbers_are_read_in_any_type_and_errors_name_their_field() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let put = async |field: &str, value: Value| {
        let mut body = json!({"service": "greeter", "handler": "greet", "interval": "1h", "dry_run": "true"});
        body[field] = value;
        api.ask("PUT", "/schedules/s", body).await
    };
    for runs in [json!("1200"), json!(1200.0), json!("1,200")] {
        let (_, stored) = put("max_runs", runs).await;
        assert!(stored.contains(r#""max_runs":1200,"#), "{stored}");
    }
    let mut errors = String::new();
    for (field, value) in
        [("max_runs", json!(0)), ("max_runs", json!(1.5)), ("interval", json!(10)), ("start", json!("01/02/2030"))]
    {
        let (status, text) = put(field, value).await;
        errors += &format!("{status} {text}\n");
    }
    expect![[r#"
        422 field `max_runs`: invalid number '0': use a whole number of at least 1, such as 10
        422 field `max_runs`: invalid number '1.5': use a whole number of at least 1, such as 10
        422 field `interval`: invalid duration '10': add a unit, such as 10s or 10m
        422 field `start`: invalid time '01/02/2030': the day or the month can be first: begin with the year, such as 2027-01-31
    "#]]
    .assert_eq(&errors);
}

#[tokio::test]
async fn a_schedule_is_stored_in_the_clean_form() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let put = async |mut body: Value| {
        body["service"] = "greeter".into();
        body["handler"] = "greet".into();
        body["payload"] = json!({"timeZone": "kept"});
        let (status, body) = api.ask("PUT", "/schedules/s", body).await;
        serde_json::from_str::<Value>(&body).map(|body| (status, body)).unwrap()
    };
    let local = json!({"cron": "0/15 9 * * Monday", "time-zone": "Europe/Berlin", "start": "2030-01-31 09:00", "overlap": "Queue_One"});
    let (_, stored) = put(local).await;
    assert_eq!(stored["cron"], json!(["*/15 9 * * Mon"]));
    assert_eq!(stored["start"], "2030-01-31T08:00:00.000000000Z");
    assert_eq!(stored["overlap"], "queue-one");
    assert_eq!(stored["payload"], json!({"timeZone": "kept"}));
    assert_eq!(put(json!({"cron": "@every 5m"})).await.1["interval"], "5m");
    let zoned = put(json!({"cron": "CRON_TZ=Asia/Tokyo 0 22-2 * * FRI-MON"})).await;
    assert_eq!(zoned.1["time_zone"], "Asia/Tokyo");
    for wrong in [json!("*/90 * * * *"), json!(["TZ=UTC @daily", "TZ=Asia/Tokyo @daily"])] {
        assert_eq!(put(json!({"cron": wrong})).await.0, 400);
    }
}

#[tokio::test]
async fn continuing_a_journal_on_another_deployment_warns_about_random_values() {
    let api = api();
    for (operation, warns) in [
        ("resume", false),
        ("resume?deployment=latest", true),
        ("restart-as-new", false),
        ("restart-as-new?from=2", true),
        ("restart-as-new?from=2&deployment=keep", false),
    ] {
        let path = format!("/invocations/{}/{operation}", known_id());
        let all = warnings(&api, "PATCH", &path, Value::Null).await;
        assert_eq!(all.concat().contains("ctx.rand"), warns, "{operation}");
    }
}
