//! A service can be called through each node as soon as its registration has been answered.

use std::time::Duration;

use abide_test_cluster::{Cluster, Language, Options, Services};
use futures::future::join_all;
use http::Method;
use serde_json::json;

/// The other nodes receive changes within milliseconds, so a single call would rarely arrive too early.
const REGISTRATIONS: usize = 50;

#[tokio::test(flavor = "multi_thread")]
async fn each_node_finds_a_service_at_once_after_its_registration() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = Cluster::start(3, Options::small()).await;
    for round in 0..REGISTRATIONS {
        let registered = cluster.register(&services.uri()).await;
        let calls = (0..3).map(|node| {
            let cluster = &cluster;
            async move { cluster.call(node, "RustBasics/echo", &json!("hi")).await }
        });
        for (node, answer) in join_all(calls).await.into_iter().enumerate() {
            let seen = (answer.status.as_u16(), answer.text());
            assert_eq!(seen, (200, "\"hi\"".to_owned()), "round {round}, node {node}");
        }
        remove(&cluster, registered["id"].as_str().unwrap()).await;
    }
    // Unknown names are still rejected, also if there are many.
    let input = json!("hi");
    let unknown = (0..500).map(|_| cluster.call(1, "Nope/echo", &input));
    for answer in join_all(unknown).await {
        answer.expect_status(404);
    }
    cluster.assert_running();
}

/// Removes a deployment, and waits until no node knows its services.
async fn remove(cluster: &Cluster, deployment: &str) {
    let url = format!("{}/deployments/{deployment}?force=true", cluster.admin(0));
    let removed = cluster.api().request(Method::DELETE, &url, &[], "").await;
    removed.unwrap().expect_success();
    for node in 0..cluster.len() {
        let url = format!("{}/restate/health", cluster.ingress(node));
        while cluster.api().get(&url).await.json()["services"] != json!([]) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}
