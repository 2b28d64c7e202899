//! A node with 512 MiB handles values of 30 MB and journals of 10,000 entries, also when it applies its log again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::usage::memory_mib;
use abide_test_cluster::{Api, Cluster, Language, Options, Services};
use abide_types::{InvocationId, partition_of};
use futures::future::join_all;
use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::abide::Abide;

const MEMORY_MIB: u64 = 512;
/// Together, their copies of a value of 30 MB would exceed the memory.
const READERS: usize = 20;
/// The same for a list, which has each failure as a value and as JSON.
const FAILURES: usize = 8;

struct World {
    cluster: Cluster,
    size: usize,
    /// Of the value with that size.
    digest: Value,
    _services: Services,
}

impl World {
    async fn start(nodes: usize, size: usize) -> World {
        World::start_with(nodes, size, Options::small()).await
    }

    async fn start_with(nodes: usize, size: usize, options: Options) -> World {
        let services = Services::start(Language::Bounds).await;
        // No flush by time, so that a start applies much of the log again.
        let config = format!("memory-limit = \"{MEMORY_MIB}MiB\"\nworker.storage.flush-interval = \"1h\"");
        let mut cluster = Cluster::start(nodes, options.with_config(config).without_invariants()).await;
        cluster.set_api(Api::new(Duration::from_secs(300)));
        cluster.register(&services.uri()).await;
        // The version of the state machine is raised shortly after the start.
        cluster.configure(Method::PUT, "/api/v1/state/Reader/other/value", &json!(1)).await;
        let digest = cluster.call(0, "Values/digest", &json!(size)).await.expect_success();
        World { cluster, size, digest, _services: services }
    }

    async fn call(&self, target: &str, input: Value) -> Value {
        self.cluster.call(0, target, &input).await.expect_success()
    }

    /// Calls a handler of many objects or workflows at once, and checks all results.
    async fn call_many(&self, target: impl Fn(usize) -> String, input: Value, expected: &Value) {
        let targets = Vec::from_iter((0..READERS).map(target));
        let results = join_all(targets.iter().map(|target| self.call(target, input.clone()))).await;
        assert_eq!(results, vec![expected.clone(); READERS]);
    }

    async fn operate(&self, id: &str, operation: &str) -> Value {
        let answer = self.cluster.operate(0, id, operation).await;
        assert!(answer.status.is_success(), "{operation}: {}", answer.text());
        serde_json::from_slice(&answer.body).unwrap_or_default()
    }

    async fn count(&self, rows: &str) -> Value {
        let query = format!("select count(*) as n from {rows}");
        self.cluster.query(0, &query).await[0]["n"].clone()
    }

    fn check_memory(&self, when: &str) {
        for node in 0..self.cluster.len() {
            let peak = memory_mib(self.cluster.id(node).unwrap(), "VmHWM");
            println!("{when}: node {node} has needed {peak} MiB");
            assert!((1..=MEMORY_MIB).contains(&peak), "{when}: node {node} has needed {peak} MiB");
        }
    }

    async fn replay(&mut self, what: &str) {
        self.check_memory(what);
        (0..self.cluster.len()).for_each(|node| self.cluster.kill(node));
        self.cluster.start_nodes().await;
        self.check_memory(&format!("the replay of {what}"));
    }

    async fn results(&mut self) {
        let id = self.cluster.send(0, "Values/make", &json!(self.size)).await;
        for _ in ["while it runs", "afterwards"] {
            self.call_many(|key| format!("Reader/{key}/attach"), json!(id), &self.digest).await;
        }
        let request = async |node: usize, path: &str| {
            let url = format!("{}/Values/make{path}", self.cluster.ingress(node % self.cluster.len()));
            let headers = [("idempotency-key", "today"), ("content-type", "application/json")];
            let answer = self.cluster.api().request(Method::POST, &url, &headers, self.size.to_string());
            let answer = answer.await.unwrap();
            (answer.status.is_success(), answer.body.len())
        };
        assert_eq!(request(0, "").await, (true, self.size));
        assert!(join_all((0..150).map(|node| request(node, "/send"))).await.iter().all(|(is_success, _)| *is_success));
        let calls = join_all((0..READERS).map(|node| request(node, ""))).await;
        assert_eq!(calls, [(true, self.size); READERS]);
        self.replay("results").await;
    }

    async fn failures_and_promises(&mut self) {
        let size = self.size / 10;
        let id = self.cluster.send(0, "Values/fail", &json!(size)).await;
        self.call_many(|key| format!("Reader/{key}/attach"), json!(id), &json!(size)).await;
        let query = format!("select length(completion_failure) as n from sys_invocation where id = '{id}'");
        assert_eq!(self.cluster.query(0, &query).await[0]["n"], size + "[422] ".len());

        let id = self.cluster.send(0, "Values/fail", &json!(self.size)).await;
        let attach = async |_| {
            let answer = self.cluster.attach(0, &id).await;
            (answer.status.as_u16(), self.size < answer.body.len())
        };
        assert_eq!(join_all((0..READERS).map(attach)).await, [(422, true); READERS]);
        self.replay("failures").await;
        self.descriptions_of_failures(&id).await;

        self.call("Report/today/run", json!(self.size)).await;
        self.call_many(|_| "Report/today/read".to_owned(), Value::Null, &self.digest).await;
        assert_eq!(self.count("sys_promise where completed").await, 1);
        self.replay("failures and promises").await;
    }

    /// Each route that describes a failed invocation shows its whole failure.
    async fn descriptions_of_failures(&self, id: &str) {
        let read = async |path: &str| {
            let answer = self.cluster.ask(0, Method::GET, path, &Value::Null);
            answer.await.expect_success()
        };
        let length = |item: &Value| item["completion_failure"].as_str().map(str::len);
        let whole = Some("[422] ".len() + self.size);
        assert_eq!(length(&read(&format!("/invocations/{id}")).await), whole);
        let url = format!("{}/restate/status/{id}", self.cluster.ingress(0));
        let status = self.cluster.api().request(Method::GET, &url, &[], "");
        let status = status.await.unwrap().expect_success();
        assert_eq!(status["error"]["message"].as_str().unwrap().len(), self.size);

        for _ in 1..FAILURES {
            let failed = self.cluster.call(0, "Values/fail", &json!(self.size)).await;
            assert_eq!(failed.status, 422);
        }
        for (path, field) in [
            ("/invocations?service=Values", "invocations"),
            ("/api/v1/invocations?service=Values", "invocations"),
            ("/api/v1/invocations/summary?service=Values", "latest"),
        ] {
            let list = read(path).await;
            let items = list[field].as_array().unwrap().iter();
            let found = items.filter(|item| length(item) == whole).count();
            assert_eq!((found, &list["complete"]), (FAILURES, &json!(true)), "{path}");
        }
    }

    async fn eager_state(&mut self) {
        for key in 0..READERS {
            self.call(&format!("Eager/{key}/set"), json!(self.size)).await;
        }
        self.call_many(|key| format!("Eager/{key}/get"), Value::Null, &self.digest).await;
        self.replay("eager state").await;
    }

    async fn journals_with_values(&mut self) {
        let passed = self.call("Values/pass", json!({"size": self.size, "together": 0})).await;
        assert_eq!(passed, json!([self.digest, "secret"]));
        self.call("Reader/k/set", json!(self.size)).await;
        assert_eq!(self.call("Reader/k/get", json!(4)).await, self.digest);
        let download = async |_| {
            let path = "/api/v1/state/Reader/k/value";
            self.cluster.ask(0, Method::GET, path, &Value::Null).await.body.len()
        };
        assert_eq!(join_all((0..READERS).map(download)).await, [self.size; READERS]);
        // Queries have an eighth of the memory, which a value of 30 MB and its copies exceed.
        for query in ["select * from sys_journal", "select * from state"] {
            let body = json!({"query": query});
            let answer = self.cluster.ask(0, Method::POST, "/query", &body).await;
            let is_refused = !answer.status.is_success();
            assert_eq!(is_refused, self.size == 30_000_000, "{query}");
            assert!(!is_refused || answer.text().contains("Resources exhausted"));
        }

        let input = json!({"size": self.size, "count": READERS});
        let id = self.cluster.send(0, "Values/steps", &input).await;
        let entries = 1 + 2 * READERS;
        eventually("all steps are stored", async || {
            let count = self.count(&format!("sys_journal where id = '{id}'")).await;
            require(count == entries, count)
        })
        .await;
        let shown = Abide::at(&self.cluster, 0).json(&["invocations", "show", &id]);
        assert_eq!(shown[0]["steps"].as_array().unwrap().len(), 1 + READERS);
        let lengths = format!("sys_journal where id = '{id}' and raw_length > {}", self.size);
        assert_eq!(self.count(&lengths).await, READERS);
        assert_eq!(self.count(&format!("state where value_length = {}", self.size)).await, 1);
        self.operate(&id, "kill").await;
        let restarted = self.operate(&id, &format!("restart-as-new?from={}", entries - 1)).await;
        let restarted = restarted["new_invocation_id"].as_str().unwrap();
        self.operate(&id, "purge").await;
        self.call("Control/signal", json!(restarted)).await;
        assert_eq!(self.cluster.attach(0, restarted).await.expect_success(), self.digest);
        self.replay("journals with values").await;
    }

    /// The handlers make their calls at the same moment. Most of the calls wait in the outboxes for other partitions.
    async fn large_calls(&mut self) {
        let expected = json!([self.digest, "secret"]);
        let input = json!({"size": self.size, "together": READERS});
        self.call_many(|_| "Values/pass".to_owned(), input, &expected).await;
        self.replay("large calls").await;
    }

    async fn long_journal(&mut self, entries: usize) {
        let id = self.cluster.send(0, "Values/long", &json!(entries)).await;
        let waiting =
            "select count(*) as found from sys_invocation where target_handler_name = 'wait' and status <> 'completed'";
        observe::wait_for(&self.cluster, 0, waiting, 1).await;
        observe::invocation(&self.cluster, &id, "suspended").await;
        for operation in ["pause", "resume", "kill"] {
            self.operate(&id, operation).await;
        }
        // Its call is the last entry of the journal.
        observe::wait_for(&self.cluster, 0, waiting, 0).await;
        let restarted = self.operate(&id, &format!("restart-as-new?from={entries}")).await;
        self.operate(&id, "purge").await;
        assert_eq!(self.count(&format!("sys_journal where id = '{id}'")).await, 0);
        observe::wait_for(&self.cluster, 0, waiting, 1).await;
        self.operate(restarted["new_invocation_id"].as_str().unwrap(), "cancel").await;
        observe::wait_for(&self.cluster, 0, waiting, 0).await;
        self.replay("a long journal").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_of_several_pieces_reach_their_readers_on_three_nodes() {
    let mut world = World::start(3, 1_200_000).await;
    world.results().await;
    world.failures_and_promises().await;
    world.journals_with_values().await;
    world.large_calls().await;
    world.eager_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_handles_values_of_30_mb() {
    let mut world = World::start(1, 30_000_000).await;
    world.results().await;
    world.failures_and_promises().await;
    world.journals_with_values().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_handles_many_calls_of_30_mb() {
    World::start(1, 30_000_000).await.large_calls().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_handles_many_states_of_30_mb() {
    World::start(1, 30_000_000).await.eager_state().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_handles_journals_of_10_000_entries() {
    World::start(1, 1).await.long_journal(10_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_catches_up_on_30_mb_in_each_partition() {
    const PARTITIONS: u16 = 24;
    let mut world = World::start_with(3, 30_000_000, Options::small().with_partitions(PARTITIONS)).await;
    let partitions = usize::from(PARTITIONS);
    let mut objects = BTreeMap::new();
    for object in (0..1000).map(|key| format!("Eager/{key}")) {
        let id: InvocationId = world.cluster.send(0, &format!("{object}/set"), &json!(1)).await.parse().unwrap();
        objects.insert(partition_of(id.partition_key(), PARTITIONS).0, object);
        if objects.len() == partitions {
            break;
        }
    }
    let caught_up = async |cluster: &Cluster| {
        observe::healthy(cluster).await;
        observe::rows(cluster, "partitions list --replicas", |rows| {
            let positions = rows.iter().map(|row| (row["partition"].as_u64(), row["applied"].as_u64()));
            rows.len() == 3 * partitions && BTreeSet::from_iter(positions).len() == partitions
        })
        .await;
    };
    caught_up(&world.cluster).await;
    world.cluster.terminate(2).await;
    for object in objects.values() {
        world.call(&format!("{object}/set"), json!(world.size)).await;
    }

    world.cluster.start_node(2);
    let process = world.cluster.id(2).unwrap();
    let mut peak = 0_u64;
    let mut catching_up = std::pin::pin!(caught_up(&world.cluster));
    // The kernel's own peak includes mapped files, which it can evict.
    while tokio::time::timeout(Duration::from_millis(10), &mut catching_up).await.is_err() {
        peak = peak.max(memory_mib(process, "RssAnon"));
    }
    assert!((1..=MEMORY_MIB).contains(&peak), "the node has needed {peak} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_downloads_do_not_block_a_small_read() {
    // The memory for downloads holds this many of the values.
    const FITTING: usize = 3;
    let world = World::start(1, 20_000_000).await;
    world.call("Reader/k/set", json!(world.size)).await;
    let address = world.cluster.admin(0).replace("http://", "");
    let request = format!("GET /api/v1/state/Reader/k/value HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    let mut stalled = Vec::new();
    while stalled.len() < READERS {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        if stalled.len() < FITTING {
            assert_eq!(stream.peek(&mut [0]).await.unwrap(), 1);
        }
        stalled.push(stream);
        let small = world.cluster.ask(0, Method::GET, "/api/v1/state/Reader/other/value", &Value::Null).await;
        assert_eq!(small.expect_success(), json!(1));
    }
    // If a small read had waited until the node disconnected a stalled client, that download would be incomplete.
    let finish = async |mut stream: TcpStream| {
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        response.len() - response.windows(4).position(|window| window == b"\r\n\r\n").unwrap() - 4
    };
    assert_eq!(join_all(stalled.into_iter().map(finish)).await, [world.size; READERS]);
    world.check_memory("stalled downloads");
}
