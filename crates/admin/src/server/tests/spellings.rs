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
    all.map(|value| value.to_str().unwrap().to_owned())
        .collect()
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
async fn a_misspelled_or_misplaced_safeguard_changes_nothing() {
    let api = api();
    for name in [
        "standy",
        "stanby",
        "stnadby",
        "standbye",
        "is_standby",
        "dry_rnu",
        "dryrn",
        "dry",
        "keep_privat",
    ] {
        let (status, text) = api
            .ask(
                "POST",
                "/deployments",
                json!({"uri": "http://endpoint/", name: true}),
            )
            .await;
        assert!(
            status == 422 && text.contains("did you mean"),
            "{name}: {text}"
        );
    }
    let body = json!({"uri": "http://endpoint/", "status": "new"});
    assert_eq!(
        api.ask("POST", "/deployments?standby=true", body.clone())
            .await
            .0,
        400
    );
    assert_eq!(api.schema().deployments().count(), 0);
    let path = format!(
        "/deployments/{}?force=true&dryRun",
        api.register(body).await
    );
    assert_eq!(api.ask("DELETE", &path, Value::Null).await.0, 400);
    assert_eq!(api.schema().deployments().count(), 1);
}

#[tokio::test]
async fn what_has_no_effect_causes_a_warning() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let rules = json!([
        {"pattern": "Greeter", "paused": true},
        {"pattern": "service:greter", "limits": {"concurency": 1}},
        {"pattern": "service:greeter/gret", "\n\"ü": 1, "empty": null},
        {"pattern": "service:greeter/greet"},
    ]);
    let mut all = warnings(&api, "PATCH", "/limits/rules", rules).await;
    all.extend(warnings(&api, "GET", "/subscriptions?snik=x", Value::Null).await);
    expect![[r#"
        299 - "ignoring the unknown field `concurency`; did you mean `concurrency`?"
        299 - "ignoring the unknown field `???`"
        299 - "`Greeter` is a scope, and matches only invocations that are sent with it; did you mean `service:greeter`?"
        299 - "no service `greter` is registered; did you mean `service:greeter`?"
        299 - "the service `greeter` has no handler `gret`"
        299 - "ignoring the unknown parameter `snik`; did you mean `sink`?""#]].assert_eq(&all.join("\n"));
}

#[tokio::test]
async fn limits_can_stand_beside_their_pattern() {
    let rule =
        json!([{"pattern": "t", "rate": "100/15m", "concurrency": 1, "closedUntil": "2030-01-31"}]);
    let written = json_of(&api(), "PUT", "/limits/rules", rule).await;
    assert_eq!(
        written[0]["limits"],
        json!({"rate": "400/hour", "concurrency": 1})
    );
    assert_eq!(written[0]["closed_until"], "2030-01-31T00:00:00.000000000Z");
}

#[tokio::test]
async fn a_schedule_is_stored_in_the_clean_form() {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    let put = async |mut body: Value| {
        (body["service"], body["handler"]) = ("greeter".into(), "greet".into());
        body["payload"] = json!({"timeZone": "kept"});
        let (status, body) = api.ask("PUT", "/schedules/s", body).await;
        serde_json::from_str::<Value>(&body)
            .map(|body| (status, body))
            .unwrap()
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
    for wrong in [
        json!("*/90 * * * *"),
        json!(["TZ=UTC @daily", "TZ=Asia/Tokyo @daily"]),
    ] {
        assert_eq!(put(json!({"cron": wrong})).await.0, 400);
    }
}
