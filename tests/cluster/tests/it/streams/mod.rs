//! Streams, with the SDK for TypeScript.

mod access;
mod floods;
mod handlers;
mod outside;
mod protocol;

use abide_test_cluster::observe::eventually;
use abide_test_cluster::{Answer, Cluster, Language, Options, Services};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");

/// A cluster whose service `Chat` has streams.
struct World {
    cluster: Cluster,
    _services: Services,
}

impl World {
    async fn start(nodes: usize, options: Options) -> Self {
        let services = Services::start(Language::Streams).await;
        let cluster = Cluster::start(nodes, options).await;
        cluster.register(&services.uri()).await;
        let world = Self { cluster, _services: services };
        world.configure(json!({"streams": true})).await;
        world
    }

    /// Changes the settings of `Chat`. A new cluster gets streams shortly after it starts.
    async fn configure(&self, settings: Value) {
        let patch = async || self.cluster.ask(0, Method::PATCH, "/services/Chat", &settings).await.success();
        eventually("the settings are accepted", patch).await;
    }

    fn url(&self, node: usize, path: &str) -> String {
        format!("{}/api/v1/streams/{path}", self.cluster.ingress(node))
    }

    /// Sends a request to the first node.
    async fn request(&self, method: Method, path: &str, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
        self.cluster.api().request(method, &self.url(0, path), headers, body).await.unwrap()
    }

    async fn create(&self, path: &str) {
        self.request(Method::PUT, path, &[JSON], "").await.expect_status(201);
    }

    async fn append(&self, path: &str, message: impl ToString) -> Answer {
        self.request(Method::POST, path, &[JSON], message.to_string()).await
    }

    /// All messages of a stream, when it is closed.
    async fn follow(&self, node: usize, path: &str) -> Vec<Value> {
        let mut messages = Vec::new();
        let mut offset = "-1".to_owned();
        loop {
            let url = format!("{}?offset={offset}&live=long-poll", self.url(node, path));
            let page = self.cluster.api().get(&url).await;
            if page.status != 204 {
                messages.extend(page.expect_success().as_array().unwrap().iter().cloned());
            }
            if page.headers.contains_key("stream-closed") {
                return messages;
            }
            offset = header(&page, "stream-next-offset").to_owned();
        }
    }

    /// Waits until a stream has this many messages or more.
    async fn until_messages(&self, node: usize, path: &str, count: u64) {
        eventually("the stream grows", async || {
            let head = self.cluster.api().request(Method::HEAD, &self.url(node, path), &[], "").await;
            let head = head.map_err(|error| error.to_string())?;
            let found =
                head.headers.get("abide-message-count").and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
            found.filter(|found| count <= *found).ok_or_else(|| format!("{}: {found:?}", head.status))
        })
        .await;
    }

    /// The node that leads the partition of a stream.
    async fn leader_of(&self, node: usize, path: &str) -> usize {
        let query = format!(
            "select p.partition_id from partitions p join sys_stream s \
             on s.partition_key between p.start_key and p.end_key where s.path = '{path}'"
        );
        let partition = self.cluster.query(node, &query).await[0]["partition_id"].as_u64();
        self.cluster.leader_of(partition.unwrap()).await.node
    }
}

#[track_caller]
fn header<'a>(answer: &'a Answer, name: &str) -> &'a str {
    let value = answer.headers.get(name);
    value.unwrap_or_else(|| panic!("no header {name} with {}", answer.status)).to_str().unwrap()
}

fn numbers(count: u64) -> Vec<Value> {
    (0..count).map(Value::from).collect()
}
