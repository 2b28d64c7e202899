//! The handlers that drills call: counters, and orders whose steps a [`Ledger`] records.
//!
//! They run in the test's process, so that the ledger survives when nodes are killed. Start at [`register`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use restate_sdk::prelude::*;
use serde_json::Value;

use crate::api::success;
use crate::cluster::Cluster;
use crate::observe::eventually;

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
        lock(&self.tokens).entry(format!("{order}/{step}")).or_default().push(token);
        token
    }

    fn confirm(&self, order: &str, step: &str, token: u64) {
        let mut confirmed = lock(&self.confirmed);
        let results = confirmed.entry(format!("{order}/{step}")).or_default();
        results.insert(token);
    }

    /// Panics if a recorded step ran again and got another result, or if the result of an order has a token that its
    /// step did not return. Returns how many steps ran again because their first result was not durable.
    pub(crate) fn audit<'a>(&self, orders: impl Iterator<Item = (&'a str, &'a Value)>) -> usize {
        for (step, results) in lock(&self.confirmed).iter() {
            assert_eq!(results.len(), 1, "{step} was recorded as {results:?}");
        }
        let all_runs = lock(&self.tokens);
        let mut repeated = 0;
        for (order, result) in orders {
            let tokens: [u64; STEPS.len()] = serde_json::from_value(result.clone()).expect("a token for each step");
            for (step, token) in STEPS.iter().zip(tokens) {
                // Tokens are unique, so this also proves that none was returned twice.
                let runs = &all_runs[&format!("{order}/{step}")];
                assert!(runs.contains(&token), "{order}/{step}: {token} is not among {runs:?}");
                repeated += runs.len() - 1;
            }
        }
        repeated
    }
}

/// Locks a mutex, also after a failed assertion in another task.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct DrillOrders {
    ledger: Ledger,
}

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl DrillOrders {
        #[handler]
        async fn process(&self, ctx: Context<'_>, order: String) -> HandlerResult<Json<Vec<u64>>> {
            let mut tokens = Vec::new();
            for step in STEPS {
                let ledger = self.ledger.clone();
                let name = order.clone();
                let token = ctx.run(move || async move { Ok(ledger.record(&name, step)) }).name(step).await?;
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
            let count = ctx.object_client::<DrillCounterClient>(ctx.key()).add().call().await?;
            Ok(count)
        }
    }
}

struct DrillNapper;

struct DrillCounter;

/// Serves the handlers and registers them.
pub async fn register(cluster: &Cluster) -> Ledger {
    let ledger = Ledger::default();
    cluster.register_endpoint(endpoint(&ledger)).await;
    ledger
}

/// The handlers.
pub fn endpoint(ledger: &Ledger) -> Endpoint {
    let ledger = ledger.clone();
    let orders = Endpoint::builder().bind(DrillOrders { ledger });
    orders.bind(DrillCounter).bind(DrillNapper).build()
}

/// Increments a counter for the `number`th time, and returns its value. Retries with the same idempotency key, because
/// the node may not know the service yet, and leaders change.
pub async fn add(cluster: &Cluster, node: usize, counter: &str, number: u64) -> u64 {
    let url = format!("{}/DrillCounter/{counter}/add", cluster.ingress(node));
    let key = format!("{counter}-{number}");
    let headers = [("idempotency-key", key.as_str())];
    let count = eventually(&url, async || success(cluster.api().request(Method::POST, &url, &headers, "").await));
    count.await.as_u64().expect("a counter returns a number")
}

/// The value of a counter.
pub async fn count(cluster: &Cluster, node: usize, counter: &str) -> u64 {
    let url = format!("{}/DrillCounter/{counter}/get", cluster.ingress(node));
    let count = cluster.api().post_empty(&url).await.expect_success();
    count.as_u64().expect("a counter returns a number")
}

/// Waits until a node knows the handlers.
pub async fn wait_until_known(cluster: &Cluster, node: usize) {
    let url = format!("{}/DrillCounter/unused/get", cluster.ingress(node));
    eventually(&url, async || cluster.api().post_empty(&url).await.success()).await;
}
