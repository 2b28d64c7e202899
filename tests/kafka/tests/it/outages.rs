//! A consumer that cannot progress shows in the status, and continues when the cause is gone.

use std::os::unix::fs::FileExt as _;

use abide_test_cluster::observe;
use abide_test_kafka::{Producer, Record, USER};
use serde_json::json;

use crate::setup::{Setup, wait_for};

/// Waits until the status reports a failing subscription with `words`, or none if they are `None`.
async fn wait_for_problem(setup: &Setup, words: Option<&str>) {
    observe::shown(&setup.cluster, "/api/v1/cluster/stats", |status| {
        let status = status.to_string();
        let is_failing = status.contains("subscription-failing");
        words.map_or(!is_failing, |words| is_failing && status.contains(words))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_partition_continues_after_rebalances() {
    let mut setup = Setup::start().await;
    for (round, strategy) in (1..).zip(["range", "cooperative-sticky", "of-the-broker"]) {
        setup.broker.create_topic(strategy, 1).await;
        let options = match strategy {
            "of-the-broker" => json!({ "group.protocol": "consumer" }),
            _ => json!({ "group.protocol": "classic", "partition.assignment.strategy": strategy }),
        };
        setup.subscribe(&format!("k/{strategy}"), options).await;
        let poison = setup.write(strategy, 0, b"\xff", "poison").await;
        setup.write(strategy, 0, b"a", "behind").await;
        let blocked = "its partition is blocked";
        let before = setup.cluster.output(0).matches(blocked).count();
        setup.wait_until_logged(blocked, before + 1).await;

        // A new partition causes a rebalance.
        setup.broker.add_partitions(strategy, 2).await;
        setup.write(strategy, 1, b"a", "beside").await;
        wait_for(&setup.endpoint, "beside", round).await;
        assert_eq!(setup.endpoint.received("behind").len(), round - 1);
        setup.broker.delete_records(strategy, 0, poison + 1).await;
        wait_for(&setup.endpoint, "behind", round).await;
    }
    setup.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_partition_is_healthy_in_the_protocol_of_kafka_4() {
    let mut setup = Setup::start_nodes(2, abide_test_cluster::Options::small()).await;
    setup.broker.create_topic("orders", 1).await;
    setup.subscribe("k/orders", json!({ "group.protocol": "CONSUMER" })).await;
    setup.write("orders", 0, b"a", "first").await;
    wait_for(&setup.endpoint, "first", 1).await;
    // Only a client that works ends the problem.
    setup.broker.kill();
    wait_for_problem(&setup, Some("cannot reach")).await;
    setup.broker.restart();
    wait_for_problem(&setup, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_each_cause_while_it_lasts() {
    let mut setup = Setup::start().await;
    let options = json!({ "auto.offset.reset": "earliest" });
    setup.subscribe("k/orders", options).await;
    wait_for_problem(&setup, Some("Unknown topic")).await;
    setup.broker.create_topic("orders", 1).await;
    wait_for_problem(&setup, None).await;

    setup.broker.kill();
    wait_for_problem(&setup, Some("cannot reach")).await;
    setup.broker.restart();
    setup.broker.wait_until_ready().await;
    wait_for_problem(&setup, None).await;

    // After the crash, because a broker that crashes can restore deleted records.
    let poison = setup.write("orders", 0, b"\xff", "poison").await;
    wait_for_problem(&setup, Some("blocks partition 0")).await;
    setup.broker.delete_records("orders", 0, poison + 1).await;
    wait_for_problem(&setup, None).await;

    let properties = json!({
        "bootstrap.servers": setup.broker.secure_address(),
        "security.protocol": "sasl_ssl",
        "ssl.ca.pem": setup.broker.certificate(),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": USER,
        "sasl.password": "a guess",
    });
    setup.add_cluster("locked", properties).await;
    let locked = setup.subscribe("locked/orders", json!({})).await;
    wait_for_problem(&setup, Some("uthentication")).await;
    setup.unsubscribe(&locked).await;
    wait_for_problem(&setup, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_names_a_damaged_batch_until_it_is_deleted() {
    let setup = Setup::start().await;
    setup.broker.create_topic("damaged", 1).await;
    let record = Record { topic: "damaged", value: Some(&[b'x'; 1000]), ..Record::default() };
    let producer = Producer::with_codec(&setup.broker.address(), "gzip");
    producer.write(record).await;
    let behind = setup.write("damaged", 0, b"a", "behind").await;
    // The compressed records follow the 61 bytes of the batch's header.
    let segment = setup.broker.segment("damaged", 0);
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    segment.write_all_at(b"damage", 61).unwrap();

    let options = json!({ "auto.offset.reset": "earliest" });
    setup.subscribe("k/damaged", options).await;
    wait_for_problem(&setup, Some("ecompression")).await;
    assert_eq!(setup.endpoint.received("behind"), []);
    setup.broker.delete_records("damaged", 0, behind).await;
    wait_for(&setup.endpoint, "behind", 1).await;
    wait_for_problem(&setup, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_stops_its_subscription_until_that_is_replaced() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let options = json!({ "auto.offset.reset": "earliest" });
    let mut id = setup.subscribe("k/orders", options.clone()).await;
    for _ in 0..2 {
        setup.write("orders", 0, b"a", "old").await;
    }
    wait_for(&setup.endpoint, "old", 2).await;

    // First a shorter topic under a running consumer, then a longer one that the node finds after a restart.
    for (body, count, restarts) in [("shorter", 1, false), ("longer", 5, true)] {
        if restarts {
            setup.cluster.kill(0);
        }
        setup.broker.recreate_topic("orders", 1).await;
        for _ in 0..count {
            setup.write("orders", 0, b"a", body).await;
        }
        if restarts {
            setup.start_node().await;
        }
        wait_for_problem(&setup, Some("deleted and created again")).await;
        assert_eq!(setup.endpoint.received(body), []);

        setup.unsubscribe(&id).await;
        id = setup.subscribe("k/orders", options.clone()).await;
        wait_for(&setup.endpoint, body, count).await;
        wait_for_problem(&setup, None).await;
    }
}
