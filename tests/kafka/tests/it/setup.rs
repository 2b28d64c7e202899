//! A broker, an endpoint and a cluster that knows both.

use abide_test_cluster::observe::{eventually, require, until};
use abide_test_cluster::{Cluster, Options};
use abide_test_kafka::{Broker, Endpoint, Producer, Received, Record};
use serde_json::{Value, json};

/// Waits until `count` records with this value were received. Panics if there are more.
pub(crate) async fn wait_for(endpoint: &Endpoint, body: &str, count: usize) -> Vec<Received> {
    eventually(&format!("{count} of {body} are received"), async || {
        let received = endpoint.received(body);
        assert!(received.len() <= count, "too many of {body}: {received:?}");
        require(received.len() == count, &received).map(|()| received)
    })
    .await
}

/// The value of a metric for one partition of a topic.
pub(crate) async fn metric(cluster: &Cluster, name: &str, topic: &str, partition: i32) -> Option<f64> {
    let text = cluster.api().get(&format!("{}/metrics", cluster.admin(0))).await.text();
    let labels = [format!("topic=\"{topic}\""), format!("partition=\"{partition}\"")];
    let line =
        text.lines().find(|line| line.starts_with(name) && labels.iter().all(|label| line.contains(label.as_str())))?;
    line.rsplit_once(' ')?.1.parse().ok()
}

/// Waits until a key of the object `Counter` counts so many records. Panics at more, or at one out of order.
pub(crate) async fn wait_until_counted(cluster: &Cluster, key: &str, records: u64) {
    let url = format!("{}/Counter/{key}/counted", cluster.ingress(0));
    eventually(&format!("{key} counts {records}"), async || {
        let counted = cluster.api().post_empty(&url).await.success()?;
        assert!(counted[0].as_u64() <= Some(records) && counted[1] == 0, "{key}: {counted} of {records}");
        require(counted[0] == records, counted)
    })
    .await;
}

/// The running parts. The cluster knows the broker as `k`.
pub(crate) struct Setup {
    pub(crate) broker: Broker,
    pub(crate) endpoint: Endpoint,
    pub(crate) cluster: Cluster,
}

impl Setup {
    pub(crate) async fn start() -> Setup {
        Setup::start_with(Options::small()).await
    }

    pub(crate) async fn start_with(options: Options) -> Setup {
        Setup::start_nodes(1, options).await
    }

    pub(crate) async fn start_nodes(nodes: usize, options: Options) -> Setup {
        let (broker, endpoint) = tokio::join!(Broker::start(), Endpoint::start());
        let cluster = Cluster::start(nodes, options).await;
        cluster.register(&endpoint.uri()).await;
        let setup = Setup { broker, endpoint, cluster };
        let properties = setup.broker.properties();
        setup.add_cluster("k", properties).await;
        setup
    }

    pub(crate) async fn add_cluster(&self, name: &str, properties: Value) {
        let url = format!("{}/kafka-clusters", self.cluster.admin(0));
        let body = json!({ "name": name, "properties": properties });
        self.cluster.api().post(&url, &body).await.expect_success();
    }

    /// Subscribes `Keyed/take` to `cluster/topic`, and returns the id.
    pub(crate) async fn subscribe(&self, source: &str, options: Value) -> String {
        let body = json!({ "source": format!("kafka://{source}"), "sink": "service://Keyed/take", "options": options });
        self.create(&body).await.0
    }

    /// Creates any subscription, and returns its id and the warnings.
    pub(crate) async fn create(&self, body: &Value) -> (String, String) {
        let answer = self.cluster.api().post(&format!("{}/subscriptions", self.cluster.admin(0)), body).await;
        let warnings = answer.headers.get_all("warning").iter().map(|warning| warning.to_str().unwrap());
        (answer.expect_success()["id"].as_str().unwrap().to_owned(), warnings.collect())
    }

    pub(crate) async fn unsubscribe(&self, id: &str) {
        let url = format!("{}/subscriptions/{id}", self.cluster.admin(0));
        let api = self.cluster.api();
        let deleted = api.request("DELETE".parse().unwrap(), &url, &[], "").await;
        assert_eq!(deleted.unwrap().status, 202);
    }

    /// Writes a record and returns its offset.
    pub(crate) async fn write(&self, topic: &str, partition: i32, key: &[u8], value: &str) -> i64 {
        let record = Record {
            topic,
            partition: Some(partition),
            key: Some(key),
            value: Some(value.as_bytes()),
            ..Record::default()
        };
        Producer::new(&self.broker.address()).write(record).await.1
    }

    /// Waits until the node has logged `words` this many times.
    pub(crate) async fn wait_until_logged(&self, words: &str, count: usize) {
        let has_logged = async || count <= self.cluster.output(0).matches(words).count();
        until(&format!("the node logs '{words}'"), has_logged).await;
    }

    pub(crate) async fn start_node(&mut self) {
        self.cluster.start_node(0);
        self.cluster.wait_until_node_serves(0).await;
    }
}
