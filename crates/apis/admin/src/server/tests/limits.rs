//! Limit rules and queues. The expected texts are those that clients know.

mod pauses;

use super::*;

#[tokio::test]
async fn rules_are_written_and_deleted_atomically() {
    let api = api();
    let put = async |body: Value| {
        let (status, body) = api.ask("PUT", "/limits/rules", body).await;
        let times = body.split("\"last_modified_millis_since_epoch\":").map(|part| {
            let rest = part.trim_start_matches(|digit: char| digit.is_ascii_digit());
            rest.to_owned()
        });
        (status, times.collect::<Vec<_>>().join(""))
    };
    let delete = async |body: Value| api.ask("POST", "/limits/rules/bulk-delete", body).await;
    let written = put(json!([
        {"pattern": "a", "limits": {"concurrency": 1}},
        {"pattern": "a/*/", "limits": {"concurrency": null}, "description": "d", "disabled": true},
    ]));
    check(
        written.await,
        "ID",
        expect![[r#"
            200 [{"pattern":"a","limits":{"concurrency":1},"disabled":false,"version":1,},{"pattern":"a/*","limits":{},"description":"d","disabled":true,"version":1,}]
        "#]],
    );
    let refused = put(json!([
        {"pattern": "b"},
        {"pattern": "a", "limits": {"concurrency": 2}, "precondition": {"type": "matches", "version": 9}},
    ]));
    check_error(refused.await, 409, "rule precondition Matches(v9) for pattern a failed (actual version: Some(v1))");
    let (status, body) = put(json!([{"pattern": "a/b/c/d"}])).await;
    assert_eq!(status, 422);
    assert!(body.contains("field `[0].pattern`: too many path components (max 3)"), "{body}");
    let (status, _) = put(json!([{"pattern": "a", "limits": {"concurrency": 0}}])).await;
    assert_eq!(status, 422);
    let (status, body) = delete(json!([{"pattern": "a"}, {"pattern": "b"}])).await;
    assert_eq!((status, body.as_str()), (200, r#"["a"]"#));
    let refused = delete(json!([{"pattern": "a", "expected_version": 1}]));
    check_error(refused.await, 409, "rule precondition Matches(v1) for pattern a failed (actual version: None)");
}

#[tokio::test]
async fn a_pause_keeps_the_other_settings_of_a_rule() {
    let api = api();
    let change = async |method: &str, body: Value| {
        let (status, body) = api.ask(method, "/limits/rules", body).await;
        let end = body.find(",\"disabled\"").unwrap_or(body.len());
        format!("{status} {}", &body[..end])
    };
    let limited =
        json!([{"pattern": "key:Shop/a", "limits": {"concurrency": 3, "rate": "100/s", "burst": 7}, "priority": 30}]);
    assert_eq!(
        change("PUT", limited).await,
        r#"200 [{"pattern":"key:Shop/a","limits":{"concurrency":3,"rate":"100/second","burst":7},"priority":30"#
    );
    let paused = json!([{"pattern": "key:Shop/a", "paused": true, "closed_until": "2030-01-01T00:00:00Z"}]);
    assert_eq!(
        change("PATCH", paused).await,
        r#"200 [{"pattern":"key:Shop/a","limits":{"concurrency":3,"rate":"100/second","burst":7},"priority":30,"paused":true,"closed_until":"2030-01-01T00:00:00.000000000Z""#
    );
    // Clients that only know concurrency do not resume a rule by accident.
    let replaced = json!([{"pattern": "key:Shop/a", "limits": {"concurrency": 4}}]);
    let replaced = change("PUT", replaced).await;
    assert!(replaced.contains(r#""concurrency":4,"rate""#) && replaced.contains(r#""paused":true"#), "{replaced}");
    let resumed = json!([{"pattern": "key:Shop/a", "limits": {"rate": null, "burst": null}, "priority": 0, "paused": false, "closed_until": null}]);
    assert_eq!(change("PATCH", resumed).await, r#"200 [{"pattern":"key:Shop/a","limits":{"concurrency":4}"#);
    let burst = change("PATCH", json!([{"pattern": "a", "limits": {"burst": 2}}])).await;
    assert!(burst.starts_with("400") && burst.contains("a burst needs a rate"), "{burst}");
}

#[tokio::test]
async fn a_pause_that_would_have_no_effect_is_refused() {
    let api = api();
    let change = async |rule: Value| api.ask("PATCH", "/limits/rules", json!([rule])).await;
    assert_eq!(change(json!({"pattern": "a", "concurrency": 1, "disabled": true})).await.0, 200);
    for pause in [json!({"pattern": "a", "paused": true}), json!({"pattern": "a", "closed_until": "2h"})] {
        let (status, body) = change(pause).await;
        assert_eq!(status, 400);
        assert!(body.contains("`abide limits delete a`"), "{body}");
    }
    let (status, body) = change(json!({"pattern": "a", "paused": true, "disabled": false})).await;
    assert_eq!(status, 200);
    assert!(body.contains(r#""paused":true"#) && body.contains(r#""disabled":false"#), "{body}");
}

#[tokio::test]
async fn queues_are_paused_by_their_ids() {
    let api = api();
    let queue = "/vqueues/vq_19LKqWyghGdN5ELMgVUQDTEPY6v7ex4Ta3";
    for verb in ["pause", "resume"] {
        let answer = api.ask("POST", &format!("{queue}/{verb}"), Value::Null).await;
        assert_eq!(answer, (202, String::new()));
        let refused = api.ask("POST", &format!("/vqueues/x/{verb}"), Value::Null).await;
        check_error(refused, 400, "The request field 'vqueue_id' is invalid. Reason: bad format");
    }
}
