//! Recovery after losing a quorum, with `abidectl recover`.

#![allow(clippy::too_many_lines, reason = "tests")]

use std::fs;
use std::time::{Duration, Instant};

use abide_test_cluster::drill::{self, add};
use abide_test_cluster::{Cluster, Options};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(120);
/// The node whose disk survives.
const SURVIVOR: usize = 2;

async fn start() -> Cluster {
    let options = Options {
        config: "default-num-partitions = 2\nworker.storage.flush-interval = \"1s\"".to_owned(),
        ..Options::default()
    };
    let cluster = Cluster::start(3, options).await;
    drill::register(&cluster).await;
    cluster
}

async fn count(
    cluster: &Cluster,
    node: usize,
    counters: u64,
    numbers: std::ops::RangeInclusive<u64>,
) {
    for counter in 0..counters {
        for number in numbers.clone() {
            assert_eq!(
                add(cluster, node, &format!("r{counter}"), number).await,
                number
            );
        }
    }
}

/// Waits until a node listens. It need not have joined.
async fn wait_until_it_listens(cluster: &Cluster, node: usize) {
    let deadline = Instant::now() + WITHIN;
    while tokio::net::TcpStream::connect(cluster.node_address(node))
        .await
        .is_err()
    {
        assert!(
            Instant::now() < deadline,
            "node {node} did not start to listen"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn wait_for_voters(cluster: &Cluster, count: usize) {
    let deadline = Instant::now() + WITHIN;
    loop {
        let rows = cluster
            .try_operator(&["nodes", "list"])
            .await
            .unwrap_or_default();
        let voting = rows
            .iter()
            .filter(|row| matches!(row["metadata_server"].as_str(), Some("leader" | "follower")));
        if voting.count() == count {
            return;
        }
        assert!(Instant::now() < deadline, "not {count} voters: {rows:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until the survivor's disk has everything up to now. A record that was written while a node was away is on its
/// disk only after the next flush of its store.
async fn wait_until_survivor_has_all(cluster: &Cluster) {
    let query = "select count(*) as found from partition_state own join partition_state leader \
                 on own.partition_id = leader.partition_id and leader.effective_mode = 'leader' \
                 where own.plain_node_id = 'N3' and leader.applied_log_lsn <= own.durable_log_lsn";
    let deadline = Instant::now() + WITHIN;
    loop {
        let rows = (cluster.try_operator(&["sql", query]).await).unwrap_or_default();
        if rows.first().is_some_and(|row| row["found"] == 2) {
            return;
        }
        assert!(Instant::now() < deadline, "{rows:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Two nodes lose their metadata but keep their logs.
#[tokio::test(flavor = "multi_thread")]
async fn metadata_is_recovered_from_the_only_remaining_server() {
    let mut cluster = start().await;
    count(&cluster, 0, 5, 1..=5).await;
    let before = cluster.operator(&["nodes", "list"]).await;

    let refused = cluster
        .operator_types(SURVIVOR, &["recover", "metadata"], "node3")
        .await;
    assert!(!refused.success);
    assert!(
        refused
            .stderr
            .contains("a majority of the metadata servers is available"),
        "{refused:?}"
    );

    for node in [0, 1] {
        cluster.kill(node);
        fs::remove_dir_all(cluster.data(node).join("metadata")).unwrap();
        cluster.start_node(node);
    }
    // The nodes keep running without a quorum, but cannot recover by themselves.
    let shown = cluster
        .operator_types(SURVIVOR, &["recover", "metadata", "--json"], "yes")
        .await;
    assert!(!shown.success);
    assert!(
        shown.stderr.contains("the confirmation did not match"),
        "{shown:?}"
    );
    let survivor = shown
        .json()
        .into_iter()
        .find(|server| server["name"] == "node3")
        .unwrap();
    assert!(survivor["last"].as_u64().unwrap() >= survivor["committed"].as_u64().unwrap());
    assert!(survivor["documents"]["partition-table"].as_u64().unwrap() > 0);

    // A node without metadata finds the survivor through the configured addresses.
    wait_until_it_listens(&cluster, 0).await;
    let recovered = cluster
        .operator_types_under_supervision(0, &["recover", "metadata"], "node3")
        .await;
    assert!(recovered.success, "{recovered:?}");
    assert!(
        recovered.stdout.contains("node3 is the only voter"),
        "{recovered:?}"
    );
    let deadline = Instant::now() + WITHIN;
    loop {
        cluster.restart_exited_nodes();
        let rows = cluster
            .try_operator(&["nodes", "list"])
            .await
            .unwrap_or_default();
        let alive = rows.iter().filter(|row| row["liveness"] == "alive").count();
        if alive == 3 {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "the nodes did not rejoin: {rows:?}"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster.wait_until_serving().await;
    wait_for_voters(&cluster, 3).await;
    // The nodes keep their ids, and no operation was lost.
    let after = cluster.operator(&["nodes", "list"]).await;
    let ids = |rows: &[Value]| -> Vec<(Value, Value)> {
        let mut ids: Vec<_> = rows
            .iter()
            .map(|row| (row["name"].clone(), row["node"].clone()))
            .collect();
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
    let recovered = cluster
        .operator_types_under_supervision(SURVIVOR, &["recover", "metadata"], "node3")
        .await;
    assert!(recovered.success, "{recovered:?}");
    cluster.start_node(0);
    cluster.start_node(1);
    wait_for_voters(&cluster, 3).await;

    // No partition can have a leader, because too few replicas of each log respond.
    let deadline = Instant::now() + WITHIN;
    let ran = loop {
        let ran = cluster
            .operator_types(SURVIVOR, &["recover", "logs"], "lose 0 1")
            .await;
        if ran.success {
            break ran;
        }
        assert!(Instant::now() < deadline, "{ran:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    assert!(
        ran.stderr
            .contains("1 of 3 replicas are available, 2 are required"),
        "{ran:?}"
    );
    assert!(ran.stdout.contains("other-disk"), "{ran:?}");
    cluster.wait_until_serving().await;
    // The survivor may have been slightly behind, so a counter may have lost its last increments but none before them.
    for counter in 0..5 {
        let name = format!("r{counter}");
        let url = format!("{}/DrillCounter/{name}/get", cluster.ingress(0));
        let deadline = Instant::now() + WITHIN;
        let kept = loop {
            let answer = cluster.api().post_empty(&url).await;
            if answer.status.is_success() {
                break answer.json().as_u64().unwrap();
            }
            assert!(Instant::now() < deadline, "{}", answer.text());
            tokio::time::sleep(Duration::from_millis(100)).await;
        };
        assert!(kept <= 5, "{name} is at {kept}");
        assert_eq!(add(&cluster, 0, &name, 100).await, kept + 1);
        for node in 0..3 {
            assert_eq!(add(&cluster, node, &name, 100).await, kept + 1);
        }
    }
    let refused = cluster
        .operator_types(SURVIVOR, &["recover", "logs"], "lose 0 1")
        .await;
    assert!(
        refused
            .stderr
            .contains("all logs have enough available replicas"),
        "{refused:?}"
    );
    cluster.assert_running();
}
