//! A cluster that is restored with `--paused` leaves the consumer groups alone.

use abide_test_cluster::observe::eventually;
use abide_test_cluster::{Cluster, Options};
use serde_json::json;

use crate::setup::{Setup, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_restore_takes_no_records_from_the_original_cluster() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 2).await;
    let options = json!({ "auto.offset.reset": "earliest" });
    setup.subscribe("k/orders", options).await;
    let place = tempfile::tempdir().unwrap();
    let url = format!("file://{}", place.path().display());
    let create = ["backup", "create", "--to", &url];
    setup.cluster.operator(&create).await;

    let options = Options { unprovisioned: true, ..Options::small() };
    let mut copy = Cluster::start(1, options).await;
    let restore = ["backup", "restore", "--from", &url, "--paused", "--yes"];
    eventually("the node restores", async || copy.try_operator(&restore).await).await;
    copy.wait_until_serving().await;

    // A new partition causes a rebalance, which would give each member of the group a share.
    setup.broker.add_partitions("orders", 3).await;
    for partition in [2, 1, 0] {
        setup.write("orders", partition, b"a", "paused").await;
        wait_for(&setup.endpoint, "paused", 3 - partition as usize).await;
    }
    assert!(!copy.output(0).contains("partitions assigned"));

    setup.cluster.terminate(0).await;
    copy.operator("backup resume").await;
    setup.write("orders", 0, b"a", "resumed").await;
    wait_for(&setup.endpoint, "resumed", 1).await;
}
