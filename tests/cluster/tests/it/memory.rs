//! Invocations share the memory that `worker.invoker.memory-limit` allows, and those that need too much are paused.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::scripted::{END, Script, ScriptedEndpoint, frame, output};
use abide_test_cluster::{Cluster, Language, Options, Services};
use futures::future::join_all;
use serde_json::json;

const KIB: usize = 1024;
/// Together, they need several times the memory that the node has for them.
const INVOCATIONS: usize = 50;

async fn start() -> (Cluster, Services) {
    let services = Services::start(Language::Lifecycle).await;
    let variables = [
        ("ABIDE_WORKER__INVOKER__MEMORY_LIMIT", "1MiB"),
        ("ABIDE_WORKER__INVOKER__PER_INVOCATION_MEMORY_LIMIT", "256KiB"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let config =
        "default-retry-policy = { initial-interval = \"20ms\", max-attempts = 3, on-max-attempts = \"pause\" }";
    let options =
        Options { config: config.to_owned(), environment: BTreeMap::from([(0, variables.into())]), ..Options::small() };
    let cluster = Cluster::start(1, options).await;
    cluster.register(&services.uri()).await;
    (cluster, services)
}

/// Waits until the memory that invocations hold is in a range.
async fn wait_for_usage(cluster: &Cluster, bytes: RangeInclusive<usize>) {
    let url = format!("http://{}/metrics", cluster.node_address(0));
    eventually(&format!("{bytes:?} bytes are in use"), async || {
        let metrics = cluster.api().get(&url).await.text();
        let pool = metrics
            .lines()
            .find(|line| line.starts_with("restate_memory_pool_usage_bytes") && line.contains("name=\"invoker\""));
        let (_, used) = pool.unwrap().rsplit_once(' ').unwrap();
        require(bytes.contains(&used.parse().unwrap()), used)
    })
    .await;
}

async fn wait_until_released(cluster: &Cluster) {
    wait_for_usage(cluster, 0..=0).await;
}

async fn wait_until_paused(cluster: &Cluster, id: &str) {
    let seen = observe::invocation(cluster, id, "paused").await;
    let failure = seen["last_failure"].to_string();
    assert!(failure.contains("per-invocation-memory-limit"), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invocations_that_need_more_memory_than_there_is_take_turns() {
    let size = 128 * KIB;
    let limit = 1024 * KIB;
    let (cluster, _services) = start().await;
    let scripts = [("read".to_owned(), Script::send([output("1"), frame(END, &[])]))];
    let endpoint = ScriptedEndpoint::start("Slow", scripts.into()).await.unwrap();
    cluster.register(&endpoint.uri()).await;
    // The node holds each input until the endpoint has read it.
    let stall = endpoint.stall().await;
    let input = json!("x".repeat(size));
    let mut ids = Vec::new();
    for _ in 0..INVOCATIONS {
        ids.push(cluster.send(0, "Slow/read", &input).await);
    }
    until("attempts arrive", async || endpoint.attempts() > 1).await;
    let started = endpoint.attempts();
    assert!(started * size <= limit, "{started} inputs are in memory");
    wait_for_usage(&cluster, started * size..=limit).await;
    drop(stall);
    for id in ids {
        assert_eq!(cluster.attach(0, &id).await.expect_success(), json!(1));
    }
    assert_eq!(endpoint.attempts(), INVOCATIONS, "waiting fails no attempt");
    wait_until_released(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_steps_and_states_complete_and_release_their_memory() {
    let (mut cluster, _services) = start().await;
    // Ten steps of 64 KiB each: together more than the limit of one invocation, which applies to single messages.
    let input = json!({"count": 10, "size": 64 * KIB});
    let runs = (0..INVOCATIONS).map(|_| cluster.call(0, "TsBasics/largeSteps", &input));
    for answer in join_all(runs).await {
        assert_eq!(answer.expect_success(), json!(640 * KIB));
    }
    wait_until_released(&cluster).await;

    // Each key has 64 KiB of state.
    for operation in ["fill", "size"] {
        let calls = (0..INVOCATIONS).map(|key| {
            let cluster = &cluster;
            let target = format!("TsStore/{key}/{operation}");
            async move { cluster.call(0, &target, &json!(64 * KIB)).await }
        });
        for answer in join_all(calls).await {
            assert_eq!(answer.expect_success(), json!(64 * KIB));
        }
    }
    wait_until_released(&cluster).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invocation_that_exceeds_its_memory_is_paused() {
    let (mut cluster, _services) = start().await;
    let input = json!({"count": 1, "size": 512 * KIB});
    let step = cluster.send(0, "TsBasics/largeSteps", &input).await;
    wait_until_paused(&cluster, &step).await;

    let state = json!({"object_key": "large", "new_state": {"text": vec![b'1'; 512 * KIB]}});
    let url = format!("{}/services/TsStore/state", cluster.admin(0));
    cluster.api().post(&url, &state).await.expect_status(202);
    let read = cluster.send(0, "TsStore/large/size", &json!(0)).await;
    wait_until_paused(&cluster, &read).await;
    wait_until_released(&cluster).await;
    cluster.assert_running();
}
