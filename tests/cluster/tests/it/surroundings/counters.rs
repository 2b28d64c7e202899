//! Counters in all partitions, whose values the tests know.

use abide_test_cluster::drill;
use abide_test_cluster::observe::{self, KEYS};
use abide_test_cluster::{Answer, Cluster};
use futures::future::join_all;
use http::Method;

/// Starts the nodes and registers the counters.
pub async fn start(cluster: &mut Cluster) {
    cluster.start_nodes().await;
    register(cluster).await;
}

pub async fn register(cluster: &Cluster) {
    drill::register(cluster).await;
    observe::healthy(cluster).await;
}

/// Adds to each counter with the idempotency key `count`, and checks that the result is `count`.
pub async fn count_to(cluster: &Cluster, node: usize, count: u64) {
    let key = count.to_string();
    for answer in call_all(cluster, node, "add", &[("idempotency-key", &key)]).await {
        assert_eq!(answer.expect_success(), count, "through node {node}");
    }
}

/// Adds to each counter after a delay.
pub async fn add_later(cluster: &Cluster, node: usize, delay: &str) {
    let handler = format!("add/send?delay={delay}");
    for answer in call_all(cluster, node, &handler, &[]).await {
        answer.expect_success();
    }
}

pub async fn values(cluster: &Cluster, node: usize) -> Vec<u64> {
    let answers = call_all(cluster, node, "get", &[]).await;
    let value = |answer: &Answer| answer.expect_success().as_u64().unwrap();
    answers.iter().map(value).collect()
}

async fn call_all(cluster: &Cluster, node: usize, handler: &str, headers: &[(&str, &str)]) -> Vec<Answer> {
    let calls = (0..KEYS).map(|key| async move {
        let url = format!("{}/DrillCounter/k{key}/{handler}", cluster.ingress(node));
        let answer = cluster.api().request(Method::POST, &url, headers, "");
        answer.await.unwrap()
    });
    join_all(calls).await
}
