//! A subscription receives all records that are written after its creation, and no older ones.

use std::time::SystemTime;

use abide_test_kafka::write_raw;
use serde_json::json;

use crate::setup::{Setup, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_before_the_first_record_and_later_partitions_lose_nothing() {
    let mut setup = Setup::start().await;
    let address = setup.broker.address();
    setup.broker.create_topic("orders", 2).await;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let in_half_an_hour = i64::try_from(now).unwrap() + 1_800_000;
    write_raw(&address, "orders", in_half_an_hour, "old", &[]).await;
    setup.write("orders", 0, b"a", "old").await;
    setup.subscribe("k/orders", json!({})).await;
    setup.wait_until_logged("partitions assigned", 1).await;

    setup.cluster.kill(0);
    setup.broker.add_partitions("orders", 3).await;
    // Once the start is stored, timestamps do not matter.
    write_raw(&address, "orders", 1, "while down", &[]).await;
    for partition in 0..3 {
        setup.write("orders", partition, b"a", "while down").await;
    }
    setup.start_node().await;
    wait_for(&setup.endpoint, "while down", 4).await;

    setup.broker.add_partitions("orders", 4).await;
    setup.write("orders", 3, b"a", "added").await;
    wait_for(&setup.endpoint, "added", 1).await;
    assert_eq!(setup.endpoint.received("old"), []);
    setup.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_starts_at_its_creation_even_without_a_broker_or_a_topic() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    setup.write("orders", 0, b"a", "old").await;
    setup.subscribe("k/later", json!({})).await;
    setup.wait_until_logged("Unknown topic", 1).await;
    setup.broker.kill();
    let options = json!({ "group.protocol": "consumer" });
    setup.subscribe("k/orders", options).await;
    setup.cluster.kill(0);

    setup.broker.restart();
    setup.broker.wait_until_ready().await;
    setup.broker.create_topic("later", 1).await;
    setup.write("orders", 0, b"a", "new").await;
    setup.write("later", 0, b"a", "new").await;
    setup.start_node().await;
    wait_for(&setup.endpoint, "new", 2).await;
    assert_eq!(setup.endpoint.received("old"), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_group_keeps_its_backlog_even_if_retention_has_shortened_it() {
    let setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let options = json!({ "group.id": "shop" });
    let first = setup.subscribe("k/orders", options.clone()).await;
    setup.write("orders", 0, b"a", "first").await;
    wait_for(&setup.endpoint, "first", 1).await;
    setup.unsubscribe(&first).await;
    setup.broker.wait_until_group_is_empty("shop").await;

    let expired = setup.write("orders", 0, b"a", "expired").await;
    setup.write("orders", 0, b"a", "backlog").await;
    setup.broker.delete_records("orders", 0, expired + 1).await;
    setup.subscribe("k/orders", options).await;
    wait_for(&setup.endpoint, "backlog", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_reads_the_partitions_without_an_offset_from_their_beginning_unless_latest_is_given() {
    let setup = Setup::start().await;
    let cases = [
        ("default", json!({ "group.id": "default" }), 18),
        ("latest", json!({ "group.id": "latest", "auto.offset.reset": "latest" }), 8),
        ("unused", json!({ "group.id": "new" }), 0),
    ];
    for (topic, options, backlog) in cases {
        setup.broker.create_topic(topic, 2).await;
        for number in 0..20 {
            setup.write(topic, number % 2, b"a", topic).await;
        }
        // The former consumer has committed only in the first partition.
        setup.broker.reset_group(topic, topic, 2).await;
        setup.subscribe(&format!("k/{topic}"), options).await;
        // The object handles the records of a partition in order, so these are the last ones.
        let last = format!("last of {topic}");
        for partition in 0..2 {
            setup.write(topic, partition, b"a", &last).await;
        }
        wait_for(&setup.endpoint, &last, 2).await;
        assert_eq!(setup.endpoint.received(topic).len(), backlog, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_option_is_refused_and_the_advice_for_changing_it_runs_each_record_once() {
    let setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let id = setup.subscribe("k/orders", json!({})).await;
    setup.write("orders", 0, b"a", "before").await;
    wait_for(&setup.endpoint, "before", 1).await;
    let options = json!({ "fetch.wait.max.ms": "100" });
    let mut body = json!({ "source": "kafka://k/orders", "sink": "service://Keyed/take", "options": options });
    let refused = setup.cluster.api().post(&format!("{}/subscriptions", setup.cluster.admin(0)), &body).await;
    assert!(refused.expect_status(409).text().contains(&format!("create it again with the id '{id}'")));

    setup.unsubscribe(&id).await;
    setup.write("orders", 0, b"a", "between").await;
    body["id"] = json!(id);
    setup.create(&body).await;
    setup.write("orders", 0, b"a", "after").await;
    for value in ["after", "between", "before"] {
        wait_for(&setup.endpoint, value, 1).await;
    }
}
