//! Draining, undraining and removing nodes.

use std::time::Duration;

use abide_test_cluster::observe;
use serde_json::Value;

use super::{ids, rejects, rejects_all, texts, under_load};

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_reports_what_it_waits_for_and_times_out() {
    let load = under_load(2, "").await;
    let cluster = &load.cluster;
    let invalid = "nodes drain N9 --yes => 1: node 'N9' does not exist
        nodes drain => 2: NODE
        nodes drain node3 => 1: not confirmed
        nodes undrain node7 => 1: node 'node7' does not exist";
    rejects_all(cluster, invalid).await;

    let freeze = "partitions placement freeze 0 --reason audit";
    cluster.operator(freeze).await;
    let drain = "nodes drain node3 --yes --timeout 2";
    let waited = cluster.tool(0, drain).await;
    assert_eq!(waited.code, Some(1), "{waited:?}");
    for words in [
        "The placement of partitions 0 is frozen",
        "timed out after 2 s",
        "partition 0: its placement is frozen: audit",
    ] {
        assert!(waited.stderr.contains(words), "'{words}': {}", waited.stderr);
    }
    // The same as JSON and without waiting. The drain continues.
    let frozen_only = |rows: &[Value]| {
        rows[0]["replicas"] == serde_json::json!([0])
            && rows[0]["waits"].as_array().is_some_and(|waits| waits.iter().any(|wait| wait["partition"] == 0))
    };
    let look = "nodes drain node3 --yes";
    let left = observe::rows(cluster, look, frozen_only).await;
    assert_eq!(left[0]["state"], "draining");
    // With two nodes for three replicas, the cluster is degraded.
    let status = cluster.tool(1, "status --json").await;
    let status: Value = serde_json::from_str(&status.stdout).unwrap();
    let problems = status["problems"].as_array().unwrap();
    assert!(problems.iter().any(|problem| problem["code"] == "node-draining"), "{problems:?}");

    // Undrain.
    cluster.operator("partitions placement unfreeze 0").await;
    let active = cluster.operator("nodes undrain node3 --yes").await;
    assert_eq!(active[0]["state"], "active");
    let again = cluster.tool(0, "nodes undrain node3").await;
    assert_eq!(again.code, Some(0), "{again:?}");
    assert!(again.stderr.contains("is already active"), "{again:?}");
    observe::rows(cluster, "partitions placement show", |rows| {
        rows.iter().all(|row| texts(&row["replicas"]).len() == 3)
    })
    .await;
    load.wait_for_progress("with the node undrained").await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_removed_only_if_no_data_is_lost() {
    let mut load = under_load(2, "").await;
    let ids = ids(&load.cluster).await;
    let invalid = "nodes remove node3 --yes => 1: is alive and not drained
        nodes remove node3 --force --yes => 1: is alive and not drained
        nodes remove N9 --yes => 1: node 'N9' does not exist";
    rejects_all(&load.cluster, invalid).await;
    load.cluster.kill(2);
    let cluster = &load.cluster;
    observe::rows(cluster, "nodes list", |rows| {
        rows.iter().any(|row| row["name"] == "node3" && row["liveness"] == "dead")
    })
    .await;
    let invalid = "nodes remove node3 --yes => 1: still has";
    rejects_all(cluster, invalid).await;
    load.wait_for_progress("with a dead node").await;
    // A write needs both remaining nodes.
    let invalid = "nodes drain node2 --yes => 1: only 1 nodes can hold replicas";
    rejects_all(cluster, invalid).await;
    let drained = cluster.operate_until_done("nodes drain node3").await;
    assert_eq!((&drained[0]["empty"], &drained[0]["state"]), (&true.into(), &"draining".into()));
    let show = cluster.operator("partitions placement show").await;
    assert!(show.iter().all(|row| !texts(&row["replicas"]).contains(&ids["node3"])), "{show:?}");
    let wrong = cluster.operator_types(0, "nodes remove node3", "node2").await;
    assert!(!wrong.is_success() && wrong.stderr.contains("Type node3"), "{wrong:?}");
    let removed = cluster.operator_types(0, "nodes remove node3 --json", "node3").await;
    assert!(removed.is_success(), "{removed:?}");
    assert_eq!(removed.json()[0]["state"], "removed");
    rejects(cluster, &["nodes", "remove", &ids["node3"], "--yes"], 1, "was already removed").await;
    let nodes = cluster.operator("nodes list").await;
    assert_eq!(nodes.len(), 2, "{nodes:?}");
    load.wait_for_progress("without it").await;

    // A machine with the same name and an empty disk is a new node.
    load.cluster.wipe(2);
    load.cluster.start_node(2);
    load.cluster.wait_until_node_serves_within(2, Duration::from_secs(120)).await;
    observe::rows(&load.cluster, "partitions placement show", |rows| {
        rows.iter().all(|row| texts(&row["replicas"]).len() == 3)
    })
    .await;
    load.finish().await;
}
