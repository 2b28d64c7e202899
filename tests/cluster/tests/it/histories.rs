//! A cluster that has gone back in time uses no snapshot of the history that it has left, and takes new ones.

use std::fs;
use std::process::Command;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options, drill};
use tempfile::TempDir;

async fn start(snapshots: &TempDir) -> Cluster {
    let config = format!(
        "worker.snapshots.destination = \"file://{}\"\n\
         worker.snapshots.num-retained = 2\n\
         worker.storage.flush-interval = \"1s\"",
        snapshots.path().display()
    );
    let cluster = Cluster::start(3, Options::small().with_partitions(1).with_config(config)).await;
    drill::register(&cluster).await;
    add(&cluster, "before", 10).await;
    snapshot_and_trim(&cluster).await;
    cluster
}

async fn add(cluster: &Cluster, counter: &str, count: u64) {
    for number in 1..=count {
        assert_eq!(drill::add(cluster, 0, counter, number).await, number);
    }
}

async fn snapshot_and_trim(cluster: &Cluster) {
    let taken = eventually("a snapshot", async || cluster.try_operator("snapshots create").await).await;
    eventually("the log is trimmed", async || {
        cluster.try_operator("snapshots create --trim-log").await?;
        let logs = cluster.try_operator("logs describe").await?;
        require(taken[0]["lsn"].as_u64() < observe::trimmed_everywhere(&logs[0]), logs)
    })
    .await;
}

/// Runs a shell command in the folder of the cluster while all its nodes are down.
fn while_down(cluster: &mut Cluster, command: &str) {
    (0..3).for_each(|node| cluster.kill(node));
    assert!(Command::new("sh").args(["-ec", command]).current_dir(cluster.folder()).status().unwrap().success());
    (0..3).for_each(|node| cluster.start_node(node));
}

/// Leaves the directories in the folder `copy`, and only later snapshots at the destination.
async fn copy_and_continue(cluster: &mut Cluster, further_epochs: usize) {
    while_down(cluster, "cp -a data copy");
    cluster.wait_until_serving().await;
    for _ in 0..further_epochs {
        observe::succeeds(cluster, 0, "logs seal 0 --yes").await;
    }
    add(cluster, "abandoned", 5).await;
    snapshot_and_trim(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_no_replica_loads_an_abandoned_snapshot() {
    for further_epochs in [0, 5] {
        let snapshots = TempDir::new().unwrap();
        let mut cluster = start(&snapshots).await;
        copy_and_continue(&mut cluster, further_epochs).await;
        while_down(&mut cluster, "rm -r data copy/node3/partitions; mv copy data");
        cluster.wait_until_serving().await;
        add(&cluster, "after", 40).await;
        cluster.operator("partitions leadership pin 0 --node node3 --yes").await;
        observe::until("node3 leads", async || cluster.leader_of(0).await.node == 2).await;
        for (counter, count) in [("before", 10), ("abandoned", 0), ("after", 40)] {
            assert_eq!(drill::count(&cluster, 2, counter).await, count, "{counter}");
        }
        // No operator asks for this one.
        observe::rows(&cluster, "snapshots list", |rows| rows[0]["snapshots"][0].is_object()).await;
        snapshot_and_trim(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_snapshot_is_refused_even_as_the_last_copy() {
    let snapshots = TempDir::new().unwrap();
    let mut cluster = start(&snapshots).await;
    copy_and_continue(&mut cluster, 0).await;
    while_down(&mut cluster, "rm -r data copy/*/partitions; mv copy data");
    let problem = observe::problem(&cluster, 0, "restore-failed").await;
    assert!(problem["message"].as_str().unwrap().contains("belongs to another history"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_continue_after_a_recovery_of_the_metadata() {
    let snapshots = TempDir::new().unwrap();
    let mut cluster = start(&snapshots).await;
    for node in [0, 1] {
        cluster.kill(node);
        fs::remove_dir_all(cluster.data(node).join("metadata")).unwrap();
        cluster.start_node(node);
        observe::listening(&cluster.node_address(node)).await;
    }
    eventually("the recovery", async || {
        let recovered = cluster.operator_types_under_supervision(2, "recover", "node3").await;
        require(recovered.is_success(), recovered)
    })
    .await;
    while_down(&mut cluster, "true");
    cluster.wait_until_serving().await;
    add(&cluster, "after", 10).await;
    snapshot_and_trim(&cluster).await;
}
