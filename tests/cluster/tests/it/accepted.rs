//! Accepted work is done unchanged.

use std::time::Duration;

use abide_test_cluster::drill;
use abide_test_cluster::{Answer, Cluster, Options};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const WITHIN: Duration = Duration::from_secs(60);

async fn start() -> Cluster {
    let cluster = Cluster::start(1, Options::small()).await;
    drill::register(&cluster).await;
    cluster
}

async fn ask(cluster: &Cluster, method: Method, url: &str, body: &Value) -> Answer {
    let json = "application/json";
    let headers = [("content-type", json), ("accept", json)];
    let (headers, body) = match body {
        Value::Null => (&headers[1..], String::new()),
        body => (&headers[..], body.to_string()),
    };
    let asked = cluster.api().request(method, url, headers, body);
    asked.await.unwrap()
}

/// Repeats a request to the admin API until it succeeds with a response that `is_done`. Features are enabled shortly after
/// the start.
async fn repeat(
    cluster: &Cluster,
    (method, path): (Method, &str),
    body: Value,
    is_done: fn(Value) -> bool,
) {
    let deadline = Instant::now() + WITHIN;
    let url = format!("{}{path}", cluster.admin(0));
    loop {
        let answer = ask(cluster, method.clone(), &url, &body).await;
        if answer.status.is_success() && is_done(answer.expect_success()) {
            return;
        }
        assert!(Instant::now() < deadline, "{}", answer.text());
        sleep(Duration::from_millis(100)).await;
    }
}

async fn counter(cluster: &Cluster, handler: &str) -> Value {
    let url = format!("{}/DrillCounter/k/{handler}", cluster.ingress(0));
    let answer = ask(cluster, Method::POST, &url, &Value::Null).await;
    answer.expect_success()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_times_of_overlapping_backfills_run() {
    let cluster = start().await;
    let yearly =
        json!({"service": "DrillNapper", "handler": "nap", "key": "k", "cron": ["@yearly"]});
    repeat(&cluster, (Method::PUT, "/schedules/nap"), yearly, |_| true).await;
    for from in [2001, 2011, 2021] {
        let at = |year| format!("{year}-01-01T00:00:00Z");
        let range = json!({"from": at(from), "until": at(from + 2)});
        let backfill = (Method::POST, "/schedules/nap/backfill");
        repeat(&cluster, backfill, range, |_| true).await;
    }
    let has_ended = |schedule: Value| schedule["backfill"].is_null();
    repeat(
        &cluster,
        (Method::GET, "/schedules/nap"),
        Value::Null,
        has_ended,
    )
    .await;
    assert_eq!(counter(&cluster, "get").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_state_is_empty_for_handlers_and_operators() {
    let cluster = start().await;
    let retention = json!({"state_retention": "1s"});
    let settings = (Method::PATCH, "/services/DrillCounter");
    repeat(&cluster, settings, retention, |_| true).await;
    for _ in 0..2 {
        assert_eq!(counter(&cluster, "add").await, 1);
        sleep(Duration::from_millis(1_100)).await;
    }
    let query = json!({"query": "select key from state"});
    let is_empty = |answer: Value| answer["rows"] == json!([]);
    repeat(&cluster, (Method::POST, "/query"), query, is_empty).await;
}
