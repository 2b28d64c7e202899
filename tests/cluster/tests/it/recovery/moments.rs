//! A node returns at the wrong moment.

use abide_test_cluster::observe;

use super::disks::{Disks, questions};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_returns_while_the_plan_is_shown_voids_it() {
    // Three nodes lack the majority of the metadata servers too.
    for nodes in [3, 5] {
        let mut disks = Disks::start(nodes, "").await;
        disks.cluster.kill(0);
        disks.cluster.kill(1);
        let voided = disks.cluster.recover(2, &[], async |cluster| {
            cluster.start_node(0);
            cluster.wait_until_node_serves(0).await;
        });
        let voided = voided.await;
        assert!(voided.stderr.contains("nodes have returned: node1"), "{voided:?}");
        assert!(voided.stdout.starts_with("Nothing to recover") && questions(&voided) == 1, "{voided:?}");
        disks.call(1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_too_late_sets_its_store_aside() {
    let mut disks = Disks::start(3, "").await;
    disks.flush().await;
    disks.cluster.kill(2);
    disks.entry = 0;
    disks.call(5).await;
    disks.flush().await;
    disks.cluster.kill(0);
    disks.wipe(&[1]);
    disks.start_nodes(&[1, 2]);
    disks.entry = 2;
    disks.recover(&[]).await;
    disks.cluster.operator("partitions placement unfreeze 0").await;
    disks.calls = 5;
    disks.call(1).await;
    disks.start_nodes(&[0]);
    disks.expect_health().await;
    observe::problem(&disks.cluster, 2, "stores-set-aside").await;
}
