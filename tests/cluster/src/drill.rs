//! Steady load from clients that record every response, and the audit of the responses.
//!
//! Each operation has an idempotency key, and the client retries with that key until it gets a result. The audit then
//! checks that a counter returned 1, 2, 3 and so on, each once; that the results of a handler come from steps that ran
//! for it, and never change once they are recorded; and that a request with a known key returns the same result. Start at [`Clients`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::api::Api;

/// The number of counters that the clients use.
const COUNTERS: u64 = 48;
/// Requests that the audit repeats concurrently. There are thousands.
const REPEATED_AT_A_TIME: usize = 16;
/// How long the napper sleeps.
const NAP: Duration = Duration::from_millis(100);
/// The names of the steps of an order.
const STEPS: [&str; 3] = ["one", "two", "three"];

/// Records each execution of a step, outside of the cluster.
#[derive(Clone, Default)]
pub struct Ledger {
    tokens: Arc<Mutex<BTreeMap<String, Vec<u64>>>>,
    /// The results that the cluster has confirmed to the handler, in any attempt.
    confirmed: Arc<Mutex<BTreeMap<String, BTreeSet<u64>>>>,
    next: Arc<AtomicU64>,
}

impl Ledger {
    /// Records that a step of an order ran, and returns a token for this execution.
    fn record(&self, order: &str, step: &str) -> u64 {
        let token = self.next.fetch_add(1, Ordering::Relaxed);
        lock(&self.tokens)
            .entry(format!("{order}/{step}"))
            .or_default()
            .push(token);
        token
    }

    fn confirm(&self, order: &str, step: &str, token: u64) {
        let mut confirmed = lock(&self.confirmed);
        let results = confirmed.entry(format!("{order}/{step}")).or_default();
        results.insert(token);
    }

    /// Panics if a recorded step ran again and got another result.
    fn audit(&self) {
        for (step, results) in lock(&self.confirmed).iter() {
            assert_eq!(results.len(), 1, "{step} was recorded as {results:?}");
        }
    }

    fn runs(&self, order: &str, step: &str) -> Vec<u64> {
        let tokens = lock(&self.tokens);
        tokens
            .get(&format!("{order}/{step}"))
            .cloned()
            .unwrap_or_default()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct DrillOrders {
    ledger: Ledger,
}

#[allow(
    missing_docs,
    reason = "the SDK's macros generate methods without documentation"
)]
mod services {
    use super::*;

    #[service]
    impl DrillOrders {
        #[handler]
        async fn process(&self, ctx: Context<'_>, order: String) -> HandlerResult<Json<Vec<u64>>> {
            let mut tokens = Vec::new();
            for step in STEPS {
                let (ledger, name) = (self.ledger.clone(), order.clone());
                let token = ctx
                    .run(move || async move { Ok(ledger.record(&name, step)) })
                    .name(step)
                    .await?;
                self.ledger.confirm(&order, step, token);
                tokens.push(token);
            }
            Ok(Json(tokens))
        }
    }

    #[object]
    impl DrillCounter {
        #[handler]
        async fn add(&self, ctx: ObjectContext<'_>) -> HandlerResult<u64> {
            let count = ctx.get::<u64>("count").await?.unwrap_or(0) + 1;
            ctx.set("count", count);
            Ok(count)
        }

        #[handler]
        async fn get(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<u64> {
            Ok(ctx.get::<u64>("count").await?.unwrap_or(0))
        }
    }

    #[object]
    impl DrillNapper {
        /// Sleeps, then adds to the counter with the same key.
        #[handler]
        async fn nap(&self, ctx: ObjectContext<'_>) -> HandlerResult<u64> {
            ctx.sleep(NAP).await?;
            let count = ctx
                .object_client::<DrillCounterClient>(ctx.key())
                .add()
                .call()
                .await?;
            Ok(count)
        }
    }
}

struct DrillNapper;

struct DrillCounter;

/// Serves the drill's handlers in this process, so that the ledger survives when nodes are killed.
pub async fn serve(ledger: Ledger) -> std::io::Result<String> {
    serve_at(ledger, "127.0.0.1").await
}

/// Like [`serve`], at another address of this machine.
pub async fn serve_at(ledger: Ledger, host: &str) -> std::io::Result<String> {
    let listener = TcpListener::bind((host, 0)).await?;
    let uri = format!("http://{}", listener.local_addr()?);
    let endpoint = Endpoint::builder()
        .bind(DrillOrders { ledger })
        .bind(DrillCounter)
        .bind(DrillNapper)
        .build();
    tokio::spawn(HttpServer::new(endpoint).serve(listener));
    Ok(uri)
}

/// Whether the test expects a node to serve.
#[derive(Default)]
struct NodeState {
    down: AtomicBool,
    outages: AtomicU64,
}

/// An acknowledged operation.
struct Acknowledged {
    operation: String,
    path: String,
    answer: Value,
}

struct Shared {
    ingresses: Vec<String>,
    nodes: Vec<NodeState>,
    api: Api,
    stop: AtomicBool,
    pause: Duration,
    acknowledged: Mutex<Vec<Acknowledged>>,
    violations: Mutex<Vec<String>>,
    slowest: Mutex<(Duration, String)>,
}

/// Clients at every ingress; see the module documentation.
pub struct Clients {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

impl Clients {
    /// Starts `clients_per_ingress` clients at each ingress. Each waits for `pause` between operations.
    pub fn start(ingresses: Vec<String>, clients_per_ingress: usize, pause: Duration) -> Clients {
        let api = Api::new(Duration::from_secs(30));
        Clients::start_with(api, ingresses, clients_per_ingress, pause)
    }

    /// Like [`Clients::start`], with another HTTP client.
    pub fn start_with(
        api: Api,
        ingresses: Vec<String>,
        clients_per_ingress: usize,
        pause: Duration,
    ) -> Clients {
        let shared = Arc::new(Shared {
            nodes: ingresses.iter().map(|_| NodeState::default()).collect(),
            ingresses,
            api,
            stop: AtomicBool::new(false),
            pause,
            acknowledged: Mutex::default(),
            violations: Mutex::default(),
            slowest: Mutex::default(),
        });
        let tasks = (0..shared.ingresses.len() * clients_per_ingress)
            .map(|number| tokio::spawn(client(Arc::clone(&shared), number)))
            .collect();
        Clients { shared, tasks }
    }

    /// Allows errors at the clients of a node that is about to stop.
    pub fn expect_down(&self, node: usize) {
        self.shared.nodes[node]
            .outages
            .fetch_add(1, Ordering::SeqCst);
        self.shared.nodes[node].down.store(true, Ordering::SeqCst);
    }

    /// Ends what [`Clients::expect_down`] allows.
    pub fn expect_up(&self, node: usize) {
        self.shared.nodes[node].down.store(false, Ordering::SeqCst);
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

    /// Waits until every client has finished its operation, then audits the responses. Panics if one is wrong.
    pub async fn stop_and_audit(mut self, ledger: &Ledger) {
        self.shared.stop.store(true, Ordering::SeqCst);
        for task in self.tasks.drain(..) {
            task.await.expect("a client does not panic");
        }
        let violations = lock(&self.shared.violations).join("\n");
        assert!(
            violations.is_empty(),
            "clients of surviving nodes saw errors:\n{violations}"
        );
        ledger.audit();
        self.audit_counters().await;
        let repeated = self.audit_orders(ledger).await;
        println!(
            "audited {} operations; {repeated} steps ran more than once before their result was durable",
            self.acknowledged()
        );
    }

    async fn audit_counters(&self) {
        let mut answers: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for acknowledged in lock(&self.shared.acknowledged).iter() {
            if acknowledged.path.starts_with("DrillCounter/") {
                let count = acknowledged
                    .answer
                    .as_u64()
                    .expect("a counter answers with a number");
                answers
                    .entry(acknowledged.path.clone())
                    .or_default()
                    .push(count);
            }
        }
        for (path, mut counts) in answers {
            counts.sort_unstable();
            let expected: Vec<u64> = (1..=counts.len() as u64).collect();
            assert_eq!(
                counts, expected,
                "{path}: an addition was lost or applied twice"
            );
            let get = path.replace("/add", "/get");
            let url = format!("{}/{get}", self.shared.ingresses[0]);
            let total = self.shared.api.post_empty(&url).await.expect_success();
            assert_eq!(total, Value::from(counts.len()), "{get}");
        }
    }

    /// Returns how many steps ran again because their first result was not durable.
    async fn audit_orders(&self, ledger: &Ledger) -> usize {
        let orders: Vec<(String, Value)> = lock(&self.shared.acknowledged)
            .iter()
            .filter(|one| one.path.starts_with("DrillOrders/"))
            .map(|one| (one.operation.clone(), one.answer.clone()))
            .collect();
        let mut repeated = 0;
        let mut seen = BTreeSet::new();
        for (order, answer) in &orders {
            let tokens: Vec<u64> = serde_json::from_value(answer.clone()).expect("three tokens");
            assert_eq!(tokens.len(), STEPS.len(), "{order}");
            for (step, token) in STEPS.iter().zip(&tokens) {
                let runs = ledger.runs(order, step);
                assert!(
                    runs.contains(token),
                    "{order}/{step}: {token} is not among {runs:?}"
                );
                assert!(
                    seen.insert(*token),
                    "{order}/{step}: {token} was returned twice"
                );
                repeated += runs.len() - 1;
            }
        }
        stream::iter(orders)
            .for_each_concurrent(REPEATED_AT_A_TIME, |(order, answer)| async move {
                let again = operate(&self.shared, 0, "DrillOrders/process", &order).await;
                assert_eq!(again.expect("repeat a finished request"), answer, "{order}");
            })
            .await;
        repeated
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

async fn client(shared: Arc<Shared>, number: usize) {
    let home = number % shared.ingresses.len();
    let mut serial = 0u64;
    while !shared.stop.load(Ordering::SeqCst) {
        serial += 1;
        let operation = format!("client-{number}-{serial}");
        let path = if serial.is_multiple_of(3) {
            "DrillOrders/process".to_owned()
        } else {
            format!(
                "DrillCounter/c{}/add",
                (serial * 31 + number as u64 * 17) % COUNTERS
            )
        };
        let answer = retry(&shared, home, &path, &operation).await;
        lock(&shared.acknowledged).push(Acknowledged {
            operation,
            path,
            answer,
        });
        tokio::time::sleep(shared.pause).await;
    }
}

/// Retries an operation until it succeeds. An error is a violation unless the client's own node is down.
async fn retry(shared: &Shared, home: usize, path: &str, operation: &str) -> Value {
    let state = &shared.nodes[home];
    loop {
        let outages = state.outages.load(Ordering::SeqCst);
        let started_down = state.down.load(Ordering::SeqCst);
        let from = Instant::now();
        let outcome = operate(shared, home, path, operation).await;
        let excused = started_down || state.outages.load(Ordering::SeqCst) != outages;
        if !excused {
            let mut slowest = lock(&shared.slowest);
            if from.elapsed() > slowest.0 {
                *slowest = (from.elapsed(), format!("{operation} {path}"));
            }
        }
        match outcome {
            Ok(answer) => return answer,
            Err(error) if !excused => {
                let waited = from.elapsed();
                lock(&shared.violations)
                    .push(format!("{operation} {path} after {waited:?}: {error}"));
            }
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn operate(
    shared: &Shared,
    node: usize,
    path: &str,
    operation: &str,
) -> Result<Value, String> {
    let url = format!("{}/{path}", shared.ingresses[node]);
    let mut headers = vec![("idempotency-key", operation)];
    let mut body = String::new();
    if path.starts_with("DrillOrders/") {
        headers.push(("content-type", "application/json"));
        body = Value::from(operation).to_string();
    }
    let answer = shared
        .api
        .request(Method::POST, &url, &headers, body)
        .await
        .map_err(|error| format!("{error:?}"))?;
    if answer.status.is_success() {
        return Ok(answer.json());
    }
    Err(format!("{}: {}", answer.status, answer.text()))
}
