//! A recovery continues from the best copy, and keeps what is ahead of it.

use std::fs;

use abide_test_cluster::{Cluster, Options, drill, observe};

use super::disks::{CONFIG, Disks, place};

async fn with_snapshots(nodes: usize) -> (Disks, tempfile::TempDir) {
    let repository = tempfile::tempdir().unwrap();
    let config = format!("worker.snapshots.destination = \"file://{}\"", repository.path().display());
    (Disks::start(nodes, &config).await, repository)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_without_replicas_continues_from_its_snapshot() {
    let (mut disks, _repository) = with_snapshots(5).await;
    disks.cluster.operator("snapshots create --trim-log").await;
    disks.call(5).await;
    disks.cluster.operator("snapshots create").await;
    disks.wipe(&[0, 1, 2]);
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("from the snapshot"), "{recovered:?}");
    disks.call(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_with_a_quorum_and_without_any_store_is_recovered_too() {
    let mut disks = Disks::start(3, "").await;
    observe::until("the log is trimmed", async || {
        disks.call(1).await;
        observe::trimmed_everywhere(&disks.cluster.operator("logs describe").await[0]) > Some(1)
    })
    .await;
    for node in 0..3 {
        disks.cluster.kill(node);
        fs::remove_dir_all(disks.cluster.data(node).join("partitions")).unwrap();
    }
    disks.start_nodes(&[0, 1, 2]);
    observe::problem(&disks.cluster, 0, "partitions-without-store").await;
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("begins EMPTY"), "{recovered:?}");
    disks.calls = 0;
    disks.expect_health().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_whose_id_is_lost_is_used_only_on_request() {
    let (mut disks, _repository) = with_snapshots(3).await;
    disks.flush().await;
    disks.cluster.kill(2);
    disks.entry = 0;
    disks.call(5).await;
    observe::succeeds(&disks.cluster, 0, "snapshots create").await;
    disks.wipe(&[0, 1]);
    disks.start_nodes(&[0, 1, 2]);
    for node in 0..3 {
        observe::listening(&disks.cluster.node_address(node)).await;
    }
    let declined = disks.cluster.operator_types_under_supervision(2, "recover", "node3").await;
    assert!(!declined.is_success() && declined.stderr.contains("--accept-unproven"), "{declined:?}");
    disks.recover(&["--accept-unproven"]).await;
    disks.expect_health().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_and_snapshots_that_are_ahead_stay_until_they_are_purged() {
    let (disks, repository) = with_snapshots(5).await;
    let folder = repository.path().join("0");
    let hidden = repository.path().join("hidden");
    let set_readable =
        |is_readable| if is_readable { fs::rename(&hidden, &folder) } else { fs::rename(&folder, &hidden) }.unwrap();
    disks.recover_without_repository(set_readable).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_that_has_missed_a_move_finds_the_new_replicas() {
    let mut cluster = Cluster::prepare(9, Options::small().with_partitions(1).with_config(CONFIG));
    for node in 0..9 {
        let roles = if node < 3 {
            r#"["metadata-server", "admin", "http-ingress"]"#
        } else {
            r#"["worker", "log-server", "http-ingress"]"#
        };
        cluster.set_environment(node, vec![("ABIDE_ROLES".to_owned(), roles.to_owned())]);
    }
    cluster.start_nodes().await;
    drill::register(&cluster).await;
    place(&cluster, 0, "node4,node5,node6").await;
    super::wait_for_voters(&cluster, 3).await;
    let mut disks = Disks { cluster, calls: 0, entry: 0 };
    disks.call(5).await;
    disks.cluster.kill(2);
    place(&disks.cluster, 0, "node7,node8,node9").await;
    disks.call(5).await;

    // No node of the old placement is left to tell of the new one.
    disks.wipe(&[0, 1, 3, 4, 5]);
    disks.start_nodes(&[2]);
    let problem = observe::problem(&disks.cluster, 8, "metadata-without-leader").await;
    assert!(problem["advice"].as_str().unwrap().contains("`abidectl recover`"), "{problem}");
    disks.entry = 2;
    observe::listening(&disks.cluster.node_address(2)).await;
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("restart of node3, node7, node8, node9"), "{recovered:?}");
    assert!(recovered.stderr.contains("No record is lost"), "{recovered:?}");
    disks.call(1).await;
}
