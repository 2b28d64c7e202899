//! Recovery after losing a quorum, with `abidectl recover`.

#![allow(clippy::too_many_lines, reason = "tests")]

mod backups;
mod callers;
mod copies;
mod deployments;
pub mod disks;
mod moments;
mod regions;
mod volumes;

use std::fs;

use abide_test_cluster::drill::{self, add};
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options};
use serde_json::Value;

/// The node whose disk survives.
const SURVIVOR: usize = 2;

async fn start() -> Cluster {
    let config = "default-num-partitions = 2\nworker.storage.flush-interval = \"1s\"";
    let options = Options::default().with_config(config);
    let cluster = Cluster::start(3, options).await;
    drill::register(&cluster).await;
    cluster
}

async fn count(cluster: &Cluster, node: usize, counters: u64, numbers: std::ops::RangeInclusive<u64>) {
    for counter in 0..counters {
        for number in numbers.clone() {
            assert_eq!(add(cluster, node, &format!("r{counter}"), number).await, number);
        }
    }
}

async fn wait_for_voters(cluster: &Cluster, count: usize) {
    let votes = |row: &&Value| matches!(row["metadata_server"].as_str(), Some("leader" | "follower"));
    observe::rows(cluster, "nodes list", |rows| rows.iter().filter(votes).count() == count).await;
}

/// Waits until the survivor's disk has everything up to now. A record that was written while a node was away is on its
/// disk only after the next flush of its store.
async fn wait_until_survivor_has_all(cluster: &Cluster) {
    let query = "select count(*) as found from partition_state own join partition_state leader \
                 on own.partition_id = leader.partition_id and leader.effective_mode = 'leader' \
                 where own.plain_node_id = 'N3' and leader.applied_log_lsn <= own.durable_log_lsn";
    observe::wait_for(cluster, 0, query, 2).await;
}

/// Two nodes lose their metadata but keep their logs.
#[tokio::test(flavor = "multi_thread")]
async fn metadata_is_recovered_from_the_only_remaining_server() {
    let mut cluster = start().await;
    count(&cluster, 0, 5, 1..=5).await;
    let before = cluster.operator("nodes list").await;

    let needless = cluster.operator_types(SURVIVOR, "recover", "node3").await;
    assert!(needless.stdout.starts_with("Nothing to recover"), "{needless:?}");

    for node in [0, 1] {
        cluster.kill(node);
        fs::remove_dir_all(cluster.data(node).join("metadata")).unwrap();
        cluster.start_node(node);
        observe::listening(&cluster.node_address(node)).await;
    }
    // The nodes keep running without a quorum, but cannot recover by themselves.
    let shown = cluster.operator_types(SURVIVOR, "recover --json", "yes").await;
    assert!(!shown.is_success());
    assert!(shown.stderr.contains("the confirmation did not match"), "{shown:?}");
    let survivor = shown.json()[0]["metadata"].take();
    assert_eq!(survivor["name"], "node3");
    assert!(survivor["last"].as_u64().unwrap() >= survivor["committed"].as_u64().unwrap());
    assert!(survivor["documents"]["partition-table"].as_u64().unwrap() > 0);

    // A node without metadata finds the survivor through the configured addresses.
    let recovered = cluster.operator_types_under_supervision(0, "recover", "node3").await;
    assert!(recovered.is_success(), "{recovered:?}");
    assert!(recovered.stdout.contains("Recovered the metadata from node3."), "{recovered:?}");
    eventually("the nodes rejoin", async || {
        cluster.restart_exited_nodes();
        let rows = cluster.try_operator("nodes list").await?;
        let alive = rows.iter().filter(|row| row["liveness"] == "alive");
        require(alive.count() == 3, &rows)
    })
    .await;
    cluster.wait_until_serving().await;
    wait_for_voters(&cluster, 3).await;
    // The nodes keep their ids, and no operation was lost.
    let after = cluster.operator("nodes list").await;
    let ids = |rows: &[Value]| -> Vec<(Value, Value)> {
        let mut ids: Vec<_> = rows.iter().map(|row| (row["name"].clone(), row["node"].clone())).collect();
        ids.sort_by_key(|(name, _)| name.to_string());
        ids
    };
    assert_eq!(ids(&before), ids(&after));
    for node in 0..3 {
        count(&cluster, node, 5, 1..=5).await;
    }
    count(&cluster, 0, 5, 6..=7).await;
    cluster.assert_running();
}

/// Two nodes lose all their data: metadata and logs.
#[tokio::test(flavor = "multi_thread")]
async fn after_the_loss_of_two_disks_the_data_of_the_third_is_recovered() {
    let mut cluster = start().await;
    count(&cluster, 0, 5, 1..=3).await;
    wait_until_survivor_has_all(&cluster).await;
    count(&cluster, 0, 5, 4..=5).await;
    for node in [0, 1] {
        cluster.kill(node);
        fs::remove_dir_all(cluster.data(node)).unwrap();
    }
    let start_empty_nodes = async |cluster: &mut Cluster| {
        cluster.start_node(0);
        cluster.start_node(1);
    };
    let recovered = cluster.recover_with_too_few_nodes(SURVIVOR, start_empty_nodes).await;
    assert!(recovered.is_success(), "{recovered:?}");
    assert!(recovered.stderr.contains("Later records of partitions 0"), "{recovered:?}");
    assert!(
        recovered.stdout.starts_with("Recovered the metadata from node3.\nRecovered 2 partitions."),
        "{recovered:?}"
    );
    wait_for_voters(&cluster, 3).await;
    cluster.wait_until_serving().await;
    // The survivor may have been slightly behind, so a counter may have lost its last increments but none before them.
    for counter in 0..5 {
        let name = format!("r{counter}");
        let url = format!("{}/DrillCounter/{name}/get", cluster.ingress(0));
        let get = async || cluster.api().post_empty(&url).await.success();
        let kept = eventually(&url, get).await.as_u64().unwrap();
        assert!(kept <= 5, "{name} is at {kept}");
        assert_eq!(add(&cluster, 0, &name, 100).await, kept + 1);
        for node in 0..3 {
            assert_eq!(add(&cluster, node, &name, 100).await, kept + 1);
        }
    }
    let needless = cluster.operator_types(SURVIVOR, "recover", "lose 0 1").await;
    assert!(needless.stdout.starts_with("Nothing to recover"), "{needless:?}");
    cluster.assert_running();
}
