//! Steady load from clients that record every response, and the audit of the responses.
//!
//! The audit checks that each counter returned 1, 2, 3 and so on, each once; that every one-way call ran once; that the
//! results of a handler come from steps that ran for it; and that a repeated request returns the same result. Start at
//! [`Clients::start`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tokio::sync::RwLock;
use tokio::task::JoinSet;

use crate::api::{Api, success};
use crate::drill::{Ledger, lock};
use crate::observe::{eventually, require};

/// Requests that the audit repeats concurrently. There are thousands.
const REPEATED_AT_A_TIME: usize = 32;

/// The load from the clients.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// What the clients do.
    pub profile: Profile,
    /// The number of nodes with clients, starting with the first. `None` means all nodes.
    pub ingresses: Option<usize>,
    /// Clients for each node.
    pub clients: usize,
    /// The pause of a client between two operations.
    pub pause: Duration,
    /// The number of operations that [`Clients::wait_for_progress`] waits for.
    pub progress: usize,
    /// Determines the counters that the clients choose.
    pub seed: u64,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            profile: Profile::Faults,
            ingresses: None,
            clients: 4,
            pause: Duration::from_millis(40),
            progress: 60,
            seed: 0,
        }
    }
}

impl Load {
    /// The load during rolling restarts.
    pub fn rolling(clients: usize) -> Self {
        Self { profile: Profile::Rolling, clients, pause: Duration::from_millis(10), progress: 100, ..Self::default() }
    }
}

/// What clients do, and which errors they tolerate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// A client stays with its node, and retries while [`Clients::expect_down`] allows errors there.
    Faults,
    /// Like a load balancer, a client moves to the next node only if the connection is refused. Any other error is a
    /// violation, even at a node that is about to stop.
    Rolling,
    /// Writes spread over many counters at a constant rate: the pause includes the operation. Results expire during the
    /// run, so the audit repeats no request.
    Soak,
}

impl Profile {
    /// The kinds of operations that a client uses in turn, and the number of counters for each kind.
    fn mix(self) -> (&'static [Kind], u64) {
        match self {
            Self::Faults => (&[Kind::Order, Kind::Call, Kind::Call], 48),
            Self::Rolling => (&[Kind::Call, Kind::Nap, Kind::Send, Kind::Delayed], 16),
            Self::Soak => (&[Kind::Call], 997),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Calls a handler with three steps.
    Order,
    /// Calls a counter.
    Call,
    /// Calls a handler that sleeps and then calls a counter.
    Nap,
    /// Sends a one-way call to a counter, then attaches to the invocation.
    Send,
    /// Sends a delayed one-way call to a counter.
    Delayed,
}

#[derive(Debug)]
struct Operation {
    kind: Kind,
    counter: String,
    /// The idempotency key, which is also the name of an order.
    key: String,
}

/// Whether the test expects a node to serve.
#[derive(Default)]
struct NodeState {
    down: AtomicBool,
    outages: AtomicU64,
}

struct Shared {
    load: Load,
    ingresses: Vec<String>,
    nodes: Vec<NodeState>,
    /// Locked during each request.
    api: RwLock<Api>,
    stop: AtomicBool,
    /// The successful operations with their results.
    acknowledged: Mutex<Vec<(Operation, Value)>>,
    violations: Mutex<Vec<String>>,
    slowest: Mutex<(Duration, String)>,
}

/// Clients that call the handlers of [`crate::drill`]. Dropping them stops them.
pub struct Clients {
    shared: Arc<Shared>,
    ledger: Ledger,
    tasks: JoinSet<()>,
}

impl Clients {
    /// The timeout of a request, longer than any change of leader.
    pub const TIMEOUT: Duration = Duration::from_secs(30);

    /// Starts the clients.
    pub fn start(api: Api, mut ingresses: Vec<String>, ledger: Ledger, load: Load) -> Clients {
        ingresses.truncate(load.ingresses.unwrap_or(usize::MAX));
        let shared = Arc::new(Shared {
            load,
            nodes: ingresses.iter().map(|_| NodeState::default()).collect(),
            ingresses,
            api: RwLock::new(api),
            stop: AtomicBool::new(false),
            acknowledged: Mutex::default(),
            violations: Mutex::default(),
            slowest: Mutex::default(),
        });
        let numbers = 0..shared.ingresses.len() * load.clients;
        let tasks = numbers.map(|number| Arc::clone(&shared).run(number)).collect();
        Clients { shared, ledger, tasks }
    }

    /// Allows errors at the clients of a node that is about to stop.
    pub fn expect_down(&self, node: usize) {
        let node = &self.shared.nodes[node];
        node.outages.fetch_add(1, Ordering::SeqCst);
        node.down.store(true, Ordering::SeqCst);
    }

    /// Ends what [`Clients::expect_down`] allows.
    pub fn expect_up(&self, node: usize) {
        self.shared.nodes[node].down.store(false, Ordering::SeqCst);
    }

    /// Replaces the HTTP client. Waits for the requests of the former one.
    pub async fn use_client(&self, api: Api) {
        *self.shared.api.write().await = api;
    }

    /// Sends no requests until `work` has ended.
    pub async fn pause_during(&self, work: impl Future<Output = ()>) {
        let _paused = self.shared.api.write().await;
        work.await;
    }

    /// Waits until [`Load::progress`] more operations are acknowledged.
    pub async fn wait_for_progress(&self, when: &str) {
        let goal = self.acknowledged() + self.shared.load.progress;
        eventually(&format!("progress {when}"), async || {
            require(goal <= self.acknowledged(), self.violations().last())
        })
        .await;
    }

    /// The number of acknowledged operations.
    pub fn acknowledged(&self) -> usize {
        lock(&self.shared.acknowledged).len()
    }

    /// The errors that [`Clients::stop_and_audit`] would report now.
    pub fn violations(&self) -> Vec<String> {
        lock(&self.shared.violations).clone()
    }

    /// The longest request at a surviving node since the last call of this function.
    pub fn take_longest_wait(&self) -> (Duration, String) {
        std::mem::take(&mut *lock(&self.shared.slowest))
    }

    /// Waits until every client has finished its operation, then audits the responses. Panics if one is wrong, or if a
    /// request has failed at a node that should serve.
    pub async fn stop_and_audit(mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        std::mem::take(&mut self.tasks).join_all().await;
        let violations = self.violations().join("\n");
        assert!(violations.is_empty(), "requests failed:\n{violations}");

        let all = std::mem::take(&mut *lock(&self.shared.acknowledged));
        let orders = all.iter().filter(|(operation, _)| operation.kind == Kind::Order);
        let repeated = self.ledger.audit(orders.map(|(operation, result)| (operation.key.as_str(), result)));
        self.audit_counters(&all).await;
        if self.shared.load.profile != Profile::Soak {
            let calls = all.iter().filter(|(operation, _)| matches!(operation.kind, Kind::Order | Kind::Call));
            let shared = &self.shared;
            stream::iter(calls)
                .for_each_concurrent(REPEATED_AT_A_TIME, |(call, result)| async move {
                    let again = shared.operate(0, call).await;
                    assert_eq!(again.as_ref(), Ok(result), "repeated {call:?}");
                })
                .await;
        }
        println!(
            "audited {} operations; {repeated} steps ran more than once before their result was durable",
            all.len()
        );
    }

    async fn audit_counters(&self, all: &[(Operation, Value)]) {
        let mut counters: BTreeMap<&str, (Kind, Vec<Option<u64>>)> = BTreeMap::new();
        for (operation, result) in all.iter().filter(|(operation, _)| operation.kind != Kind::Order) {
            let (_, results) = counters.entry(&operation.counter).or_insert((operation.kind, Vec::new()));
            results.push(result.as_u64());
        }
        let api = self.shared.api.read().await.clone();
        for (counter, (kind, mut results)) in counters {
            let calls = results.len() as u64;
            if kind != Kind::Delayed {
                results.sort_unstable();
                let expected = Vec::from_iter((1..=calls).map(Some));
                assert_eq!(results, expected, "{counter}: a call was lost or applied twice");
            }
            let url = format!("{}/DrillCounter/{counter}/get", self.shared.ingresses[0]);
            eventually(&format!("{counter} counts {calls}"), async || {
                let total = api.post_empty(&url).await.expect_success();
                let may_follow = kind == Kind::Delayed && total.as_u64() < Some(calls);
                assert!(total == calls || may_follow, "{counter}: {total} of {calls}");
                require(total == calls, total)
            })
            .await;
        }
    }
}

impl Shared {
    /// Runs one client.
    async fn run(self: Arc<Self>, number: usize) {
        let (kinds, counters) = self.load.profile.mix();
        let mut random = StdRng::seed_from_u64(self.load.seed ^ ((number as u64) << 32));
        let mut ticks = (self.load.profile == Profile::Soak).then(|| {
            let mut ticks = tokio::time::interval(self.load.pause);
            // A client that is far behind does not catch up with a burst.
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            ticks
        });
        for serial in (1..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            let kind = kinds[serial % kinds.len()];
            let operation = Operation {
                kind,
                counter: format!("{kind:?}{}", random.random_range(0..counters)),
                key: format!("client-{number}-{serial}"),
            };
            match self.retry(number % self.nodes.len(), &operation).await {
                Ok(result) => lock(&self.acknowledged).push((operation, result)),
                Err(error) => lock(&self.violations).push(format!("{operation:?} {error}")),
            }
            match &mut ticks {
                Some(ticks) => _ = ticks.tick().await,
                None => tokio::time::sleep(self.load.pause).await,
            }
        }
    }

    /// Repeats an operation while it fails because the client's own node is down.
    async fn retry(&self, home: usize, operation: &Operation) -> Result<Value, String> {
        let node = &self.nodes[home];
        loop {
            // Waits for the end of `pause_during`, which is not the cluster's delay.
            drop(self.api.read().await);
            let outages = node.outages.load(Ordering::SeqCst);
            let started_down = node.down.load(Ordering::SeqCst);
            let from = Instant::now();
            let outcome = self.operate(home, operation).await;
            let took = from.elapsed();
            if !started_down && node.outages.load(Ordering::SeqCst) == outages {
                let mut slowest = lock(&self.slowest);
                if slowest.0 < took {
                    *slowest = (took, format!("{} {}", operation.key, operation.counter));
                }
                return outcome.map_err(|error| format!("after {took:?}: {error}"));
            }
            if outcome.is_ok() {
                return outcome;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn operate(&self, home: usize, operation: &Operation) -> Result<Value, String> {
        let Operation { kind, counter, key } = operation;
        let mut headers = vec![("idempotency-key", key.as_str())];
        let mut body = String::new();
        let path = match kind {
            Kind::Order => {
                headers.push(("content-type", "application/json"));
                body = Value::from(key.as_str()).to_string();
                "DrillOrders/process".to_owned()
            }
            Kind::Call => format!("DrillCounter/{counter}/add"),
            Kind::Nap => format!("DrillNapper/{counter}/nap"),
            Kind::Send => format!("DrillCounter/{counter}/add/send"),
            Kind::Delayed => format!("DrillCounter/{counter}/add/send?delay=1s"),
        };
        let api = self.api.read().await;
        let result = self.request(&api, home, (Method::POST, &path), &headers, body).await?;
        if *kind != Kind::Send {
            return Ok(result);
        }
        let id = result["invocationId"].as_str().unwrap_or_default();
        let attach = format!("restate/invocation/{id}/attach");
        self.request(&api, home, (Method::GET, &attach), &[], String::new()).await
    }

    async fn request(
        &self,
        api: &Api,
        home: usize,
        (method, path): (Method, &str),
        headers: &[(&str, &str)],
        body: String,
    ) -> Result<Value, String> {
        let mut node = home;
        let count = self.ingresses.len();
        loop {
            let url = format!("{}/{path}", self.ingresses[node % count]);
            let answer = api.request(method.clone(), &url, headers, body.clone()).await;
            let is_refused = answer.as_ref().is_err_and(reqwest::Error::is_connect);
            node += 1;
            // Twice around, because one node may start while another stops.
            if !is_refused || self.load.profile != Profile::Rolling || node == home + 2 * count {
                return success(answer).map_err(|error| format!("{url}: {error}"));
            }
        }
    }
}
