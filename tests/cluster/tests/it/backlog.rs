//! More waiting invocations than a leader keeps in memory, and more calls than a cluster can complete.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(crate) use abide_test_cluster::observe::wait_for;
use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Cluster, Options, success};
use futures::{StreamExt as _, stream};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::json;

/// Several windows of one partition.
const WAITING: u64 = 700;

#[derive(Clone, Default)]
struct Shop {
    is_open: Arc<AtomicBool>,
    charged: Arc<Mutex<Vec<u64>>>,
}

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl Shop {
        #[handler]
        async fn charge(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<()> {
            if !self.is_open.load(Ordering::SeqCst) {
                return Err(std::io::Error::other("the bank is down").into());
            }
            self.charged.lock().unwrap().push(number);
            Ok(())
        }

        #[handler]
        async fn greet(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
            Ok(number)
        }
    }

    pub(super) struct Till;

    #[object]
    impl Till {
        /// Counts its calls, at most 20 in a second.
        #[handler]
        async fn pay(&self, ctx: ObjectContext<'_>, amount: u64) -> HandlerResult<u64> {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let sum = ctx.get::<u64>("sum").await?.unwrap_or(0) + amount;
            ctx.set("sum", sum);
            Ok(sum)
        }
    }
}

async fn start() -> (Cluster, Shop) {
    let shop = Shop::default();
    let endpoint = Endpoint::builder().bind(shop.clone());
    let endpoint = endpoint.bind(services::Till).build();

    let config = "default-retry-policy = { initial-interval = \"10ms\", max-interval = \"10ms\" }\n\
                 worker.invoker.failing-retries-per-second = 10\n\
                 worker.invoker.waiting-calls-limit = 8";
    let options = Options::small().with_partitions(1).with_config(config);
    let cluster = Cluster::start(3, options).await;
    cluster.register_endpoint(endpoint).await;
    // A new cluster enables rules and the backlog shortly after it starts.
    pause(&cluster, 0, false).await;
    (cluster, shop)
}

async fn pause(cluster: &Cluster, node: usize, paused: bool) {
    let url = format!("{}/limits/rules", cluster.admin(node));
    let body = json!([{"pattern": "service:Shop/charge", "paused": paused}]);
    eventually("the rule is changed", async || success(cluster.api().json(Method::PATCH, &url, &body).await)).await;
}

async fn send_all(cluster: &Cluster) {
    let send = async |number| cluster.send(0, "Shop/charge", &json!(number)).await;
    let sent = stream::iter(0..WAITING).map(send).buffered(32);
    let ids: BTreeSet<String> = sent.collect().await;
    assert_eq!(ids.len() as u64, WAITING, "each call has its own id");
    let stored = "select count(distinct id) as found from sys_invocation";
    wait_for(cluster, 0, stored, json!(WAITING)).await;
}

/// Waits until most invocations have left the leader's memory, kills it, and returns another node.
async fn kill_leader(cluster: &mut Cluster) -> usize {
    let leader = cluster.leader_of(0).await.node;
    let url = format!("http://{}/metrics", cluster.node_address(leader));
    eventually("invocations wait on disk", async || {
        let metrics = cluster.api().get(&url).await.text();
        let line = metrics.lines().find(|line| line.starts_with("abide_invocations_on_disk"));
        let count = line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        require(count > Some(WAITING / 2), line)
    })
    .await;
    cluster.kill(leader);
    (leader + 1) % 3
}

async fn assert_all_charged_once(cluster: &Cluster, node: usize, shop: &Shop) {
    let unfinished = "select count(*) as found from sys_invocation where status != 'completed'";
    wait_for(cluster, node, unfinished, json!(0)).await;
    let mut charged = shop.charged.lock().unwrap().clone();
    charged.sort_unstable();
    assert_eq!(charged, Vec::from_iter(0..WAITING));
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_wait_on_disk_and_complete_after_a_failover() {
    let (mut cluster, shop) = start().await;
    send_all(&cluster).await;
    let limited = format!(
        "select count(*) > {WAITING} - 10 as found from sys_invocation \
         where status = 'backing-off' and retries_limited and last_failure like '%the bank is down%'"
    );
    wait_for(&cluster, 0, &limited, json!(true)).await;
    let node = kill_leader(&mut cluster).await;
    let greeted = cluster.call(node, "Shop/greet", &json!(7)).await;
    assert_eq!(greeted.expect_success(), json!(7));
    wait_for(&cluster, node, &limited, json!(true)).await;
    shop.is_open.store(true, Ordering::SeqCst);
    assert_all_charged_once(&cluster, node, &shop).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_invocations_wait_on_disk_and_complete_after_a_failover() {
    let (mut cluster, shop) = start().await;
    pause(&cluster, 0, true).await;
    send_all(&cluster).await;
    let held = "select count(*) as found from sys_invocation where waits_for_rule = 'service:Shop/charge'";
    wait_for(&cluster, 0, held, json!(WAITING)).await;
    shop.is_open.store(true, Ordering::SeqCst);
    let node = kill_leader(&mut cluster).await;
    let waiting = "select num_waiting as found from sys_rules";
    wait_for(&cluster, node, waiting, json!(WAITING)).await;
    assert!(shop.charged.lock().unwrap().is_empty());
    pause(&cluster, node, false).await;
    assert_all_charged_once(&cluster, node, &shop).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_an_overloaded_key_are_refused_and_have_no_effect() {
    let (cluster, _) = start().await;
    let pay = async |key: &str, amount: u64| {
        let target = format!("Till/{key}/pay");
        cluster.call(0, &target, &json!(amount)).await
    };
    let is_refused = AtomicBool::new(false);
    let caller = async || {
        let mut paid = 0;
        while !is_refused.load(Ordering::SeqCst) {
            let answer = pay("busy", 1).await;
            if answer.status.as_u16() != 429 {
                answer.expect_success();
                paid += 1;
            } else if !is_refused.swap(true, Ordering::SeqCst) {
                assert!(answer.headers.contains_key("retry-after"));
                pay("quiet", 0).await.expect_success();
            }
        }
        paid
    };
    let paid = futures::future::join_all((0..40).map(|_| caller())).await;
    let sum = pay("busy", 0).await.expect_success();
    assert_eq!(sum, json!(paid.into_iter().sum::<u64>()));
}
