//! A restored cluster reads the records from after its backup again. While it is paused, it leaves the groups alone.

use std::fs;
use std::path::Path;

use abide_test_cluster::observe::{eventually, until};
use abide_test_cluster::{Cluster, OldCopy, Options};
use serde_json::{Value, json};

use crate::setup::{Setup, metric, wait_for, wait_until_counted};

/// Enough keys for all partitions of the cluster.
const KEYS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

/// Subscribes the object `Counter` to a topic with the group `shop`.
async fn count_topic(setup: &Setup, topic: &str) {
    let options = json!({ "group.id": "shop", "auto.commit.interval.ms": "100" });
    let body = json!({ "source": format!("kafka://k/{topic}"), "sink": "service://Counter/add", "options": options });
    setup.create(&body).await;
}

/// Writes one record for each key to the first partition, and waits until the group has committed them.
async fn write_round(setup: &Setup, topic: &str) {
    let mut end = 0;
    for key in KEYS {
        end = setup.write(topic, 0, key.as_bytes(), "1").await + 1;
    }
    until("the commit", async || setup.broker.committed("shop", topic) == Some(end)).await;
}

async fn wait_for_rounds(cluster: &Cluster, rounds: u64) {
    for key in KEYS {
        wait_until_counted(cluster, key, rounds).await;
    }
}

/// Replaces the cluster with a restored one. `choice` is `--paused` or `--resume`. Returns the plan.
async fn restore(setup: &mut Setup, url: &str, choice: &str) -> String {
    setup.cluster.terminate(0).await;
    setup.cluster = Cluster::start(1, Options { unprovisioned: true, ..Options::small() }).await;
    let command = ["backup", "restore", "--from", url, choice, "--yes"];
    let plan = eventually("the node restores", async || {
        let output = setup.cluster.tool(0, &command).await;
        if output.is_success() { Ok(output.stderr) } else { Err(output.stderr) }
    })
    .await;
    setup.cluster.wait_until_serving().await;
    plan
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_rewinds_once_to_the_backup_and_not_into_the_records_of_a_former_consumer() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    setup.write("orders", 0, b"former", "1").await;
    setup.broker.reset_group("shop", "orders", 1).await;
    count_topic(&setup, "orders").await;
    write_round(&setup, "orders").await;
    let place = tempfile::tempdir().unwrap();
    let url = format!("file://{}", place.path().display());
    setup.cluster.operator(&["backup", "create", "--to", &url]).await;
    write_round(&setup, "orders").await;
    setup.broker.add_partitions("orders", 2).await;
    setup.write("orders", 1, b"added", "1").await;
    wait_until_counted(&setup.cluster, "added", 1).await;

    let plan = restore(&mut setup, &url, "--resume").await;
    assert!(plan.contains("shop (kafka://k/orders)") && !plan.contains("--reset-offsets"), "{plan}");
    write_round(&setup, "orders").await;
    wait_for_rounds(&setup.cluster, 3).await;
    wait_until_counted(&setup.cluster, "added", 1).await;
    wait_until_counted(&setup.cluster, "former", 0).await;

    setup.cluster.terminate(0).await;
    setup.start_node().await;
    write_round(&setup, "orders").await;
    wait_for_rounds(&setup.cluster, 4).await;
    let repeated = metric(&setup.cluster, "abide_kafka_ingress_repetitions_total", "orders", 0).await;
    assert_eq!(repeated.unwrap_or(0.0), 0.0);
}

/// Makes a manifest look like one of version 0.8.0.
fn remove_offsets(path: &Path) {
    let mut manifest: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    manifest.as_object_mut().unwrap().remove("checksum");
    let documents = manifest["documents"].as_array_mut().unwrap();
    documents.retain(|document| !document["key"].as_str().unwrap().starts_with("subscription-"));
    fs::write(path, manifest.to_string()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_checkpoints_names_its_groups_and_continues_after_its_records() {
    let mut setup = Setup::start().await;
    for topic in ["orders", "quiet"] {
        setup.broker.create_topic(topic, 1).await;
        count_topic(&setup, topic).await;
    }
    write_round(&setup, "orders").await;
    let place = tempfile::tempdir().unwrap();
    let url = format!("file://{}", place.path().display());
    let backup = setup.cluster.operator(&["backup", "create", "--to", &url]).await.remove(0);
    remove_offsets(&place.path().join(format!("backups/{}/manifest.json", backup["id"].as_str().unwrap())));
    write_round(&setup, "orders").await;
    setup.write("quiet", 0, b"first", "1").await;
    until("the commit", async || setup.broker.committed("shop", "quiet") == Some(1)).await;

    restore(&mut setup, &url, "--paused").await;
    let plan = setup.cluster.tool(0, "backup resume --dry-run").await.stdout;
    for topic in ["orders", "quiet"] {
        assert!(plan.contains(&format!("--group shop --topic {topic} --reset-offsets --to-datetime")), "{plan}");
    }
    // Only the topic of which the backup has no record depends on the reset.
    setup.broker.reset_group("shop", "quiet", 0).await;
    setup.cluster.operator("backup resume").await;
    write_round(&setup, "orders").await;
    wait_for_rounds(&setup.cluster, 3).await;
    wait_until_counted(&setup.cluster, "first", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_is_put_back_reads_the_later_records_again() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    count_topic(&setup, "orders").await;
    write_round(&setup, "orders").await;
    let copy = OldCopy::take(&setup.cluster, 0);
    write_round(&setup, "orders").await;
    copy.restore(&mut setup.cluster);
    setup.start_node().await;
    write_round(&setup, "orders").await;
    wait_for_rounds(&setup.cluster, 3).await;
}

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
