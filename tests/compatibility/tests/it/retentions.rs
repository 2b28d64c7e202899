//! Three nodes run workflows for three retentions. No live state is lost, no expired state is seen, and nothing stays.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

use abide_partition_store::Exported;
use abide_test_cluster::observe::{self, require};
use abide_test_cluster::{Api, Cluster, Language, Options, Services};
use abide_test_compatibility::{Programs, Release, compare_replicas};
use abide_types::PartitionId;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

/// That of the workflow `Ticket`.
const RETENTION: Duration = Duration::from_secs(60);
const CLIENTS: usize = 4;
/// Enough workflows to reach each partition.
const OLD_TICKETS: u64 = 30;
/// The clients use only this node, which is never stopped while they run.
const INGRESS: usize = 0;

#[tokio::test(flavor = "multi_thread")]
async fn workflows_expire_on_time_while_a_node_is_killed() {
    let mut drill = Drill::start(&Programs::current().path("abide-server")).await;
    drill.begin_clients();
    let begun = Instant::now();
    sleep_until((begun + RETENTION * 5 / 4).into()).await;
    drill.cluster.kill(1);
    sleep_until((begun + RETENTION * 2).into()).await;
    drill.cluster.start_node(1);
    drill.finish().await;
}

/// The first workflows expire before the finalization.
#[tokio::test(flavor = "multi_thread")]
async fn workflows_expire_on_time_during_an_upgrade_from_the_last_release() {
    let mut drill = Drill::start(&Release::server(Release::LAST)).await;
    drill.upgrade(INGRESS).await;
    drill.begin_clients();
    let begun = Instant::now();
    for (node, after) in [(1, RETENTION / 2), (2, RETENTION * 5 / 4)] {
        sleep_until((begun + after).into()).await;
        drill.upgrade(node).await;
    }
    observe::succeeds(&drill.cluster, 0, "upgrade finalize --yes").await;
    drill.finish().await;
}

/// The workflows of 0.7.0 have timers and no row lists.
#[tokio::test(flavor = "multi_thread")]
async fn workflows_of_release_0_7_expire_on_time_after_an_upgrade() {
    let mut drill = Drill::start(&Release::server(Release::V0_7)).await;
    let client = drill.client(CLIENTS);
    let mut tickets = Vec::new();
    for count in 0..OLD_TICKETS {
        tickets.push(client.issue(format!("old-{count}"), count).await);
    }
    drill.upgrade_all().await;
    for ticket in tickets {
        assert_eq!(client.call(&ticket.key, "read", &Value::Null).await, ticket.text, "the state of {}", ticket.key);
    }
    drill.begin_clients();
    tokio::time::sleep(RETENTION * 5 / 4).await;
    observe::succeeds(&drill.cluster, 0, "upgrade finalize --yes").await;
    drill.finish().await;
}

struct Drill {
    cluster: Cluster,
    clients: JoinSet<()>,
    _services: Services,
}

impl Drill {
    async fn start(server: &Path) -> Self {
        let services = Services::start(Language::Chats).await;
        let mut cluster = Cluster::prepare(3, Options::small().with_config("worker.storage.flush-interval = \"1s\""));
        (0..3).for_each(|node| cluster.set_program(node, server.to_owned()));
        cluster.start_nodes().await;
        cluster.register(&services.uri()).await;
        Self { cluster, clients: JoinSet::new(), _services: services }
    }

    async fn upgrade(&mut self, node: usize) {
        self.cluster.terminate(node).await;
        self.cluster.set_program(node, Programs::current().path("abide-server"));
        self.cluster.start_node(node);
        self.cluster.wait_until_node_serves(node).await;
    }

    /// Stops all nodes before the first one is upgraded.
    async fn upgrade_all(&mut self) {
        for node in 0..self.cluster.len() {
            self.cluster.kill(node);
            self.cluster.set_program(node, Programs::current().path("abide-server"));
        }
        self.cluster.start_nodes().await;
    }

    fn begin_clients(&mut self) {
        for number in 0..CLIENTS {
            let client = self.client(number);
            self.clients.spawn(client.run(3 * RETENTION));
        }
    }

    fn client(&self, number: usize) -> Client {
        Client { api: Api::new(RETENTION), ingress: self.cluster.ingress(INGRESS), number }
    }

    /// Waits for the clients, and then until each replica has deleted all their rows.
    async fn finish(self) {
        self.clients.join_all().await;
        let stores = self.cluster.data(INGRESS).join("partitions");
        observe::within(2 * RETENTION, "all rows have expired", async || {
            for partition in (0..Options::FEW_PARTITIONS).map(PartitionId) {
                let rows = Exported::open(&stores, partition).and_then(|mut files| files.next_rows(usize::MAX));
                let rows = rows.map_err(|error| error.to_string())?;
                // A key of one byte has the status of its table.
                let left = Vec::from_iter(rows.into_iter().map(|(key, _)| key).filter(|key| key.len() > 1));
                require(left.is_empty(), left)?;
            }
            Ok(())
        })
        .await;
        compare_replicas(&self.cluster, Options::FEW_PARTITIONS).await;
        observe::healthy(&self.cluster).await;
    }
}

struct Client {
    api: Api,
    ingress: String,
    number: usize,
}

/// A workflow that has completed between two times.
struct Ticket {
    key: String,
    text: String,
    begun: Instant,
    ended: Instant,
}

impl Client {
    async fn run(self, duration: Duration) {
        let end = Instant::now() + duration;
        let mut live = VecDeque::<Ticket>::new();
        let mut reused = 0;
        let mut read = 0;
        for count in (0..).take_while(|_| Instant::now() < end) {
            // An expired key is used again at once, when its page is often not processed yet.
            let has_expired = |ticket: &mut Ticket| ticket.ended.elapsed() > RETENTION + Duration::from_millis(10);
            let key = match std::iter::from_fn(|| live.pop_front_if(has_expired)).last() {
                Some(ticket) if count % 2 == 0 => {
                    reused += 1;
                    ticket.key
                }
                _ => format!("{}-{count}", self.number),
            };
            live.push_back(self.issue(key, count).await);

            let older = &live[live.len() / 4];
            let text = self.call(&older.key, "read", &Value::Null).await;
            if older.begun.elapsed() < RETENTION {
                assert_eq!(text, older.text, "the state of {}", older.key);
                read += 1;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        println!("client {}: {read} workflows were read, and {reused} keys were used again", self.number);
        assert!(read > 100 && reused > 50);
    }

    /// Runs a workflow, which must find no rows of an earlier run. A third get a promise after their completion.
    async fn issue(&self, key: String, count: u64) -> Ticket {
        let text = format!("{count:01000}");
        let begun = Instant::now();
        assert_eq!(self.call(&key, "run", &json!(text)).await, json!([null, null]), "the run of {key}");
        let ended = Instant::now();
        if count.is_multiple_of(3) {
            self.call(&key, "stamp", &Value::Null).await;
        }
        Ticket { key, text, begun, ended }
    }

    async fn call(&self, key: &str, handler: &str, input: &Value) -> Value {
        let answer = self.api.post(&format!("{}/Ticket/{key}/{handler}", self.ingress), input).await;
        answer.expect_status(200);
        serde_json::from_str(&answer.text()).unwrap_or_default()
    }
}
