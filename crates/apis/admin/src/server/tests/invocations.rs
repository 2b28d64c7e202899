//! Lists and details of invocations, and operations on them.

use super::*;

#[tokio::test]
async fn each_outcome_of_an_operation_has_its_status() {
    use OperateOutcome::{AlreadyCompleted, Appended, Done, NotCompleted, NotFound, WrongState};
    let api = api();
    let table = [
        ("cancel", Done, 200),
        ("cancel", Appended, 202),
        ("cancel", NotFound, 404),
        ("cancel", AlreadyCompleted, 409),
        ("kill", Done, 200),
        ("kill", AlreadyCompleted, 409),
        ("pause", Appended, 202),
        ("pause", Done, 200),
        ("pause", WrongState, 409),
        ("pause", AlreadyCompleted, 409),
        ("resume", Done, 200),
        ("resume", WrongState, 425),
        ("resume", AlreadyCompleted, 409),
        ("purge", Done, 200),
        ("purge", NotCompleted, 409),
        ("purge-journal", Done, 200),
        ("purge-journal", NotCompleted, 409),
    ];
    for (operation, operated, expected) in table {
        *api.operated.lock().unwrap() = Ok(operated);
        let path = format!("/invocations/{}/{operation}", known_id());
        let (status, body) = api.ask("PATCH", &path, Value::Null).await;
        assert_eq!(status, expected, "{operation} {operated:?}");
        assert_eq!(body.is_empty(), status < 300, "{body}");
    }
    let (status, _) = api.ask("GET", &format!("/invocations/{}/kill", known_id()), Value::Null).await;
    assert_eq!(status, 405);
    let refused = api.ask("PATCH", "/invocations/rubbish/kill", Value::Null).await;
    check_error(refused, 400, "The request field 'invocation_id' is invalid. Reason: bad format");
    let resume = format!("/invocations/{}/resume?deployment=rubbish", known_id());
    let refused = api.ask("PATCH", &resume, Value::Null).await;
    check_error(refused, 400, "The query parameter 'deployment' is invalid. Reason: bad format");
    for mode in ["", "?mode=Kill", "?mode=purge"] {
        let path = format!("/invocations/{}{mode}", known_id());
        assert_eq!(api.ask("DELETE", &path, Value::Null).await.0, 202);
    }
    let path = format!("/invocations/{}?mode=other", known_id());
    assert_eq!(api.ask("DELETE", &path, Value::Null).await.0, 400);
}

#[tokio::test]
async fn invocations_are_listed_and_shown() {
    let api = api();
    let id = known_id().to_string();
    check(
        api.get(&format!("/invocations/{id}")).await,
        &id,
        expect![[r#"
        200 {"id":"ID","partition":0,"target":"counter/k/add","target_service_name":"counter","target_service_key":"k","target_handler_name":"add","target_service_ty":"virtual_object","status":"completed","invoked_by":"ingress","created_at":"1970-01-01T00:00:00.000000000Z","modified_at":"1970-01-01T00:00:00.001000000Z","journal_size":3,"retry_count":0,"last_failure":"[500] oh","last_failure_error_code":"RT0007","completion_result":"failure","completion_failure":"[409] killed"}
    "#]],
    );
    let (status, body) = api.get("/invocations?service=counter&status=completed&limit=5").await;
    assert_eq!((status, body.contains(&id)), (200, true));
    assert_eq!(api.get("/invocations?status=paused").await.1, r#"{"invocations":[],"complete":true}"#);
    assert_eq!(api.get("/invocations?status=odd").await.0, 400);
    let other = InvocationId::new(PartitionKey(9), [0; 16]);
    let missing = api.get(&format!("/invocations/{other}")).await;
    check_error(missing, 404, &format!("The requested invocation '{other}' does not exist"));
}

#[tokio::test]
async fn a_batch_lists_spared_invocations_separately() {
    let api = api();
    let path = "/internal/invocations_batch_operations/cancel";
    let id = known_id().to_string();
    *api.operated.lock().unwrap() = Ok(OperateOutcome::Spared);
    assert_eq!(
        api.ask("POST", path, json!({"invocation_ids": [id]})).await,
        (200, format!(r#"{{"succeeded":[],"failed":[],"spared":["{id}"]}}"#))
    );
}

#[tokio::test]
async fn a_batch_lists_successes_and_failures() {
    let api = api();
    let path = "/internal/invocations_batch_operations/kill";
    let id = known_id().to_string();
    let (status, body) = api.ask("POST", path, json!({"invocation_ids": [id]})).await;
    assert_eq!((status, body), (200, format!(r#"{{"succeeded":["{id}"],"failed":[]}}"#)));
    *api.operated.lock().unwrap() = Ok(OperateOutcome::NotFound);
    let (_, body) = api.ask("POST", path, json!({"invocation_ids": [id]})).await;
    assert!(body.contains(&format!("Invocation '{id}' not found")), "{body}");
    assert_eq!(api.ask("POST", path, json!({"invocation_ids": []})).await.0, 200);
    assert_eq!(api.ask("POST", path, json!({"invocation_ids": ["rubbish"]})).await.0, 422);
    let many = json!({"invocation_ids": vec![id; 1001]});
    check_error(api.ask("POST", path, many).await, 400, "Batch size 1001 exceeds maximum allowed size of 1000");
}
