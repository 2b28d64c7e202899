//! The rate of a service in all partitions, measured by its handler while the keeper and other leaders are killed.
//!
//! A busy machine delays starts, and then several arrive at once. The test therefore checks what no delay can break:
//! the starts since the beginning. The model of the keeper checks each interval.
//!
//! `ABIDE_TEST_ROUNDS` sets how often nodes are killed, `ABIDE_TEST_KILL_INTERVAL` the seconds between two kills, and
//! `ABIDE_TEST_CLIENTS` how many other clients call a service without limits all the time. By default, the test is
//! short, and there are none.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use abide_test_cluster::observe::{self, require};
use abide_test_cluster::{Api, Cluster, Options};
use futures::future::join_all;
use http::Method;
use restate_sdk::prelude::*;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Starts per second.
const RATE: usize = 100;
/// The default burst: the starts of a fifth of a second.
const BURST: usize = 20;
/// Invocations that wait, so that all partitions have work.
const WAITING: usize = 1500;
const WITHIN: Duration = Duration::from_secs(60);

/// When the handler started.
#[derive(Clone, Default)]
struct Stamps {
    starts: Arc<Mutex<Vec<Instant>>>,
}

impl Stamps {
    fn count(&self) -> usize {
        self.starts.lock().unwrap().len()
    }

    /// The number of starts after a moment.
    fn count_since(&self, moment: Instant) -> usize {
        let starts = self.starts.lock().unwrap();
        starts.len() - starts.partition_point(|start| *start < moment)
    }

    /// Panics if more invocations have started, at any time, than the rate allows since `begun`.
    fn assert_within_rate(&self, begun: Instant) {
        for (earlier, start) in self.starts.lock().unwrap().iter().enumerate() {
            let passed = *start - begun;
            let allowed = BURST + (passed.as_secs_f64() * RATE as f64).ceil() as usize;
            assert!(earlier < allowed, "{} starts in {passed:?}", earlier + 1);
        }
    }
}

struct Stamped {
    stamps: Stamps,
}

struct Unlimited;

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl Stamped {
        #[handler]
        async fn stamp(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
            // The lock comes first, so that the times are in order.
            self.stamps.starts.lock().unwrap().push(Instant::now());
            Ok(number)
        }
    }

    #[service]
    impl Unlimited {
        #[handler]
        async fn echo(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
            Ok(number)
        }
    }
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// Clients of both services. Nodes may be down.
struct Clients {
    tasks: JoinSet<()>,
    /// The invocations that were accepted.
    sent: Arc<AtomicUsize>,
    /// The answers of the service without limits.
    answers: Arc<AtomicUsize>,
}

impl Clients {
    fn start(cluster: &Cluster, stamps: &Stamps, others: usize) -> Self {
        let mut clients = Self { tasks: JoinSet::new(), sent: Arc::default(), answers: Arc::default() };
        let ingresses = cluster.ingresses();
        for other in 0..others {
            let ingress = ingresses[other % 3].clone();
            let answers = clients.answers.clone();
            clients.tasks.spawn(call(cluster.api().clone(), ingress, answers));
        }
        let api = cluster.api().clone();
        let sent = clients.sent.clone();
        clients.tasks.spawn(feed(api, ingresses, stamps.clone(), sent));
        clients
    }
}

/// Sends work whenever fewer than [`WAITING`] invocations wait.
async fn feed(api: Api, ingresses: Vec<String>, stamps: Stamps, sent: Arc<AtomicUsize>) {
    loop {
        let waiting = sent.load(Ordering::Relaxed).saturating_sub(stamps.count());
        if waiting >= WAITING {
            sleep(Duration::from_millis(20)).await;
            continue;
        }
        let batch = (0..100).map(async |number| {
            let url = format!("{}/Stamped/stamp/send", ingresses[number % 3]);
            post(&api, &url, number).await
        });
        let accepted = join_all(batch).await.into_iter().filter(|sent| *sent);
        sent.fetch_add(accepted.count(), Ordering::Relaxed);
    }
}

/// Calls the service without limits, again and again.
async fn call(api: Api, ingress: String, answers: Arc<AtomicUsize>) {
    let url = format!("{ingress}/Unlimited/echo");
    loop {
        if post(&api, &url, 7).await {
            _ = answers.fetch_add(1, Ordering::Relaxed)
        } else {
            sleep(Duration::from_millis(50)).await
        }
    }
}

/// Returns whether the request succeeded.
async fn post(api: &Api, url: &str, number: usize) -> bool {
    let json = [("content-type", "application/json")];
    let answer = api.request(Method::POST, url, &json, number.to_string());
    answer.await.is_ok_and(|answer| answer.status.is_success())
}

async fn wait_for_starts(stamps: &Stamps, count: usize) {
    let missing = count.saturating_sub(stamps.count());
    let timeout = WITHIN + Duration::from_secs((missing / RATE) as u64);
    let have_started = async || require(count <= stamps.count(), stamps.count());
    observe::within(timeout, &format!("{count} starts"), have_started).await;
}

/// Waits until nine tenths of the rate were used for three seconds.
async fn wait_for_full_rate(stamps: &Stamps) {
    const SECONDS: usize = 3;
    let window = Duration::from_secs(SECONDS as u64);
    let deadline = Instant::now() + WITHIN;
    sleep(window).await;
    loop {
        let starts = stamps.count_since(Instant::now() - window);
        if starts >= RATE * SECONDS * 9 / 10 {
            return;
        }
        assert!(Instant::now() < deadline, "{starts} starts in {window:?}");
        sleep(Duration::from_millis(10)).await;
    }
}

async fn start(stamps: &Stamps) -> Cluster {
    let service = Stamped { stamps: stamps.clone() };
    let endpoint = Endpoint::builder().bind(service).bind(Unlimited).build();

    let cluster = Cluster::start(3, Options::default()).await;
    cluster.register_endpoint(endpoint).await;
    let rule = json!([{"pattern": "service:Stamped", "limits": {"rate": "100/second"}}]);
    cluster.configure(Method::PATCH, "/limits/rules", &rule).await;
    let partitions =
        "select count(distinct partition_id) as found from partition_state where applied_rule_book_version > 0";
    observe::wait_for(&cluster, 0, partitions, 24).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_of_a_service_holds_when_leaders_and_the_keeper_are_killed() {
    let rounds = setting("ABIDE_TEST_ROUNDS", 1);
    let between = RATE * setting("ABIDE_TEST_KILL_INTERVAL", 5);
    let stamps = Stamps::default();
    let mut cluster = start(&stamps).await;
    let begun = Instant::now();
    let mut clients = Clients::start(&cluster, &stamps, setting("ABIDE_TEST_CLIENTS", 0));
    for _ in 0..rounds {
        let keeper = cluster.leader_of(0).await.node;
        for node in [keeper, (keeper + 1) % 3] {
            let enough = stamps.count() + between;
            wait_for_full_rate(&stamps).await;
            wait_for_starts(&stamps, enough).await;
            cluster.kill_and_restart(node).await;
        }
    }
    wait_for_full_rate(&stamps).await;
    println!(
        "{:.0} starts and {:.0} other calls per second",
        stamps.count() as f64 / begun.elapsed().as_secs_f64(),
        clients.answers.load(Ordering::Relaxed) as f64 / begun.elapsed().as_secs_f64()
    );
    clients.tasks.shutdown().await;
    let open = "select count(*) as found from sys_invocation where status <> 'completed'";
    observe::wait_for(&cluster, 0, open, 0).await;

    let sent = clients.sent.load(Ordering::Relaxed);
    assert!(sent <= stamps.count(), "every invocation has started");
    stamps.assert_within_rate(begun);
    cluster.assert_running();
}
