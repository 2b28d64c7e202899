//! A record runs, or status or a metric says that it did not. `docs/reference/kafka.md` lists the ways to pass one over.
//!
//! `starts.rs` has the records from before a subscription, `outages.rs` a topic that is created again, and `records.rs` a
//! blocking record that is deleted.

use std::time::Duration;

use abide_test_cluster::Options;
use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_kafka::{Producer, Received, write_raw};
use rdkafka::consumer::Consumer as _;
use serde_json::json;

use crate::setup::{Setup, metric, wait_for};

const LAG: &str = "restate_kafka_ingress_consumer_lag";
const LOST: &str = "abide_kafka_ingress_lost_total";
const SHARED: &str = "subscription-group-shared";

async fn until_metric(setup: &Setup, name: &str, topic: &str, expected: Option<f64>) {
    eventually(name, async || {
        let found = metric(&setup.cluster, name, topic, 0).await;
        require(found == expected, found)
    })
    .await;
}

async fn until_committed(setup: &Setup, group: &str, topic: &str, offset: i64) {
    until("the commit", async || setup.broker.committed(group, topic) == Some(offset)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_of_the_group_is_reported_for_as_long_as_it_takes_records() {
    let setup = Setup::start_nodes(2, Options::small()).await;
    setup.broker.create_topic("orders", 6).await;
    setup.subscribe("k/orders", json!({ "group.id": "shop" })).await;
    let second =
        json!({ "source": "kafka://k/orders", "sink": "service://Plain/take", "options": { "group.id": "shop" } });
    let url = format!("{}/subscriptions", setup.cluster.admin(0));
    let refused = setup.cluster.api().post(&url, &second).await.expect_status(409).text();
    assert!(refused.contains("the same consumer group"), "{refused}");
    observe::healthy(&setup.cluster).await;

    let former = setup.broker.consumer("shop");
    former.subscribe(&["orders"]).unwrap();
    let is_reported = async || {
        former.poll(Duration::from_millis(100));
        setup.cluster.tool(0, "status").await.stdout.contains("reads only 4 of the 6 partitions")
    };
    until("the former consumer is reported", is_reported).await;
    observe::problem(&setup.cluster, 0, SHARED).await;
    drop(former);
    observe::healthy(&setup.cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_of_a_kafka_cluster_gets_an_error_whose_advice_continues_its_backlog() {
    let setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    for value in ["done", "backlog"] {
        setup.write("orders", 0, b"a", value).await;
    }
    setup.broker.reset_group("shop", "orders", 1).await;
    setup.add_cluster("named", json!({ "bootstrap.servers": setup.broker.address(), "group.id": "shop" })).await;
    let mut body = json!({ "source": "kafka://named/orders", "sink": "service://Keyed/take" });
    let url = format!("{}/subscriptions", setup.cluster.admin(0));
    let refused = setup.cluster.api().post(&url, &body).await.expect_status(400).text();
    assert!(refused.contains("set `group.id` in the `options`"), "{refused}");

    body["options"] = json!({ "group.id": "shop" });
    assert_eq!(setup.create(&body).await.1, "");
    wait_for(&setup.endpoint, "backlog", 1).await;
    assert_eq!(setup.endpoint.received("done"), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_are_counted_exactly_after_the_offsets_of_the_group_have_expired() {
    let mut setup = Setup::start().await;
    // Three records run before the outage, and three are written during it.
    let topics = [("lossy", "earliest", 5), ("whole", "latest", 3)];
    for (topic, reset, _) in topics {
        setup.broker.create_topic(topic, 1).await;
        setup.subscribe(&format!("k/{topic}"), json!({ "group.id": topic, "auto.offset.reset": reset })).await;
        for _ in 0..3 {
            setup.write(topic, 0, b"a", "before").await;
        }
        until_committed(&setup, topic, topic, 3).await;
    }
    setup.cluster.terminate(0).await;
    for (topic, _, first_kept) in topics {
        setup.broker.delete_group(topic).await;
        for _ in 0..3 {
            setup.write(topic, 0, b"a", topic).await;
        }
        setup.broker.delete_records(topic, 0, first_kept).await;
    }
    setup.start_node().await;
    for (topic, _, first_kept) in topics {
        wait_for(&setup.endpoint, topic, 6 - first_kept as usize).await;
        until_committed(&setup, topic, topic, 6).await;
        until_metric(&setup, LAG, topic, Some(0.0)).await;
        until_metric(&setup, LOST, topic, Some((first_kept - 3) as f64)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_masked_secret_of_a_response_is_refused() {
    let setup = Setup::start().await;
    let body =
        json!({ "source": "kafka://k/a", "sink": "service://Keyed/take", "options": { "sasl.password": "***" } });
    let answer = setup.cluster.api().post(&format!("{}/subscriptions", setup.cluster.admin(0)), &body).await;
    assert!(answer.expect_status(400).text().contains("'sasl.password' is masked"));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_expire_unread_are_counted_once() {
    let mut setup = Setup::start().await;
    // The whole backlog of the second topic expires.
    let topics = [("some", "earliest", 11), ("all", "latest", 13)];
    for (topic, reset, _) in topics {
        setup.broker.create_topic(topic, 1).await;
        setup.subscribe(&format!("k/{topic}"), json!({ "group.id": topic, "auto.offset.reset": reset })).await;
        setup.write(topic, 0, b"a", "first").await;
        until_committed(&setup, topic, topic, 1).await;
    }
    setup.cluster.terminate(0).await;
    for (topic, _, first_kept) in topics {
        for _ in 0..12 {
            setup.write(topic, 0, b"a", topic).await;
        }
        setup.broker.delete_records(topic, 0, first_kept).await;
    }
    setup.start_node().await;
    wait_for(&setup.endpoint, "some", 2).await;
    for (topic, _, first_kept) in topics {
        until_committed(&setup, topic, topic, 13).await;
        until_metric(&setup, LAG, topic, Some(0.0)).await;
        until_metric(&setup, LOST, topic, Some((first_kept - 1) as f64)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_is_true_or_has_no_series() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    setup.subscribe("k/orders", json!({ "group.id": "shop" })).await;
    Producer::transact(&setup.broker.address(), "orders", "committed", 3, true).await;
    Producer::transact(&setup.broker.address(), "orders", "aborted", 20, false).await;
    // Each transaction ends with a marker, which takes an offset.
    until_committed(&setup, "shop", "orders", 25).await;
    until_metric(&setup, LAG, "orders", Some(0.0)).await;
    wait_for(&setup.endpoint, "committed", 3).await;
    assert_eq!(setup.endpoint.received("aborted"), []);
    until_metric(&setup, LOST, "orders", Some(0.0)).await;

    // The client does not fetch from a blocked partition.
    setup.write("orders", 0, b"\xff", "poison").await;
    setup.wait_until_logged("its partition is blocked", 1).await;
    for _ in 0..9 {
        setup.write("orders", 0, b"a", "behind").await;
    }
    until_metric(&setup, LAG, "orders", Some(10.0)).await;
    assert_eq!(setup.broker.committed("shop", "orders"), Some(25));

    setup.broker.kill();
    until_metric(&setup, LAG, "orders", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_the_group_skips_a_blocking_record_as_the_guide_says() {
    let setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let id = setup.subscribe("k/orders", json!({})).await;
    setup.write("orders", 0, b"a", "before").await;
    let poison = setup.write("orders", 0, b"\xff", "poison").await;
    setup.write("orders", 0, b"a", "behind").await;
    let problem = observe::problem(&setup.cluster, 0, "subscription-failing").await;
    assert!(problem["message"].as_str().unwrap().contains(&format!("offset {poison} blocks partition 0")), "{problem}");

    setup.unsubscribe(&id).await;
    setup.broker.wait_until_group_is_empty(&id).await;
    setup.broker.reset_group(&id, "orders", poison + 1).await;
    setup.create(&json!({ "id": id, "source": "kafka://k/orders", "sink": "service://Keyed/take" })).await;
    wait_for(&setup.endpoint, "behind", 1).await;
    wait_for(&setup.endpoint, "before", 1).await;
    observe::healthy(&setup.cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_recreated_topic_also_works_with_a_named_group() {
    let setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let id = setup.subscribe("k/orders", json!({ "group.id": "shop", "auto.offset.reset": "earliest" })).await;
    for _ in 0..3 {
        setup.write("orders", 0, b"a", "old").await;
    }
    until_committed(&setup, "shop", "orders", 3).await;
    setup.broker.recreate_topic("orders", 1).await;
    for _ in 0..5 {
        setup.write("orders", 0, b"a", "new").await;
    }
    let has_advice = async || setup.cluster.tool(0, "status").await.stdout.contains("`group.id`, choose a new one");
    until("the advice names the group", has_advice).await;

    setup.unsubscribe(&id).await;
    let earlier = setup.endpoint.received("new").len();
    setup.subscribe("k/orders", json!({ "group.id": "shop-2", "auto.offset.reset": "earliest" })).await;
    wait_for(&setup.endpoint, "new", earlier + 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_event_time_after_the_creation_runs_unless_the_creation_has_warned() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let body = json!({ "source": "kafka://k/orders", "sink": "service://Keyed/take" });
    assert_eq!(setup.create(&body).await.1, "");
    write_raw(&setup.broker.address(), "orders", 1, "imported", &[]).await;
    wait_for(&setup.endpoint, "imported", 1).await;

    setup.broker.kill();
    let (_, warning) = setup.create(&json!({ "source": "kafka://k/orders", "sink": "service://Plain/take" })).await;
    assert!(warning.contains("no node has reached the brokers"), "{warning}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_offset_is_committed_while_an_earlier_record_waits_for_its_partition() {
    const RECORDS: usize = 40;
    let mut setup = Setup::start_nodes(3, Options { replication: "1".to_owned(), ..Options::small() }).await;
    setup.broker.create_topic("orders", 1).await;
    observe::all_nodes_lead(&setup.cluster).await;
    setup.cluster.kill(2);
    setup.subscribe("k/orders", json!({ "group.id": "shop", "auto.commit.interval.ms": "100" })).await;
    for key in 0..RECORDS {
        setup.write("orders", 0, key.to_string().as_bytes(), "order").await;
    }
    let offset_of = |record: &Received| record.headers["kafka.offset"].parse::<usize>().unwrap();
    let offsets = || Vec::from_iter(setup.endpoint.received("order").iter().map(offset_of));
    let has_overtaken = async || offsets().iter().any(|offset| offsets().len() <= *offset);
    until("a record overtakes one of the lost node", has_overtaken).await;
    // Each consumer commits when it leaves its group.
    for node in 0..2 {
        setup.cluster.terminate(node).await;
    }
    assert!(offsets().len() < RECORDS);

    (0..3).for_each(|node| setup.cluster.start_node(node));
    let has_all = async || (0..RECORDS).all(|offset| offsets().contains(&offset));
    until("all records have run", has_all).await;
}
