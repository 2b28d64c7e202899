//! One tenant cannot hurt another, on three nodes with 24 partitions and with the SDK for TypeScript.

mod alerts;
mod autoscaling;
mod isolation;
mod order;
mod room;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_test_cluster::observe::{all_nodes_lead, eventually, require, wait_for};
use abide_test_cluster::{Api, Cluster, Language, Options, Services};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const PARTITIONS: u16 = 24;
/// Far less than the defaults, so that a test can use them up.
const LITTLE_ROOM: &str = "max-connections = 200\nmemory-limit = \"8 MiB\"";

/// A handler as a client names it: `Service/handler` or `Service/key/handler`, in a scope or without one.
#[derive(Debug, Clone)]
struct Target(Option<String>, String);

impl Target {
    fn new(handler: impl Into<String>) -> Self {
        Self(None, handler.into())
    }

    fn scoped(scope: impl Into<String>, handler: impl Into<String>) -> Self {
        Self(Some(scope.into()), handler.into())
    }

    /// `mode` is `call` or `send`.
    fn path(&self, mode: &str) -> String {
        match self {
            Self(Some(scope), handler) => format!("restate/scope/{scope}/{mode}/{handler}"),
            Self(None, handler) => format!("restate/{mode}/{handler}"),
        }
    }
}

/// All clients use the first node.
struct World {
    cluster: Cluster,
    /// The id of the deployment of `Job` and `Page`.
    shared: String,
    control: String,
    services: Services,
}

/// Calls that wait in the background.
#[derive(Default)]
struct Flood {
    calls: JoinSet<()>,
    /// The statuses of those that have an answer.
    statuses: Arc<Mutex<Vec<u16>>>,
}

impl Flood {
    fn statuses(&self) -> Vec<u16> {
        self.statuses.lock().unwrap().clone()
    }
}

impl World {
    /// Each node has this number of `slots`.
    async fn start(slots: usize, ingress: &str) -> Self {
        let services = Services::start(Language::Tenants).await;
        let config = format!("worker.invoker.concurrent-invocations-limit = {slots}");
        let options =
            Options { ingress: ingress.to_owned(), ..Options::small().with_config(config).with_partitions(PARTITIONS) };
        let cluster = Cluster::start(3, options).await;
        let shared = cluster.register(&(services.uri() + "/shared")).await;
        cluster.register(&(services.uri() + "/other")).await;
        let output = services.output();
        let control = output.lines().find_map(|line| line.strip_prefix("control "));
        let world = Self {
            cluster,
            shared: shared["id"].as_str().unwrap().to_owned(),
            control: format!("http://127.0.0.1:{}", control.unwrap()),
            services,
        };
        // A new cluster enables rules, the backlog and refusals shortly after it starts.
        world.rule("service:Unused", json!({"paused": true})).await;
        all_nodes_lead(&world.cluster).await;
        world
    }

    /// Changes a rule, and waits until all leaders have it.
    async fn rule(&self, pattern: &str, mut rule: Value) {
        rule["pattern"] = pattern.into();
        let rules = json!([rule]);
        self.cluster.configure(Method::PATCH, "/limits/rules?force=true", &rules).await;
        let current = "select count(*) as found from partition_state where effective_mode = 'leader' \
                       and applied_rule_book_version >= (select max(version) from sys_rules)";
        wait_for(&self.cluster, 0, current, PARTITIONS).await;
    }

    /// Who has started, in that order.
    async fn starts(&self) -> Vec<String> {
        serde_json::from_value(self.cluster.api().get(&self.control).await.json()).unwrap()
    }

    async fn until_starts(&self, count: usize) -> Vec<String> {
        eventually(&format!("{count} starts"), async || {
            let starts = self.starts().await;
            require(count <= starts.len(), starts.len()).map(|()| starts)
        })
        .await
    }

    /// Ends the oldest held attempt, and gives another one a moment to start.
    async fn release_one(&self) {
        let url = format!("{}/release", self.control);
        let before = self.cluster.api().get(&url).await.json();
        let next = self.until_starts(before.as_array().unwrap().len() + 1);
        let _ = tokio::time::timeout(Duration::from_millis(300), next).await;
    }

    async fn call(&self, target: &Target, input: &Value) -> Value {
        let answer = self.cluster.call(0, &target.path("call"), input).await;
        answer.expect_success()
    }

    /// Returns the id of the invocation.
    async fn send(&self, target: &Target, query: &str, input: &Value) -> String {
        let path = target.path("send") + query;
        let accepted = self.cluster.call(0, &path, input).await.expect_success();
        accepted["invocationId"].as_str().unwrap().to_owned()
    }

    /// Sends to each target, a few at a time.
    async fn send_all(&self, targets: impl Iterator<Item = Target>, query: &str, input: &Value) {
        let send = async |target| drop(self.send(&target, query, input).await);
        stream::iter(targets).for_each_concurrent(16, send).await;
    }

    /// Calls all targets at once, with clients that leave after `patience`.
    fn flood(&self, targets: impl Iterator<Item = Target>, input: &Value, patience: Duration) -> Flood {
        let api = Api::new(patience);
        let mut flood = Flood::default();
        for target in targets {
            let url = format!("{}/{}", self.cluster.ingress(0), target.path("call"));
            let api = api.clone();
            let input = input.clone();
            let statuses = flood.statuses.clone();
            flood.calls.spawn(async move {
                let answer = api.json(Method::POST, &url, &input).await;
                let status = answer.map_or(0, |answer| answer.status.as_u16());
                statuses.lock().unwrap().push(status);
            });
        }
        flood
    }

    /// Begins a send of `length` bytes, and stops before the `last` ones.
    async fn upload(&self, target: &Target, length: usize, last: usize) -> TcpStream {
        let address = self.cluster.ingress(0).replace("http://", "");
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = format!(
            "POST /{} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{{}}",
            target.path("send")
        );
        let request = head + &" ".repeat(length - last - 2);
        // A refused upload can be closed already.
        let _ = stream.write_all(request.as_bytes()).await;
        stream
    }

    /// The number of invocations that the cluster has accepted.
    async fn accepted(&self) -> usize {
        let query = "select count(*) as n from sys_invocation";
        self.cluster.query(0, query).await[0]["n"].as_u64().unwrap() as usize
    }

    /// Waits until each of `calls` is accepted or has an answer. `before` invocations were accepted earlier.
    async fn settle(&self, flood: &Flood, before: usize, calls: usize) {
        eventually("each call is accepted or refused", async || {
            let known = (self.accepted().await - before, flood.statuses().len());
            require(calls <= known.0 + known.1, known)
        })
        .await;
    }
}

const HOUR: Duration = Duration::from_secs(3600);

/// The input of a handler that notes who has started it, and then `does` something: `hold`, `fail` or `end`.
fn work(who: &str, does: &str) -> Value {
    json!({"who": who, "does": does})
}

fn count(starts: &[String], who: &str) -> usize {
    starts.iter().filter(|start| *start == who).count()
}
