//! A schedule of every second whose leader is killed.
//!
//! `ABIDE_TEST_ROUNDS` sets how often, with a minute between two kills. By default, the test is short.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_test_cluster::drill;
use abide_test_cluster::{Answer, Cluster, Options};
use http::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

/// The schedule and the counter have the same name, so they belong to the same partition.
const NAME: &str = "tick";
const WITHIN: Duration = Duration::from_secs(90);

/// The number of killed leaders, and the number of runs before and after each.
fn length() -> (usize, u64) {
    match std::env::var("ABIDE_TEST_ROUNDS") {
        Ok(rounds) => (rounds.parse().unwrap(), 30),
        Err(_) => (2, 4),
    }
}

async fn ask(cluster: &Cluster, node: usize, method: Method, path: &str, body: Value) -> Answer {
    let url = format!("{}{path}", cluster.admin(node));
    let headers = [
        ("content-type", "application/json"),
        ("accept", "application/json"),
    ];
    let asked = cluster
        .api()
        .request(method, &url, &headers, body.to_string());
    asked.await.unwrap()
}

async fn schedule(cluster: &Cluster, node: usize) -> Value {
    let path = format!("/schedules/{NAME}");
    let shown = ask(cluster, node, Method::GET, &path, Value::Null).await;
    shown.expect_success()
}

/// Waits for more runs, and returns the schedule.
async fn wait_for_runs(cluster: &Cluster, node: usize, runs: u64) -> Value {
    let deadline = Instant::now() + WITHIN;
    let wanted = schedule(cluster, node).await["runs"].as_u64().unwrap() + runs;
    loop {
        let now = schedule(cluster, node).await;
        if wanted <= now["runs"].as_u64().unwrap() {
            return now;
        }
        assert!(Instant::now() < deadline, "{now}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// The second of the day of a time such as `2027-01-31T09:00:00Z`.
fn second_of_day(time: &str) -> u64 {
    let (_, time) = time.split_once('T').unwrap();
    let parts = time[..8]
        .split(':')
        .map(|part| part.parse::<u64>().unwrap());
    parts.fold(0, |seconds, part| seconds * 60 + part)
}

/// The nominal times of all runs in seconds since the schedule was created, and the number of runs that have not ended.
async fn runs(cluster: &Cluster) -> (Vec<u64>, usize) {
    let created = schedule(cluster, 0).await["created_at"].clone();
    let created = second_of_day(created.as_str().unwrap());
    let query = "select idempotency_key as k, status from sys_invocation where target_service_name = 'DrillCounter'";
    let rows = ask(
        cluster,
        0,
        Method::POST,
        "/query",
        json!({ "query": query }),
    )
    .await;
    let rows = rows.expect_success()["rows"].as_array().unwrap().clone();
    let waiting = rows
        .iter()
        .filter(|row| row["status"] != "completed")
        .count();
    let seconds = rows.iter().filter_map(|row| {
        let time = row["k"].as_str()?.strip_prefix(&format!("{NAME}@"))?;
        // The test may run at midnight.
        Some((second_of_day(time) + 86_400 - created) % 86_400)
    });
    (seconds.collect(), waiting)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_second_runs_once_although_leaders_are_killed() {
    let mut cluster = Cluster::start(3, Options::default()).await;
    drill::register(&cluster).await;
    let definition = json!({
        "service": "DrillCounter", "handler": "add", "key": NAME, "interval": "1s", "overlap": "allow",
    });
    let deadline = Instant::now() + WITHIN;
    // Schedules are enabled shortly after all nodes have joined.
    loop {
        let path = format!("/schedules/{NAME}");
        let put = ask(&cluster, 0, Method::PUT, &path, definition.clone()).await;
        if put.status.is_success() {
            break;
        }
        put.expect_status(501);
        assert!(Instant::now() < deadline, "{}", put.text());
        sleep(Duration::from_millis(100)).await;
    }
    let (rounds, length) = length();
    for _ in 0..rounds {
        let shown = wait_for_runs(&cluster, 0, length).await;
        let last = shown["last_run"]["invocation_id"].as_str().unwrap();
        let partition = cluster.partition_of(last).await;
        let leader = cluster.leader_of(partition).await.node;
        cluster.kill(leader);
        wait_for_runs(&cluster, (leader + 1) % 3, length).await;
        cluster.start_node(leader);
        cluster.wait_until_serving().await;
    }
    let pause = format!("/schedules/{NAME}/pause");
    let paused = ask(&cluster, 0, Method::POST, &pause, json!({})).await;
    let count = paused.expect_success()["runs"].as_u64().unwrap();

    let deadline = Instant::now() + WITHIN;
    let seconds = loop {
        let (seconds, waiting) = runs(&cluster).await;
        if waiting == 0 {
            break seconds;
        }
        assert!(Instant::now() < deadline, "{waiting} runs have not ended");
        sleep(Duration::from_millis(100)).await;
    };
    let distinct: BTreeSet<u64> = seconds.iter().copied().collect();
    let (first, last) = (distinct.first().unwrap(), distinct.last().unwrap());
    println!("{count} runs with {rounds} killed leaders");
    assert_eq!(seconds.len() as u64, count, "the schedule counts its runs");
    assert_eq!(distinct.len() as u64, count, "each second ran once");
    assert_eq!(last - first + 1, count, "no second is missing");
    assert_eq!(drill::count(&cluster, 0, NAME).await, count);
    cluster.assert_running();
}
