//! All volumes are put back from snapshots of different moments.

use abide_test_cluster::{OldCopy, observe};

use super::disks::Disks;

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
