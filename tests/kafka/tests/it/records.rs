//! How records become invocations, and what happens to invalid records.

#![allow(clippy::too_many_lines, reason = "tests")]

use std::collections::BTreeMap;
use std::time::Duration;

use abide_test_cluster::observe::until;
use abide_test_cluster::{Cluster, Options};
use abide_test_kafka::{Broker, Endpoint, IdentityProvider, PASSWORD, Producer, Record, USER, with_short_sessions};
use serde_json::json;

use crate::setup::{metric, wait_for};

/// Waits until the node has logged `words`, in lower or upper case.
async fn wait_until_logged(cluster: &Cluster, words: &str) {
    let has_logged = async || cluster.output(0).to_lowercase().contains(words);
    until(&format!("the node logs '{words}'"), has_logged).await;
}

async fn subscribe(cluster: &Cluster, source: &str, sink: &str) -> String {
    let url = format!("{}/subscriptions", cluster.admin(0));
    let body = json!({
        "source": format!("kafka://{source}"),
        "sink": format!("service://{sink}"),
        "options": with_short_sessions(json!({ "auto.offset.reset": "earliest" })),
    });
    let answer = cluster.api().post(&url, &body).await.expect_success();
    answer["id"].as_str().unwrap().to_owned()
}

fn record<'a>(topic: &'a str, key: Option<&'a str>, value: &'a str) -> Record<'a> {
    Record { topic, key: key.map(str::as_bytes), value: Some(value.as_bytes()), ..Record::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_become_invocations_of_every_kind_of_handler() {
    let (one, other, endpoint) = tokio::join!(Broker::start(), Broker::start(), Endpoint::start());
    one.create_topic("orders", 2).await;
    other.create_topic("letters", 1).await;
    let config = Options {
        ingress: format!("kafka-clusters = [{{ name = \"fixed\", brokers = [\"{}\"] }}]", other.address()),
        ..Options::small()
    };
    let cluster = Cluster::start(1, config).await;
    cluster.register(&endpoint.uri()).await;
    let clusters = format!("{}/kafka-clusters", cluster.admin(0));
    let properties = one.properties();
    let body = json!({ "name": "registered", "properties": properties });
    cluster.api().post(&clusters, &body).await.expect_success();

    let to_plain = subscribe(&cluster, "registered/orders", "Plain/take").await;
    subscribe(&cluster, "registered/orders", "Keyed/take").await;
    subscribe(&cluster, "registered/orders", "Flow/run").await;
    subscribe(&cluster, "fixed/letters", "Plain/take").await;

    let producer = Producer::new(&one.address());
    let (partition, offset) =
        producer.write(Record { headers: &[("shade", "blue")], ..record("orders", Some("k1"), "first") }).await;
    // For the service, the object and the workflow.
    let received = wait_for(&endpoint, "first", 3).await;
    let plain = received.iter().find(|received| received.key.is_none()).unwrap();
    let mut headers = plain.headers.clone();
    let timestamp = headers.remove("kafka.timestamp").unwrap();
    assert!(timestamp.parse::<u64>().unwrap() > 1_700_000_000_000);
    let expected = [
        ("restate.subscription.id", to_plain.clone()),
        ("kafka.topic", "orders".to_owned()),
        ("kafka.partition", partition.to_string()),
        ("kafka.offset", offset.to_string()),
        ("kafka.key", "azE=".to_owned()),
    ];
    let expected: BTreeMap<_, _> = expected.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    assert_eq!(headers, expected);
    let keys: Vec<_> = received.iter().filter_map(|received| received.key.as_deref()).collect();
    assert_eq!(keys, ["k1", "k1"]);

    // A workflow runs once for each key. The object and the service receive every record.
    producer.write(record("orders", Some("k1"), "second")).await;
    wait_for(&endpoint, "second", 2).await;
    // A record without a key gets an empty key.
    producer.write(record("orders", None, "keyless")).await;
    let received = wait_for(&endpoint, "keyless", 3).await;
    let keys: Vec<_> = received.iter().filter_map(|received| received.key.as_deref()).collect();
    assert_eq!(keys, ["", ""]);
    // The cluster of the other broker is in the configuration file.
    let letters = Producer::new(&other.address());
    letters.write(record("letters", None, "dear")).await;
    wait_for(&endpoint, "dear", 1).await;

    // New properties restart the consumers. No record is processed twice.
    let properties = json!({ "bootstrap.servers": one.address(), "fetch.wait.max.ms": "50" });
    let url = format!("{clusters}/registered");
    let body = json!({ "properties": properties });
    let patched = cluster.api().json("PATCH".parse().unwrap(), &url, &body).await;
    patched.unwrap().expect_success();
    producer.write(record("orders", Some("k2"), "third")).await;
    wait_for(&endpoint, "third", 3).await;

    // A deleted subscription receives no further records.
    let url = format!("{}/subscriptions/{to_plain}", cluster.admin(0));
    let deleted = cluster.api().request("DELETE".parse().unwrap(), &url, &[], "").await;
    assert_eq!(deleted.unwrap().status, 202);
    tokio::time::sleep(Duration::from_millis(300)).await;
    producer.write(record("orders", Some("k3"), "fourth")).await;
    wait_for(&endpoint, "fourth", 2).await;
    for (body, count) in [("first", 3), ("second", 2), ("keyless", 3), ("third", 3)] {
        assert_eq!(endpoint.received(body).len(), count, "{body}");
    }
    let url = format!("{clusters}/registered?include_subscriptions=true");
    let shown = cluster.api().get(&url).await.expect_success();
    assert_eq!(shown["subscriptions"].as_array().map(Vec::len), Some(2), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_tls_and_scram_requires_the_right_password() {
    let (broker, endpoint) = tokio::join!(Broker::start(), Endpoint::start());
    broker.create_topic("secrets", 1).await;
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&endpoint.uri()).await;
    let clusters = format!("{}/kafka-clusters", cluster.admin(0));
    let properties = |password: &str| {
        json!({
            "bootstrap.servers": broker.secure_address(),
            "security.protocol": "sasl_ssl",
            "ssl.ca.pem": broker.certificate(),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": USER,
            "sasl.password": password,
        })
    };
    let body = json!({ "name": "locked", "properties": properties("a guess") });
    cluster.api().post(&clusters, &body).await.expect_success();
    subscribe(&cluster, "locked/secrets", "Plain/take").await;
    wait_until_logged(&cluster, "authentication").await;

    let producer = Producer::new(&broker.address());
    producer.write(record("secrets", None, "for alice")).await;
    assert!(endpoint.received("for alice").is_empty());
    let body = json!({ "properties": properties(PASSWORD) });
    let url = format!("{clusters}/locked");
    let patched = cluster.api().json("PATCH".parse().unwrap(), &url, &body);
    let shown = patched.await.unwrap().expect_success().to_string();
    assert!(!shown.contains(PASSWORD), "{shown}");
    wait_for(&endpoint, "for alice", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_oauth_accepts_the_tokens_of_an_identity_provider() {
    let (broker, endpoint, identity) = tokio::join!(Broker::start(), Endpoint::start(), IdentityProvider::start());
    broker.create_topic("secrets", 1).await;
    let cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&endpoint.uri()).await;
    for (name, secret) in [("wrong", "a guess"), ("right", PASSWORD)] {
        let properties = json!({
            "bootstrap.servers": broker.secure_address(),
            "security.protocol": "sasl_ssl",
            "ssl.ca.pem": broker.certificate(),
            "sasl.mechanism": "OAUTHBEARER",
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.token.endpoint.url": identity.url(),
            "sasl.oauthbearer.client.id": USER,
            "sasl.oauthbearer.client.secret": secret,
        });
        let body = json!({ "name": name, "properties": properties });
        let url = format!("{}/kafka-clusters", cluster.admin(0));
        cluster.api().post(&url, &body).await.expect_success();
    }
    let producer = Producer::new(&broker.address());
    producer.write(record("secrets", None, "for alice")).await;
    subscribe(&cluster, "wrong/secrets", "Plain/take").await;
    wait_until_logged(&cluster, "cannot get a token").await;
    assert!(endpoint.received("for alice").is_empty());
    subscribe(&cluster, "right/secrets", "Plain/take").await;
    wait_for(&endpoint, "for alice", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_record_blocks_its_partition_and_is_reported() {
    let (broker, endpoint) = tokio::join!(Broker::start(), Endpoint::start());
    broker.create_topic("mixed", 2).await;
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.register(&endpoint.uri()).await;
    let body = json!({ "name": "k", "properties": broker.properties() });
    let url = format!("{}/kafka-clusters", cluster.admin(0));
    cluster.api().post(&url, &body).await.expect_success();
    subscribe(&cluster, "k/mixed", "Keyed/take").await;

    let producer = Producer::new(&broker.address());
    let at = |partition, key, value| Record {
        topic: "mixed",
        partition: Some(partition),
        key: Some(key),
        value: Some(value),
        ..Record::default()
    };
    producer.write(at(0, b"a", b"before")).await;
    wait_for(&endpoint, "before", 1).await;
    let (_, poison) = producer.write(at(0, b"\xff\xfe", b"poison")).await;
    producer.write(at(0, b"a", b"behind")).await;
    producer.write(at(1, b"b", b"beside")).await;
    wait_for(&endpoint, "beside", 1).await;
    let blocked = async || metric(&cluster, "abide_kafka_ingress_blocked", "mixed", 0).await;
    until("the metric reports the record", async || blocked().await == Some(1.0)).await;
    wait_until_logged(&cluster, "expected utf-8").await;
    assert_eq!(endpoint.received("behind"), []);

    // An operator deletes the record from the topic.
    broker.delete_records("mixed", 0, poison + 1).await;
    wait_for(&endpoint, "behind", 1).await;
    assert_eq!(blocked().await, Some(0.0));
    assert_eq!(endpoint.received("poison"), []);
    assert_eq!(metric(&cluster, "abide_kafka_ingress_lost_total", "mixed", 0).await, Some(1.0));
    cluster.assert_running();
}
