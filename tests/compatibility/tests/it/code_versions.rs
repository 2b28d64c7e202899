//! Code versions in the data of release 0.6.0, which does not know them.

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::versions::{self, clear, deploy, result_under};
use abide_test_cluster::{Cluster, Language, Options, Services};
use abide_test_compatibility::{Programs, Release, compare_replicas};
use http::Method;
use serde_json::{Value, json};

const NODES: usize = 3;
/// Enough orders to reach several partitions.
const ORDERS: usize = 4;

/// Sends an order with a header that claims version 9. For release 0.6.0, that is a header like any other.
async fn send_with_header(cluster: &Cluster, query: &str, order: &Value) -> String {
    let url = format!("{}/Order/place/send{query}", cluster.ingress(0));
    let headers = [("content-type", "application/json"), ("x-abide-version", "9")];
    let answer = cluster.api().request(Method::POST, &url, &headers, order.to_string()).await.expect("an answer");
    answer.expect_success()["invocationId"].as_str().expect("an id").to_owned()
}

/// Creates orders that pause under release 0.6.0, each with the result that it must have afterwards.
async fn paused_orders(cluster: &Cluster) -> Vec<(String, Value)> {
    let mut orders = Vec::new();
    for _ in 0..ORDERS {
        orders.push((versions::paused_order(cluster).await, json!(["none", "none", "none"])));
        let id = send_with_header(cluster, "", &json!({ "obstacle": "pauses" })).await;
        observe::invocation(cluster, &id, "paused").await;
        orders.push((id, json!(["9", "9", "9"])));
    }
    orders
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_upgrade_from_release_0_6_only_new_orders_have_versions() {
    let services = Services::start(Language::Versions).await;
    let mut cluster = Cluster::prepare(NODES, Options::small().with_config("worker.storage.flush-interval = \"1s\""));
    for node in 0..NODES {
        cluster.set_program(node, Release::server(Release::V0_6));
    }
    cluster.start_nodes().await;
    cluster.register(&services.uri()).await;
    deploy(&cluster, &services.uri(), 2).await;
    let delayed = send_with_header(&cluster, "?delay=1h", &json!({})).await;
    let orders = paused_orders(&cluster).await;

    for node in 0..NODES {
        cluster.terminate(node).await;
        cluster.set_program(node, Programs::current().path("abide-server"));
    }
    cluster.start_nodes().await;
    compare_replicas(&cluster, Options::FEW_PARTITIONS).await;
    deploy(&cluster, &services.uri(), 3).await;
    for node in 0..NODES {
        eventually("a new order has the version", async || {
            let result = cluster.call(node, "Order/place", &json!({})).await.expect_success();
            require(result == result_under("3"), result)
        })
        .await;
    }
    clear(&cluster, 0).await;
    for (id, result) in orders {
        cluster.operate(0, &id, "resume?deployment=latest").await.expect_success();
        assert_eq!(cluster.attach(0, &id).await.expect_success(), result, "{id}");
    }
    cluster.ask(0, Method::POST, &format!("/api/v1/invocations/{delayed}/wake"), &Value::Null).await.expect_success();
    assert_eq!(cluster.attach(0, &delayed).await.expect_success(), result_under("3"));
    compare_replicas(&cluster, Options::FEW_PARTITIONS).await;
}
