//! Adds and removes nodes under steady load. No operation may be lost, applied twice or rejected.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_test_cluster::drill::wait_until_known;
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Load, Options};
use serde_json::Value;

/// Few partitions, so that replicas move quickly.
const PARTITIONS: &str = "default-num-partitions = 6";

/// Starts a cluster with light load on its first nodes, because moving replicas needs resources, too.
async fn drill(nodes: usize, ingresses: usize, options: Options) -> UnderLoad {
    let load = Load {
        ingresses: Some(ingresses),
        clients: 2,
        pause: Duration::from_millis(30),
        progress: 50,
        ..Load::default()
    };
    UnderLoad::with(Cluster::prepare(nodes, options), load).await
}

/// The nodes with a replica of each partition. While replicas move, the nodes that will have them.
async fn placement(cluster: &Cluster) -> Vec<BTreeSet<String>> {
    let rows = cluster.operator("partitions placement show").await;
    let names = |row: &Value| {
        let next = row["next"].as_array().unwrap();
        let names = if next.is_empty() { row["replicas"].as_array().unwrap().iter() } else { next.iter() };
        names.map(|name| name.as_str().unwrap().to_owned()).collect()
    };
    rows.iter().map(names).collect()
}

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_grows_to_three_replicas() {
    let options = Options { config: PARTITIONS.to_owned(), replication: "1".to_owned(), ..Options::default() };
    let mut drill = drill(1, 1, options).await;
    let too_much = drill.cluster.try_operator("config set --replication 2 --yes").await.unwrap_err();
    assert!(too_much.contains("requires 2 nodes that can hold replicas, but there are 1"), "{too_much}");
    for _ in 0..2 {
        let node = drill.cluster.add_node();
        drill.cluster.wait_until_node_serves(node).await;
        wait_until_known(&drill.cluster, node).await;
    }
    let config = drill.cluster.operate_until_done("config set --replication 2").await;
    assert_eq!(config[0]["replication"], "2");
    assert_eq!(config[0]["unreconciled"], serde_json::json!([]));
    for replicas in placement(&drill.cluster).await {
        assert_eq!(replicas, set(&["N1", "N2", "N3"]));
    }
    drill.wait_for_progress("with three replicas").await;
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_shrink_to_three() {
    let options = Options { config: PARTITIONS.to_owned(), replication: "2".to_owned(), ..Options::default() };
    let mut drill = drill(5, 3, options).await;
    let alive = drill.cluster.try_operator("nodes remove node5 --yes").await.unwrap_err();
    assert!(alive.contains("is alive and not drained"), "{alive}");
    for name in ["node4", "node5"] {
        let drained = drill.cluster.operate_until_done(&["nodes", "drain", name]).await;
        assert_eq!(drained[0]["empty"], true, "{drained:?}");
        drill.wait_for_progress("with a node drained").await;
        let removed = drill.cluster.operator(&["nodes", "remove", name, "--yes"]).await;
        assert_eq!(removed[0]["state"], "removed");
    }
    for node in [3, 4] {
        observe::exit(&mut drill.cluster, node).await;
        drill.cluster.kill(node);
    }
    let nodes = drill.cluster.operator("nodes list").await;
    assert_eq!(nodes.len(), 3, "{nodes:?}");
    for replicas in placement(&drill.cluster).await {
        assert_eq!(replicas.len(), 3);
    }
    drill.wait_for_progress("with three nodes").await;
    // The two removed nodes have exited.
    drill.audit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_empty_disk_replaces_its_former_self() {
    let options = Options { config: PARTITIONS.to_owned(), replication: "2".to_owned(), ..Options::default() };
    let mut drill = drill(3, 2, options).await;
    drill.cluster.kill(2);
    drill.cluster.wipe(2);
    drill.wait_for_progress("with a node lost").await;
    let removed = drill.cluster.operator("nodes remove node3 --force --yes").await;
    // Node ids depend on the order in which the nodes joined.
    let removed = removed[0]["node"].as_str().unwrap().to_owned();
    drill.cluster.start_node(2);
    drill.cluster.wait_until_node_serves(2).await;
    let mut everywhere = set(&["N1", "N2", "N3", "N4"]);
    assert!(everywhere.remove(&removed), "{removed} was a member");
    eventually("the new node has all replicas", async || {
        let placed = placement(&drill.cluster).await;
        require(placed.iter().all(|placement| *placement == everywhere), placed)
    })
    .await;
    drill.wait_for_progress("with the node restarted").await;
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_spread_over_zones_and_leaders_stay_pinned() {
    let locations = ["eu.a", "eu.a", "eu.a", "eu.b"];
    let options = Options {
        config: PARTITIONS.to_owned(),
        replication: "{ zone = 2, node = 3 }".to_owned(),
        locations: locations.iter().map(|zone| (*zone).to_owned()).collect(),
        ..Options::default()
    };
    let mut cluster = Cluster::start(3, options).await;
    let config = cluster.operator("config get").await;
    assert_eq!(config[0]["replication"], "{zone: 2, node: 3}");
    let problem = config[0]["problems"][0].as_str().unwrap().to_owned();
    assert!(problem.contains("2 zones"), "{problem}");

    let fourth = cluster.add_node();
    cluster.wait_until_node_serves(fourth).await;
    let reconciled = cluster.operate_until_done("config set --zones 2").await;
    assert_eq!(reconciled[0]["problems"], serde_json::json!([]));
    for replicas in placement(&cluster).await {
        assert!(replicas.contains("N4") && replicas.len() == 3, "{replicas:?}");
    }

    cluster.operator("--yes partitions leadership pin 0-5 --node N4").await;
    let is_pinned = |row: &Value| row["leader"] == "N4" && row["pinned"] == "N4";
    let show = "partitions leadership show";
    observe::rows(&cluster, show, |rows| rows.iter().all(is_pinned)).await;
    let replicas = placement(&cluster).await.remove(0);
    let other = replicas.iter().find(|name| *name != "N4").unwrap();
    let pinned = cluster.try_operator(&["partitions", "move", "0", "--to", other]).await.unwrap_err();
    assert!(pinned.contains("pinned to N4"), "{pinned}");
    cluster.assert_running();
}
