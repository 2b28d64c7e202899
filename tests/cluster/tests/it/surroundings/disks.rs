//! A disk that went back in time is a lost disk, and an empty disk does not start a second cluster.

use std::fs;
use std::time::Duration;

use abide_test_cluster::observe::{self, KEYS, eventually, require};
use abide_test_cluster::{Api, Cluster, OldCopy, Options};
use http::Method;
use serde_json::Value;
use tokio::time::sleep;

use super::counters::{self, count_to, values};

const PROVISION: &str = "provision --if-needed --yes";

/// Starts three nodes whose counters are 2.
async fn start() -> Cluster {
    let mut cluster = Cluster::prepare(3, Options::small());
    counters::start(&mut cluster).await;
    count_to(&cluster, 0, 1).await;
    count_to(&cluster, 0, 2).await;
    cluster
}

/// Counts to 5 and changes the metadata, so that earlier copies are outdated.
async fn advance(cluster: &Cluster) {
    observe::all_partitions_serve(cluster, &[0]).await;
    for count in 3..=5 {
        count_to(cluster, 0, count).await;
    }
    let put = ["metadata", "put", "-k", "note", "--value", "{}", "--yes"];
    cluster.operator(&put).await;
    sleep(OldCopy::RECOGNIZED_AFTER).await;
}

fn has_set_data_aside(cluster: &Cluster, node: usize) -> bool {
    let mut entries = fs::read_dir(cluster.data(node)).unwrap().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with("outdated-"))
}

async fn node_ids(cluster: &Cluster) -> Vec<Value> {
    let rows = cluster.operator("nodes list").await;
    rows.iter().map(|row| row["node"].clone()).collect()
}

/// Checks that node 1 has caught up, so that it forms a majority with node 2.
async fn assert_rejoined(cluster: &mut Cluster) {
    eventually("the old data is set aside", async || require(has_set_data_aside(cluster, 1), "no folder outdated-*"))
        .await;
    observe::healthy(cluster).await;
    cluster.assert_running();
    let note = cluster.tool(1, "metadata get note").await;
    assert_eq!(note.code, Some(0), "{note:?}");
    cluster.kill(0);
    observe::all_partitions_serve(cluster, &[1, 2]).await;
    assert_eq!(values(cluster, 1).await, [5; KEYS]);
    count_to(cluster, 1, 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_from_an_old_copy_rejoins_like_a_new_disk() {
    let mut cluster = start().await;
    let ids = node_ids(&cluster).await;
    let copy = OldCopy::take(&cluster, 1);
    advance(&cluster).await;
    copy.restore(&mut cluster);
    cluster.start_node(1);
    assert_rejoined(&mut cluster).await;
    assert_eq!(node_ids(&cluster).await, ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_forms_no_majority_with_a_node_that_knows_better() {
    let mut cluster = start().await;
    let copy = OldCopy::take(&cluster, 1);
    sleep(OldCopy::RECOGNIZED_AFTER).await;
    cluster.kill(2);
    advance(&cluster).await;
    cluster.kill(0);
    copy.restore(&mut cluster);
    cluster.start_node(1);
    cluster.start_node(2);

    // Neither node has the counts from 3 to 5.
    let api = Api::new(Duration::from_secs(1));
    for round in 0..15 {
        let ingress = cluster.ingress(1 + round % 2);
        let url = format!("{ingress}/DrillCounter/k{round}/get");
        let (answer, ()) = tokio::join!(api.request(Method::POST, &url, &[], ""), sleep(Duration::from_secs(1)));
        let served = answer.ok().filter(|answer| answer.status.is_success());
        assert!(served.is_none(), "{served:?}");
    }
    assert!(!observe::is_ready(&cluster, 1).await);

    cluster.start_node(0);
    assert_rejoined(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_old_data_is_critical_when_the_third_node_returns() {
    let mut cluster = start().await;
    // Node 2 stops before the copy is taken, so it cannot know that the copy is old.
    cluster.kill(2);
    let copy = OldCopy::take(&cluster, 1);
    advance(&cluster).await;
    cluster.kill(0);
    copy.restore(&mut cluster);
    cluster.start_node(1);
    cluster.start_node(2);
    observe::all_partitions_serve(&cluster, &[1, 2]).await;

    cluster.start_node(0);
    let problem = observe::problem(&cluster, 2, "data-diverged").await;
    assert_eq!(problem["severity"], "critical");
    observe::exit(&mut cluster, 0).await;
    assert!(!has_set_data_aside(&cluster, 0));
    assert!(cluster.data(0).join("log").exists());
    assert!(!cluster.output(0).contains("panicked at"));
    // The problem outlasts the process that has found it.
    observe::problem(&cluster, 1, "data-diverged").await;
}

fn unprovisioned() -> Options {
    Options { unprovisioned: true, ..Options::small() }
}

#[tokio::test(flavor = "multi_thread")]
async fn provisioning_waits_for_nodes_that_are_still_starting() {
    let mut cluster = Cluster::start(3, unprovisioned()).await;
    observe::succeeds(&cluster, 0, PROVISION).await;
    cluster.wait_until_serving().await;
    counters::register(&cluster).await;
    count_to(&cluster, 0, 1).await;
    let fingerprint = observe::status(&cluster, 0).await.unwrap()["fingerprint"].take();

    (0..3).for_each(|node| cluster.kill(node));
    let empty = cluster.add_node();
    let live = format!("http://{}/health/live", cluster.node_address(empty));
    observe::responds(&live, 200).await;
    for node in 0..3 {
        cluster.set_wrapper(node, &["sh", "-c", "sleep 5; exec \"$@\"", "slow"]);
        cluster.start_node(node);
    }
    observe::succeeds(&cluster, empty, PROVISION).await;
    cluster.wait_until_serving().await;
    let status = observe::status(&cluster, empty).await.unwrap();
    assert_eq!(status["fingerprint"], fingerprint);
    observe::healthy(&cluster).await;
    count_to(&cluster, empty, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_behind_one_list_of_addresses_are_critical() {
    let mut cluster = Cluster::prepare(2, unprovisioned());
    for node in 0..2 {
        let alone = ("ABIDE_METADATA_CLIENT__ADDRESSES".into(), "[]".into());
        cluster.set_environment(node, vec![alone]);
        cluster.start_node(node);
        observe::succeeds(&cluster, node, PROVISION).await;
        cluster.wait_until_node_serves(node).await;
    }
    for node in 0..2 {
        cluster.terminate(node).await;
        cluster.set_environment(node, Vec::new());
        cluster.start_node(node);
    }
    for node in 0..2 {
        let problem = observe::problem(&cluster, node, "two-clusters").await;
        assert_eq!(problem["severity"], "critical");
    }
}
