//! Nodes that restart often, or that leave for good.

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Cluster, Options, drill};
use http::Method;
use serde_json::{Value, json};

/// Starts a node with one partition, which has no regular flush during a test.
async fn single_node() -> Cluster {
    let options = Options::small().with_partitions(1).with_config("worker.storage.flush-interval = \"1h\"");
    let cluster = Cluster::start(1, options).await;
    drill::register(&cluster).await;
    cluster
}

async fn add(cluster: &Cluster, key: &str) -> Value {
    let url = format!("{}/DrillCounter/{key}/add", cluster.ingress(0));
    let answer = cluster.api().request(Method::POST, &url, &[], "").await;
    answer.unwrap().expect_success()
}

/// The number of records that the node would replay after a crash.
async fn unflushed(cluster: &Cluster) -> f64 {
    observe::metric(cluster, 0, "abide_partition_durable_lsn_lag").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_records_to_replay_do_not_add_up_over_restarts() {
    const CALLS: u32 = 20;
    let mut cluster = single_node().await;
    for (round, is_graceful) in [(0, true), (1, false)] {
        for call in 1..=CALLS {
            assert_eq!(add(&cluster, "k").await, round * CALLS + call);
        }
        until("the calls are not flushed", async || unflushed(&cluster).await >= f64::from(CALLS)).await;
        if is_graceful {
            cluster.terminate(0).await;
        } else {
            cluster.kill(0);
        }
        cluster.start_nodes().await;
        add(&cluster, "other").await;
        eventually("the calls before the restart are flushed", async || {
            let records = unflushed(&cluster).await;
            require(records > 0.0 && records < f64::from(CALLS), records)
        })
        .await;
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_key_has_its_daily_burst_after_a_restart() {
    let mut cluster = single_node().await;
    let rule = json!([{"pattern": "key:DrillCounter/*", "limits": {"rate": "3/day", "burst": 3}}]);
    cluster.configure(Method::PUT, "/limits/rules", &rule).await;
    cluster.kill_and_restart(0).await;
    for count in 1..=3 {
        assert_eq!(add(&cluster, "unused").await, count);
    }
    let url = format!("{}/DrillCounter/unused/add/send", cluster.ingress(0));
    cluster.api().request(Method::POST, &url, &[], "").await.unwrap().expect_success();
    let is_blocked = async || observe::metric(&cluster, 0, "abide_invocations_blocked").await > 0.0;
    until("the fourth call waits", is_blocked).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_only_replicas_stops_without_waiting_for_a_hand_over() {
    let mut cluster = Cluster::start(2, Options { replication: "1".to_owned(), ..Options::small() }).await;
    observe::healthy(&cluster).await;
    observe::all_nodes_lead(&cluster).await;
    observe::problem(&cluster, 0, "not-replicated").await;

    cluster.terminate(1).await;
    let log = cluster.output(1);
    assert!(log.contains("no other node can take over"), "{log}");
    assert!(!log.contains("not handed over in time"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_ingresses_do_not_make_most_of_the_other_nodes_a_minority() {
    let mut cluster = Cluster::start(3, Options { replication: "1".to_owned(), ..Options::small() }).await;
    observe::healthy(&cluster).await;
    observe::all_nodes_lead(&cluster).await;
    cluster.add_stopped_ingress().await;
    let ingress = cluster.add_stopped_ingress().await;

    // A minority is unready only if it cannot serve some partition.
    cluster.kill(2);
    observe::problem(&cluster, 0, "partitions-without-quorum").await;
    until("the majority is ready", async || observe::is_ready(&cluster, 0).await).await;

    cluster.start_node(ingress);
    until("a returned ingress is ready", async || observe::is_ready(&cluster, ingress).await).await;

    cluster.kill(1);
    until("the minority is not ready", async || !observe::is_ready(&cluster, 0).await).await;
}
