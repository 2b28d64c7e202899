//! Volumes are put back from snapshots of different moments.

use abide_test_cluster::{Cluster, OldCopy, Options, drill, observe};

use super::disks::{CONFIG, Disks};

/// Copies the directories in this order, with calls in between, and puts all of them back.
async fn put_back(disks: &mut Disks, order: &[usize]) {
    let mut copies = Vec::new();
    for node in order {
        disks.call(5).await;
        disks.flush().await;
        tokio::time::sleep(OldCopy::RECOGNIZED_AFTER).await;
        copies.push(OldCopy::take(&disks.cluster, *node));
    }
    order.iter().for_each(|node| disks.cluster.kill(*node));
    copies.into_iter().for_each(|copy| copy.restore(&mut disks.cluster));
    disks.start_nodes(order);
    for node in &order[..order.len() - 1] {
        observe::logged(&disks.cluster, *node, "knows a later state").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_of_three_copies_keeps_all_its_calls() {
    let mut disks = Disks::start(3, "").await;
    put_back(&mut disks, &[0, 1, 2]).await;
    disks.entry = 0;
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("cannot vote: node1, node2"), "{recovered:?}");
    assert!(recovered.stderr.contains("continues from the store of node3"), "{recovered:?}");
    assert!(!recovered.stderr.contains("No record is lost"), "{recovered:?}");
    disks.expect_health().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_has_only_outdated_copies_continues_from_the_latest_of_them() {
    let mut disks = Disks::start(5, "").await;
    put_back(&mut disks, &[2, 0, 1, 3, 4]).await;
    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("continues from the store of node2"), "{recovered:?}");
    disks.calls -= 10;
    disks.expect_health().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_continues_from_the_older_copy_of_its_node() {
    let options = Options { replication: "1".to_owned(), ..Options::small() };
    let cluster = Cluster::start(3, options.with_partitions(1).with_config(CONFIG)).await;
    drill::register(&cluster).await;
    super::wait_for_voters(&cluster, 3).await;
    observe::succeeds(&cluster, 0, "partitions placement set 0 --replicas node2 --freeze test --yes").await;
    observe::rows(&cluster, "partitions list --replicas", |rows| {
        rows.len() == 1 && rows[0]["node_name"] == "node2" && rows[0]["state"] == "active"
    })
    .await;
    let mut disks = Disks { cluster, calls: 0, entry: 0 };
    disks.call(5).await;
    disks.flush().await;
    let copy = OldCopy::take(&disks.cluster, 1);
    disks.call(1).await;
    tokio::time::sleep(OldCopy::RECOGNIZED_AFTER).await;
    copy.restore(&mut disks.cluster);
    disks.cluster.start_node(1);
    observe::logged(&disks.cluster, 1, "moved the outdated log and metadata aside").await;
    disks.cluster.wait_until_node_serves(1).await;

    let recovered = disks.recover(&[]).await;
    assert!(recovered.stderr.contains("continues from the former store of node2"), "{recovered:?}");
    disks.calls -= 1;
    disks.call(1).await;
}
