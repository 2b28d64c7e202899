//! A schedule of every second whose leader is killed.
//!
//! `ABIDE_TEST_ROUNDS` sets how often, with a minute between two kills. By default, the test is short.

use std::collections::BTreeSet;

use abide_test_cluster::drill;
use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Options};
use http::Method;
use serde_json::{Value, json};

/// The schedule and the counter have the same name, so they belong to the same partition.
const NAME: &str = "tick";

/// The number of killed leaders, and the number of runs before and after each.
fn length() -> (usize, u64) {
    match std::env::var("ABIDE_TEST_ROUNDS") {
        Ok(rounds) => (rounds.parse().unwrap(), 30),
        Err(_) => (2, 4),
    }
}

async fn schedule(cluster: &Cluster, node: usize) -> Value {
    let path = format!("/schedules/{NAME}");
    let shown = cluster.ask(node, Method::GET, &path, &Value::Null).await;
    shown.expect_success()
}

/// Waits for more runs, and returns the schedule.
async fn wait_for_runs(cluster: &Cluster, node: usize, runs: u64) -> Value {
    let wanted = schedule(cluster, node).await["runs"].as_u64().unwrap() + runs;
    eventually(&format!("{wanted} runs"), async || {
        let now = schedule(cluster, node).await;
        require(wanted <= now["runs"].as_u64().unwrap(), &now).map(|()| now)
    })
    .await
}

/// The second of the day of a time such as `2027-01-31T09:00:00Z`.
fn second_of_day(time: &str) -> u64 {
    let (_, time) = time.split_once('T').unwrap();
    let parts = time[..8].split(':').map(|part| part.parse::<u64>().unwrap());
    parts.fold(0, |seconds, part| seconds * 60 + part)
}

/// The nominal times of all runs in seconds since the schedule was created, and the number of runs that have not ended.
async fn runs(cluster: &Cluster) -> (Vec<u64>, usize) {
    let created = schedule(cluster, 0).await["created_at"].clone();
    let created = second_of_day(created.as_str().unwrap());
    let query = "select idempotency_key as k, status from sys_invocation where target_service_name = 'DrillCounter'";
    let rows = cluster.query(0, query).await;
    let waiting = rows.iter().filter(|row| row["status"] != "completed").count();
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
    let path = format!("/schedules/{NAME}");
    cluster.configure(Method::PUT, &path, &definition).await;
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
    let paused = cluster.ask(0, Method::POST, &pause, &json!({})).await;
    let count = paused.expect_success()["runs"].as_u64().unwrap();

    let seconds = eventually("all runs have ended", async || {
        let (seconds, waiting) = runs(&cluster).await;
        require(waiting == 0, waiting).map(|()| seconds)
    })
    .await;
    let distinct: BTreeSet<u64> = seconds.iter().copied().collect();
    let first = distinct.first().unwrap();
    let last = distinct.last().unwrap();
    println!("{count} runs with {rounds} killed leaders");
    assert_eq!(seconds.len() as u64, count, "the schedule counts its runs");
    assert_eq!(distinct.len() as u64, count, "each second ran once");
    assert_eq!(last - first + 1, count, "no second is missing");
    assert_eq!(drill::count(&cluster, 0, NAME).await, count);
    cluster.assert_running();
}
