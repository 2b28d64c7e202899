//! Restarting invocations, and resuming them on another deployment.

use abide_types::{AwakeableId, DeploymentId, RunTag};

use super::*;

fn path(route: &str) -> String {
    format!("/invocations/{}/{route}", known_id())
}

const OTHER: &str = "dp_15lNk3dHh4I0P0CdYbUf9jr";

fn outside() -> Unsuitable {
    Unsuitable::Protocol { deployment: OTHER.parse::<DeploymentId>().unwrap(), bound: 6, min: 5, max: 5 }
}

#[tokio::test]
async fn a_restart_returns_the_new_id_and_accepts_an_index_and_a_deployment() {
    let api = api();
    let new = InvocationId::new(PartitionKey(1), [9; 16]);
    let answer = api.ask("PATCH", &path("restart-as-new"), Value::Null).await;
    let expected = format!(r#"{{"new_invocation_id":"{new}"}}"#);
    assert_eq!(answer, (200, expected));
    for query in ["from=3&deployment=keep", &format!("deployment={OTHER}")] {
        let path = path(&format!("restart-as-new?{query}"));
        assert_eq!(api.ask("PATCH", &path, Value::Null).await.0, 200);
    }
    assert_eq!(
        *api.asked.lock().unwrap(),
        [
            "from 0 Latest".to_owned(),
            "from 3 Keep".to_owned(),
            format!("from 0 Deployment({:?})", OTHER.parse::<DeploymentId>().unwrap()),
        ]
    );
    let odd = path("restart-as-new?from=x");
    assert_eq!(
        api.ask("PATCH", &odd, Value::Null).await,
        (400, "parameter `from`: invalid number 'x': use a whole number of at least 0, such as 10".to_owned())
    );
    for (text, reason) in [("bad", "bad format"), ("", "bad length")] {
        let odd = path(&format!("restart-as-new?deployment={text}"));
        let refused = api.ask("PATCH", &odd, Value::Null).await;
        let message = format!("The query parameter 'deployment' is invalid. Reason: {reason}");
        check_error(refused, 400, &message);
    }
}

#[tokio::test]
async fn a_restart_that_is_refused_for_an_answer_names_the_awakeable() {
    let api = api();
    let awakeable = AwakeableId { invocation: known_id(), run: RunTag::NONE, signal: 17 };
    *api.restarted.lock().unwrap() = Ok(RestartOutcome::UnclearAnswer(awakeable));
    let (status, body) = api.ask("PATCH", &path("restart-as-new?from=2"), Value::Null).await;
    assert!(status == 400 && body.contains(&format!("awakeable {awakeable}")), "{body}");
    api.ask("PATCH", &path("restart-as-new?from=2&force=true"), Value::Null).await;
    assert_eq!(*api.asked.lock().unwrap(), ["from 2 Latest", "from 2 Latest with force"]);
}

#[tokio::test]
async fn each_failure_of_a_restart_has_its_status_and_text() {
    let api = api();
    let id = known_id();
    let table = [
        (Ok(RestartOutcome::NotFound), 404, format!("The requested invocation '{id}' does not exist")),
        (Ok(RestartOutcome::StillRunning), 409, format!("The invocation '{id}' is still running.")),
        (
            Ok(RestartOutcome::NotStarted),
            425,
            format!("The invocation '{id}' cannot be restarted because it's not running yet."),
        ),
        (
            Ok(RestartOutcome::NoInput),
            410,
            format!(
                "The invocation '{id}' cannot be restarted because the input is not available. This indicates that the journal was already purged, or not retained at all."
            ),
        ),
        (
            Ok(RestartOutcome::Unsupported),
            422,
            format!(
                "Restarting the invocation '{id}' is not supported. Restarting workflows is not supported, and restarting invocations created using the old service protocol."
            ),
        ),
        (
            Ok(RestartOutcome::Incomplete),
            400,
            format!(
                "The prefix of the journal '{id}' up to 'from' (included) contains some Commands without respective Completions."
            ),
        ),
        (
            Err(Unsuitable::Unknown),
            400,
            format!("The given deployment was not found when trying to restart as new the invocation '{id}'."),
        ),
        (
            Err(outside()),
            400,
            format!(
                "The invocation '{id}' is running on protocol version '6', while the chosen deployment '{OTHER}' supports the range 5..=5."
            ),
        ),
    ];
    for (restarted, status, message) in table {
        *api.restarted.lock().unwrap() = restarted;
        let refused = api.ask("PATCH", &path("restart-as-new"), Value::Null).await;
        check_error(refused, status, &message);
    }
}

#[tokio::test]
async fn resuming_on_another_deployment_succeeds_or_explains_why_not() {
    let api = api();
    for query in ["", "?deployment=latest", "?deployment=KEEP"] {
        let path = path(&format!("resume{query}"));
        assert_eq!(api.ask("PATCH", &path, Value::Null).await.0, 200);
    }
    assert_eq!(*api.asked.lock().unwrap(), ["Keep", "Latest", "Keep"]);
    let id = known_id();
    let table = [
        (
            Ok(OperateOutcome::CannotMove),
            409,
            format!(
                "The invocation '{id}' is still running or the deployment id is not pinned yet, deployment id cannot be changed."
            ),
        ),
        (
            Err(Unsuitable::Unknown),
            400,
            format!("The given deployment was not found when trying to resume the invocation '{id}'."),
        ),
        (
            Err(outside()),
            400,
            format!(
                "The invocation '{id}' is running on protocol version '6', while the chosen deployment '{OTHER}' supports the range 5..=5."
            ),
        ),
    ];
    for (operated, status, message) in table {
        *api.operated.lock().unwrap() = operated;
        let refused = api.ask("PATCH", &path("resume"), Value::Null).await;
        check_error(refused, status, &message);
    }
}

#[tokio::test]
async fn batch_restarts_report_short_errors() {
    let api = api();
    let id = known_id().to_string();
    let new = InvocationId::new(PartitionKey(1), [9; 16]);
    let batch = |name: &str| format!("/internal/invocations_batch_operations/{name}");
    let ids = json!({"invocation_ids": [id]});
    let (_, body) = api.ask("POST", &batch("restart-as-new"), ids.clone()).await;
    assert_eq!(
        body,
        format!(r#"{{"succeeded":[{{"old_invocation_id":"{id}","new_invocation_id":"{new}"}}],"failed":[]}}"#)
    );
    let table = [
        (
            Ok(OperateOutcome::AlreadyCompleted),
            format!("Invocation '{id}' is completed, cannot be resumed"),
            "already-completed",
        ),
        (Ok(OperateOutcome::CannotMove), format!("Cannot change deployment ID for invocation '{id}'"), "wrong-status"),
        (
            Err(Unsuitable::Unknown),
            format!("Deployment not found when resuming invocation '{id}'"),
            "unsuitable-deployment",
        ),
    ];
    for (operated, error, code) in table {
        *api.operated.lock().unwrap() = operated;
        let (status, body) = api.ask("POST", &batch("resume"), ids.clone()).await;
        assert_eq!(status, 200);
        let body: Value = serde_json::from_str(&body).unwrap();
        assert_eq!(body["failed"], json!([{"invocation_id": id, "error": error, "code": code}]));
    }
    let bad = json!({"invocation_ids": [id], "deployment": "bad"});
    for name in ["resume", "restart-as-new"] {
        let refused = api.ask("POST", &batch(name), bad.clone()).await;
        check_error(refused, 400, "The request field 'deployment' is invalid. Reason: bad format");
    }
    assert_eq!(api.ask("POST", &batch("nope"), ids).await.0, 404);
}
