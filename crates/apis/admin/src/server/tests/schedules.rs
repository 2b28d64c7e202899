//! Schedules.

use super::*;

/// An API with the service `greeter`.
async fn api_with_service() -> Api {
    let api = api();
    api.register(json!({"uri": "http://endpoint/"})).await;
    api
}

fn json_of((status, body): (u16, String)) -> Value {
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[tokio::test]
async fn a_schedule_is_written_shown_paused_and_deleted() {
    let api = api_with_service().await;
    let body = json!({
        "service": "greeter", "handler": "greet", "payload": {"name": "Ada"},
        "cron": ["0 9 * * MON-FRI"], "time_zone": "Europe/Berlin", "jitter": "1m 30s",
        "overlap": "queue-one", "start": "2030-01-01T00:00:00Z", "expected_version": 0,
    });
    let written = json_of(api.ask("PUT", "/schedules/report", body.clone()).await);
    assert_eq!(written["next_run_at"], "2030-01-01T08:00:00.000000000Z");
    let mut expected = body.clone();
    expected.as_object_mut().unwrap().remove("expected_version");
    expected["start"] = json!("2030-01-01T00:00:00.000000000Z");
    expected["headers"] = json!({"content-type": "application/json"});
    expected["catch_up_window"] = json!("1h");
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(written[field], *value, "{field}");
    }
    check_error(api.ask("PUT", "/schedules/report", body).await, 409, "schedule 'report' has version 1, not 0");
    let times = json_of(api.get("/schedules/report/times?count=2").await);
    assert_eq!(times["times"], json!(["2030-01-01T08:00:00.000000000Z", "2030-01-02T08:00:00.000000000Z"]));
    let pause = api.ask("POST", "/schedules/report/pause", json!({"note": "holiday"}));
    let paused = json_of(pause.await);
    assert_eq!((&paused["paused"], &paused["note"]), (&json!(true), &json!("holiday")));
    assert_eq!(paused.get("next_run_at"), None);
    let resumed = json_of(api.ask("POST", "/schedules/report/resume", Value::Null).await);
    assert_eq!(resumed["paused"], json!(false));
    let listed = json_of(api.get("/schedules").await);
    assert_eq!(listed["schedules"][0]["name"], "report");
    let delete = async |path| api.ask("DELETE", path, Value::Null).await;
    assert_eq!(delete("/schedules/report?expected_version=3").await, (204, String::new()));
    check_error(delete("/schedules/report").await, 404, "The requested schedule 'report' does not exist");
}

#[tokio::test]
async fn a_backfill_has_times_of_the_past() {
    let api = api_with_service().await;
    let body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
    json_of(api.ask("PUT", "/schedules/hourly", body).await);
    let backfill = async |range: Value| api.ask("POST", "/schedules/hourly/backfill", range).await;
    let range = json!({"from": "2026-01-01T00:00:00Z", "until": "2026-01-02T00:00:00Z"});
    let shown = json_of(backfill(range).await);
    assert_eq!(
        shown["backfill"],
        json!({"done_until": "2025-12-31T23:59:59.999000000Z", "until": "2026-01-02T00:00:00.000000000Z"})
    );
    for (range, reason) in [
        (json!({"from": "2020-01-01T00:00:00Z"}), "more than 1000"),
        (json!({"from": "2026-01-01T00:10:00Z", "until": "2026-01-01T00:50:00Z"}), "no time in this range"),
        (json!({"from": "2026-01-01T00:00:00Z", "until": "2100-01-01T00:00:00Z"}), "in the future"),
    ] {
        let (status, body) = backfill(range).await;
        assert!(status == 400 && body.contains(reason), "{status} {body}");
    }
}

#[tokio::test]
async fn a_dry_run_returns_the_schedule_without_saving_it() {
    let api = api_with_service().await;
    let mut body = json!({"service": "greeter", "handler": "greet", "interval": "3600s"});
    body["dry_run"] = json!(true);
    let planned = json_of(api.ask("PUT", "/schedules/hourly", body.clone()).await);
    assert_eq!((&planned["interval"], &planned["version"]), (&json!("1h"), &json!(0)));
    let (status, _) = api.get("/schedules/hourly").await;
    assert_eq!(status, 404);
    body["handler"] = json!("other");
    let (status, _) = api.ask("PUT", "/schedules/hourly", body).await;
    assert_eq!(status, 400);
}

#[tokio::test]
async fn a_trigger_invokes_the_handler_with_the_payload() {
    let api = api_with_service().await;
    let body = json!({"service": "greeter", "handler": "greet", "payload": 7, "interval": "1h"});
    json_of(api.ask("PUT", "/schedules/hourly", body).await);
    let (status, body) = api.ask("POST", "/schedules/hourly/trigger", Value::Null).await;
    assert_eq!(status, 202);
    assert!(body.starts_with(r#"{"invocation_id":"inv_1"#), "{body}");
    let asked = api.asked.lock().unwrap().clone();
    let start = r#"send greeter/greet b"7" [("content-type", "application/json"), ("x-abide-scheduled-at", "20"#;
    assert!(matches!(&asked[..], [sent] if sent.starts_with(start)), "{asked:?}");
}

#[tokio::test]
async fn secret_headers_are_stored_encrypted_and_not_shown() {
    let cipher = abide_encryption::HeaderCipher::default();
    assert!(cipher.set_key(&[7; abide_encryption::KEY_BYTES]));
    let names = ["authorization".to_owned()];
    let api = with_ports(Ports { secret_headers: SecretHeaders::new(&names, Arc::new(cipher)), ..Ports::default() });
    api.register(json!({"uri": "http://endpoint/"})).await;
    let put = async |value: &str, is_dry: bool| {
        let headers = json!({"Authorization": value, "accept": "*/*"});
        let mut body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
        body["headers"] = headers;
        body["dry_run"] = is_dry.into();
        api.ask("PUT", "/schedules/hourly", body).await
    };
    let written = json_of(put("Bearer x", false).await)["headers"].clone();
    assert_eq!(written["accept"], "*/*");
    let hidden = written["authorization"].as_str().unwrap();
    assert!(hidden.starts_with("(encrypted "), "{hidden}");
    // A tool that applies files can tell whether the value has changed.
    assert_eq!(json_of(put("Bearer x", true).await)["headers"], written);
    assert_ne!(json_of(put("Bearer y", true).await)["headers"], written);
    // A client can send the value back, but cannot move it to another schedule, header or service.
    assert_eq!(json_of(put(hidden, false).await)["headers"], written);
    *api.services.lock().unwrap() = json!([{"name": "other", "ty": "SERVICE", "handlers": [{"name": "greet"}]}]);
    api.register(json!({"uri": "http://other/"})).await;
    for (name, header, service) in
        [("daily", "authorization", "greeter"), ("hourly", "x-copy", "greeter"), ("hourly", "authorization", "other")]
    {
        let body = json!({"service": service, "handler": "greet", "interval": "1h", "headers": {header: hidden}});
        let (status, body) = api.ask("PUT", &format!("/schedules/{name}"), body).await;
        assert!(status == 400 && body.contains("enter its value again"), "{body}");
    }

    let trigger = api.ask("POST", "/schedules/hourly/trigger", Value::Null);
    assert_eq!(trigger.await.0, 202);
    let asked = api.asked.lock().unwrap().join(" ");
    assert!(asked.contains("abide-sealed") && !asked.contains("Bearer"), "{asked}");
}

#[tokio::test]
async fn invalid_schedules_are_rejected_with_the_reason() {
    let api = api_with_service().await;
    let refused = async |change: Value| {
        let mut body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
        let fields = change.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(fields);
        let (status, body) = api.ask("PUT", "/schedules/x", body).await;
        let message = serde_json::from_str(&body).map(|body: Value| body["message"].clone());
        let message = message.map_or(body, |text| text.as_str().unwrap_or_default().to_owned());
        format!("{status} {message}\n")
    };
    let mut errors = String::new();
    for change in [
        json!({"cron": ["0 0 * * *"]}),
        json!({"interval": null, "cron": ["0 0 30 2 *"]}),
        json!({"interval": null, "cron": ["* * * * *", "0 30 2 1 1 * 4999"]}),
        json!({"interval": null, "cron": vec!["* * * * *"; 101]}),
        json!({"end": "2020-01-01T00:00:00Z"}),
        json!({"key": "k"}),
        json!({"handler": "other"}),
        json!({"headers": {"x-restate-id": "1"}}),
        json!({"catch_up_window": "1s"}),
    ] {
        errors += &refused(change).await;
    }
    expect![[r#"
        400 invalid schedule 'x': set either `cron` or `interval`
        400 invalid schedule 'x': '0 0 30 2 *' has no time in the future, or none within 50 years
        400 invalid schedule 'x': '0 30 2 1 1 * 4999' has no time in the future, or none within 50 years
        400 invalid schedule 'x': `cron` can have 100 expressions of 1024 bytes each
        400 invalid schedule 'x': it has no time in the future
        400 invalid schedule 'x': service 'greeter' has no keys: remove `key`
        400 invalid schedule 'x': the service 'greeter' exists, but the handler 'other' was not found, check that the handler exists in the latest registered service version.
        400 invalid schedule 'x': only the server sets the header 'x-restate-id'
        400 invalid schedule 'x': `catch_up_window` must be at least 10s
    "#]]
    .assert_eq(&errors);
    let unknown = refused(json!({"backfill": true})).await;
    assert!(unknown.starts_with("422 field `backfill`"), "{unknown}");
    let body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
    let (status, _) = api.ask("PUT", "/schedules/a%20b", body).await;
    assert_eq!(status, 400);
}

#[tokio::test]
async fn a_second_backfill_waits_for_the_first() {
    let api = api_with_service().await;
    let body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
    json_of(api.ask("PUT", "/schedules/hourly", body).await);
    let range = json!({"from": "2026-01-01T00:00:00Z", "until": "2026-01-02T00:00:00Z"});
    let backfill = async || api.ask("POST", "/schedules/hourly/backfill", range.clone()).await;
    json_of(backfill().await);
    let shown = json_of(backfill().await);
    assert_eq!(shown["queued_backfills"], json!([shown["backfill"]]));
}

#[tokio::test]
async fn a_schedule_without_a_window_runs_its_latest_missed_time_since_version_13() {
    let api = api_with_service().await;
    for (version, options, latest) in [
        (13, json!({}), Some(true)),
        (13, json!({"catch_up_window": "2h"}), None),
        (13, json!({"catch_up_window": "2h", "catch_up_latest": true}), Some(true)),
        (12, json!({}), None),
    ] {
        *api.state_machine.lock().unwrap() = version;
        let mut body = json!({"service": "greeter", "handler": "greet", "interval": "1h"});
        body.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        let written = json_of(api.ask("PUT", "/schedules/hourly", body).await);
        assert_eq!(written["catch_up_latest"].as_bool(), latest, "{version}: {options}");
    }
}

#[tokio::test]
async fn a_payload_keeps_its_bytes() {
    let api = api_with_service().await;
    let payload = r#"{"z": 51.248178375505404, "a": [100000000000000000001, 1.10, "\u00e9"]}"#;
    let body = format!(r#"{{"service":"greeter","handler":"greet","interval":"1h","payload":{payload}}}"#);
    let json = [("content-type", "application/json")];
    let (status, _, shown) = api.raw("PUT", "/schedules/exact", &json, body).await;
    assert!(status == 200 && shown.contains(payload), "{status} {shown}");
    let stored = api.context.engine.schedule("exact").await.unwrap().unwrap();
    assert_eq!(stored.definition.unwrap().payload, payload);
}

#[tokio::test]
async fn a_schedule_that_has_ended_can_be_declared_again() {
    use abide_partition_client::schedules::{ScheduleDefinition, ScheduleTimes};
    let api = api_with_service().await;
    let ended = Change::Put(ScheduleDefinition {
        times: Some(ScheduleTimes { interval_ms: 3_600_000, end: 86_400_000, ..Default::default() }),
        ..Default::default()
    });
    api.context.engine.change_schedule("old", None, ended).await.unwrap();
    for (end, status) in [("1970-01-02T00:00:00Z", 200), ("1970-01-03T00:00:00Z", 400)] {
        let body = json!({"service": "greeter", "handler": "greet", "interval": "1h", "end": end, "dry_run": true});
        assert_eq!(api.ask("PUT", "/schedules/old", body).await.0, status);
    }
}
