//! Every record is processed once, even when nodes and the broker are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_test_cluster::observe::{eventually, require, until};
use abide_test_cluster::{Cluster, Options};
use abide_test_kafka::{Broker, Endpoint, Producer, Record, with_short_sessions};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

const RECORDS: u64 = 2000;
const KEYS: u64 = 20;
/// The pause between records, so that records are in flight at each kill.
const PAUSE: Duration = Duration::from_millis(4);

/// Writes all records, with the same number for each key. Counts those that are written.
fn write_all(address: &str, written: Arc<AtomicU64>) -> JoinHandle<()> {
    let producer = Producer::new(address);
    tokio::spawn(async move {
        let mut in_flight = tokio::task::JoinSet::new();
        for number in 0..RECORDS {
            let producer = producer.clone();
            let written = Arc::clone(&written);
            in_flight.spawn(async move {
                let key = format!("key-{}", number % KEYS);
                let record =
                    Record { topic: "counted", key: Some(key.as_bytes()), value: Some(b"1"), ..Record::default() };
                producer.write(record).await;
                written.fetch_add(1, Ordering::Relaxed);
            });
            tokio::time::sleep(PAUSE).await;
        }
        in_flight.join_all().await;
    })
}

async fn wait_until_written(written: &AtomicU64, count: u64) {
    let are_written = async || count <= written.load(Ordering::Relaxed);
    until(&format!("{count} records are written"), are_written).await;
}

/// The number of records for each key, and how many arrived out of order.
async fn counted(cluster: &Cluster) -> (Vec<u64>, u64) {
    let mut counts = Vec::new();
    let mut disorder = 0;
    for key in 0..KEYS {
        let url = format!("{}/Counter/key-{key}/counted", cluster.ingress(0));
        let answer = cluster.api().post_empty(&url).await.expect_success();
        counts.push(answer[0].as_u64().unwrap());
        disorder += answer[1].as_u64().unwrap();
    }
    (counts, disorder)
}

/// The sum of a counter over all nodes.
async fn sum(cluster: &Cluster, name: &str) -> f64 {
    let mut sum = 0.0;
    for node in 0..cluster.len() {
        let url = format!("{}/metrics", cluster.admin(node));
        let text = cluster.api().get(&url).await.text();
        let lines = text.lines().filter(|line| line.starts_with(name));
        let values = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        sum += values.sum::<f64>();
    }
    sum
}

async fn restart(cluster: &mut Cluster, nodes: &[usize]) {
    for node in nodes {
        cluster.start_node(*node);
    }
    for node in nodes {
        cluster.wait_until_node_serves(*node).await;
    }
}

async fn create(cluster: &Cluster, path: &str, body: Value) {
    let url = format!("{}/{path}", cluster.admin(0));
    cluster.api().post(&url, &body).await.expect_success();
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_nodes_and_brokers_lose_no_record_and_repeat_none() {
    let options = Options::default();
    let (mut broker, endpoint, mut cluster) =
        tokio::join!(Broker::start(), Endpoint::start(), Cluster::start(3, options));
    broker.create_topic("counted", 6).await;
    cluster.register(&endpoint.uri()).await;
    let properties = broker.properties();
    let body = json!({ "name": "k", "properties": properties });
    create(&cluster, "kafka-clusters", body).await;
    // Offsets are committed rarely, so that many records are read again after a kill.
    let body = json!({
        "source": "kafka://k/counted",
        "sink": "service://Counter/add",
        "options": with_short_sessions(json!({ "auto.offset.reset": "earliest", "auto.commit.interval.ms": "60000" })),
    });
    create(&cluster, "subscriptions", body).await;

    let start = Instant::now();
    let written = Arc::new(AtomicU64::new(0));
    let writing = write_all(&broker.address(), Arc::clone(&written));
    wait_until_written(&written, RECORDS / 4).await;
    println!("{:?}: kill -9 of a node", start.elapsed());
    cluster.kill(1);
    wait_until_written(&written, RECORDS / 2).await;
    println!("{:?}: kill -9 of the broker", start.elapsed());
    broker.kill();
    restart(&mut cluster, &[1]).await;
    broker.restart();
    wait_until_written(&written, RECORDS * 3 / 4).await;
    println!("{:?}: kill -9 of all nodes", start.elapsed());
    for node in 0..3 {
        cluster.kill(node);
    }
    restart(&mut cluster, &[0, 1, 2]).await;
    println!("{:?}: all nodes serve again", start.elapsed());
    writing.await.unwrap();

    let expected = vec![RECORDS / KEYS; KEYS as usize];
    eventually("all records are counted", async || {
        let (counts, disorder) = counted(&cluster).await;
        assert_eq!(disorder, 0, "records of a key were processed out of order");

        let repeated = counts.iter().zip(&expected).any(|(count, right)| count > right);
        assert!(!repeated, "records were processed twice: {counts:?}");
        require(counts == expected, counts)
    })
    .await;
    println!("{:?}: all records are counted", start.elapsed());

    // The nodes may have accepted all records before the kill. They read again only after the group has missed its
    // members.
    until("records are read again and ignored", async || {
        sum(&cluster, "abide_kafka_ingress_repetitions_total").await > 0.0
    })
    .await;
    cluster.kill(2);
    restart(&mut cluster, &[2]).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(counted(&cluster).await, (expected, 0));
    cluster.assert_running();
}
