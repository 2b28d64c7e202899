//! What the status and the commands promise about failures, followed by those failures.

use abide_test_cluster::drill::{self, wait_until_known};
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options};
use http::Method;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{rejects_all, text};

async fn start(nodes: usize, options: Options) -> Cluster {
    let cluster = Cluster::start(nodes, options.with_partitions(1)).await;
    observe::healthy(&cluster).await;
    cluster
}

async fn wait_for_tolerance(cluster: &Cluster, expected: Value) {
    eventually("the status shows the tolerance", async || {
        let shown = observe::status(cluster, 0).await?["tolerance"].take();
        require(shown == expected, shown)
    })
    .await;
}

async fn states(cluster: &Cluster) -> Vec<String> {
    let nodes = cluster.operator("nodes list").await;
    nodes.iter().map(|node| text(&node["state"])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_that_would_stop_the_metadata_plane_is_refused() {
    let options = Options { replication: "3".to_owned(), ..Options::default() };
    let mut cluster = start(5, options).await;
    wait_for_tolerance(&cluster, json!({"nodes": 2, "zones": null})).await;
    observe::problem(&cluster, 0, "locations-unknown").await;
    cluster.kill(3);
    cluster.kill(4);
    wait_for_tolerance(&cluster, json!({"nodes": 0, "zones": null})).await;
    let refused = "nodes drain node3 --force --yes => 1: would stop the metadata plane
        metadata-server remove-node node3 --yes => 1: would stop the metadata plane";
    rejects_all(&cluster, refused).await;
    observe::succeeds(&cluster, 0, "partitions leadership freeze 0 --reason audit").await;
    assert_eq!(states(&cluster).await, ["active"; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_drain_of_two_nodes_changes_neither() {
    let cluster = start(3, Options::default()).await;
    let refused = "nodes drain node2 node3 --yes => 1: only 1 nodes can hold replicas";
    rejects_all(&cluster, refused).await;
    assert_eq!(states(&cluster).await, ["active"; 3]);
    // The same holds for two commands at the same time.
    let (one, other) =
        tokio::join!(cluster.tool(1, "nodes drain node2 --yes"), cluster.tool(2, "nodes drain node3 --yes"));
    assert_ne!(one.is_success(), other.is_success(), "{one:?} {other:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_drain_of_the_only_node_of_a_zone_is_reported() {
    let options = Options {
        replication: "\"{zone: 3, node: 3}\"".to_owned(),
        locations: ["eu.a", "eu.b", "eu.c", "eu.a"].map(str::to_owned).to_vec(),
        ..Options::default()
    };
    let cluster = start(4, options).await;
    wait_for_tolerance(&cluster, json!({"nodes": 1, "zones": 1})).await;
    let drain = cluster.tool(0, "nodes drain node3 --yes --wait").await;
    let warning = "Warning: partition 0 will survive the failure of 0 zones instead of 1.";
    assert!(drain.is_success() && drain.stderr.contains(warning), "{drain:?}");
    observe::problem(&cluster, 0, "too-few-zones").await;
    wait_for_tolerance(&cluster, json!({"nodes": 1, "zones": 0})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_disk_is_replaced_as_soon_as_the_cluster_is_healthy() {
    let mut cluster = start(3, Options::default()).await;
    for node in [2, 1] {
        cluster.kill(node);
        cluster.wipe(node);
        let remove = ["nodes", "remove", cluster.name(node), "--force", "--yes"];
        observe::succeeds(&cluster, 0, &remove).await;
        cluster.start_node(node);
        observe::healthy(&cluster).await;
    }
    wait_for_tolerance(&cluster, json!({"nodes": 1, "zones": null})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_disk_can_be_lost_when_the_wait_for_more_replicas_has_returned() {
    // Few records, which take seconds to copy.
    let slow_copies = Options::default().with_config("worker.copy-bandwidth-limit = \"2 MiB\"");
    let mut cluster = start(1, slow_copies).await;
    let _ledger = drill::register(&cluster).await;
    let value = |key| {
        let mut value = vec![0; 512 << 10];
        StdRng::seed_from_u64(key).fill_bytes(&mut value);
        value
    };
    let path = |key| format!("/api/v1/state/DrillCounter/large-{key}/value");
    for key in 0..32 {
        let url = cluster.admin(0) + &path(key);
        // The version of the state machine is raised shortly after the start.
        eventually(&url, async || {
            let set = cluster.api().request(Method::PUT, &url, &[], value(key));
            let set = set.await.map_err(|error| error.to_string())?;
            require(set.status == 200, set.text())
        })
        .await;
    }
    for _ in 0..2 {
        let node = cluster.add_node();
        cluster.wait_until_node_serves(node).await;
        wait_until_known(&cluster, node).await;
    }
    cluster.operate_until_done("config set --replication 2").await;
    cluster.kill(0);
    cluster.wipe(0);
    observe::leaders_leave(&cluster, 1, &[0]).await;
    for key in 0..32 {
        let found = cluster.api().get(&(cluster.admin(1) + &path(key))).await;
        assert!(found.expect_status(200).body == value(key), "value {key}");
    }
}
