//! What the scheduler promises to clients and tenants, with default options.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use abide_test_cluster::observe::{all_nodes_lead, eventually, metric, require, until};
use abide_test_cluster::scripted::{Ending, Script, ScriptedEndpoint};
use abide_test_cluster::{Cluster, Options};
use abide_types::{InvocationId, partition_of};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use http::Method;
use restate_sdk::prelude::*;
use serde_json::json;
use tokio::net::TcpListener;

use crate::backlog::wait_for;

/// The slots of each node in a [`Routing`].
const SLOTS: usize = 128;

/// The tenant of each attempt of `deliver`.
#[derive(Clone, Default)]
struct Job(Arc<Mutex<Vec<String>>>);

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl Job {
        #[handler]
        async fn walk(&self, ctx: Context<'_>, depth: u64) -> HandlerResult<u64> {
            let Some(below) = depth.checked_sub(1) else {
                return Ok(0);
            };
            Ok(1 + ctx.service_client::<JobClient>().walk(below).call().await?)
        }

        /// Always fails for the tenant `broken`, and once for the others.
        #[handler]
        async fn deliver(&self, _ctx: Context<'_>, tenant: String) -> HandlerResult<()> {
            let mut attempts = self.0.lock().unwrap();
            let fails = tenant == "broken" || !attempts.contains(&tenant);
            attempts.push(tenant);
            if fails { Err(std::io::Error::other("no connection").into()) } else { Ok(()) }
        }
    }

    pub(super) struct Stock;

    #[object]
    impl Stock {
        #[handler]
        async fn reserve(&self, ctx: ObjectContext<'_>, millis: u64) -> HandlerResult<()> {
            Ok(ctx.sleep(Duration::from_millis(millis)).await?)
        }
    }
}

async fn start(partitions: u16) -> (Cluster, Job) {
    start_nodes(1, partitions, "").await
}

async fn start_nodes(nodes: usize, partitions: u16, config: &str) -> (Cluster, Job) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}", listener.local_addr().unwrap());
    let job = Job::default();
    let endpoint = Endpoint::builder().bind(job.clone()).bind(services::Stock);
    tokio::spawn(HttpServer::new(endpoint.build()).serve(listener));
    let options = Options {
        partitions: Some(partitions),
        config: "default-retry-policy = { initial-interval = \"10ms\", max-interval = \"10ms\" }\n\
                 worker.invoker.inactivity-timeout = \"1h\"\n"
            .to_owned()
            + config,
        ..Options::small()
    };
    let cluster = Cluster::start(nodes, options).await;
    cluster.register(&uri).await;
    // A new cluster enables rules, the backlog and refusals shortly after it starts.
    limit(&cluster, "unused").await;
    (cluster, job)
}

/// Lets one attempt of a subject run at a time.
async fn limit(cluster: &Cluster, pattern: &str) {
    let url = format!("{}/limits/rules?force=true", cluster.admin(0));
    let rules = [pattern, "service:Unused"].map(|pattern| json!({"pattern": pattern, "limits": {"concurrency": 1}}));
    eventually("the rule is set", async || {
        let headers = [("content-type", "application/json")];
        let set = cluster.api().request(Method::PATCH, &url, &headers, json!(rules).to_string());
        let set = set.await.map_err(|error| error.to_string())?;
        require(set.status.is_success(), set.text())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_is_accepted_whole() {
    let (cluster, _) = start(2).await;
    let call = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(2 * number)).await;
        let target = format!("Stock/{}/reserve", number % 10);
        cluster.call(0, &target, &json!(50)).await.expect_status(200);
    };
    join_all((0..900).map(call)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_thousand_calls_at_once_are_accepted_whole() {
    let (cluster, _) = start_nodes(3, 3, "").await;
    let call = async |number: usize| {
        let target = format!("Stock/{}/reserve", number % 100);
        cluster.call(number % 3, &target, &json!(0)).await.expect_status(200);
    };
    join_all((0..3000).map(call)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_key_refuses_its_own_calls_of_any_size_and_no_others() {
    let (cluster, _) = start(1).await;
    let holder = cluster.send(0, "Stock/stuck/reserve", &json!(3_600_000)).await;
    let url = format!("{}/Stock/stuck/reserve", cluster.ingress(0));
    let call = async |padding: usize| {
        let headers = [("content-type", "application/json")];
        let body = " ".repeat(padding) + "0";
        let answer = cluster.api().request(Method::POST, &url, &headers, body);
        answer.await.unwrap()
    };
    let queued = "select count(*) > 512 as found from sys_invocation where status = 'pending'";
    let mut calls: FuturesUnordered<_> = (0..600).map(|_| call(0)).collect();
    tokio::select! {
        answer = calls.next() => panic!("a call did not wait: {}", answer.unwrap().text()),
        () = wait_for(&cluster, 0, queued, json!(true)) => drop(calls),
    }
    for padding in [0, 200_000] {
        let refused = eventually("a refusal", async || {
            // The client leaves if its call is accepted.
            let answer = tokio::time::timeout(Duration::from_secs(1), call(padding)).await;
            answer.map_err(|error| error.to_string())
        })
        .await;
        assert!(refused.expect_status(429).headers.contains_key("retry-after"));
        assert!(refused.text().contains("too many calls wait for this key"));
    }
    let other = async |_| cluster.call(0, "Stock/other/reserve", &json!(100)).await;
    for answer in join_all((0..5).map(other)).await {
        answer.expect_status(200);
    }
    cluster.send(0, "Stock/stuck/reserve", &json!(0)).await;
    let metrics = format!("http://{}/metrics", cluster.node_address(0));
    let metrics = cluster.api().get(&metrics).await.text();
    let refused = |line: &&str| line.starts_with("abide_calls_refused_total") && line.contains("\"key\"");
    assert!(!metrics.lines().find(refused).unwrap().ends_with(" 0"));
    cluster.operate(0, &holder, "kill").await;
    let open = "select count(*) as found from sys_invocation where status != 'completed'";
    wait_for(&cluster, 0, open, json!(0)).await;
    cluster.call(0, "Stock/stuck/reserve", &json!(0)).await.expect_status(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_wait_behind_those_of_another_scope() {
    let (cluster, job) = start(1).await;
    let send = async |tenant: &str| {
        let target = format!("restate/scope/{tenant}/send/Job/deliver");
        cluster.call(0, &target, &json!(tenant)).await.expect_success();
    };
    join_all((0..400).map(|_| send("broken"))).await;
    let late = "select count(*) > 390 as found from sys_invocation where blocked_by = 'retry-budget'";
    wait_for(&cluster, 0, late, json!(true)).await;
    send("other").await;
    let between = eventually("the retry", async || {
        let attempts = job.0.lock().unwrap();
        let parts: Vec<_> = attempts.split(|tenant| tenant == "other").collect();
        require(parts.len() == 3, "no second attempt").map(|()| parts[1].len())
    })
    .await;
    assert!(between < 100, "{between} retries came first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_that_awaits_its_child_gives_up_its_place() {
    let (cluster, _) = start(2).await;
    limit(&cluster, "service:Job").await;
    let known = "select count(*) as found from sys_rules where pattern = 'service:Job'";
    wait_for(&cluster, 0, known, json!(1)).await;
    let walk = async |_| cluster.call(0, "Job/walk", &json!(2)).await.expect_success();
    assert_eq!(join_all((0..3).map(walk)).await, [2; 3].map(|value| json!(value)));
}

/// Three nodes that all lead, and a handler that never ends.
struct Routing {
    cluster: Cluster,
    hanging: ScriptedEndpoint,
}

impl Routing {
    async fn start() -> Self {
        let (cluster, _) = start_nodes(3, 6, &format!("worker.invoker.concurrent-invocations-limit = {SLOTS}")).await;
        let scripts = [("hold".to_owned(), Script::send([]).then(Ending::Hang))];
        let hanging = ScriptedEndpoint::start("Slot", scripts.into()).await.unwrap();
        cluster.register(&hanging.uri()).await;
        all_nodes_lead(&cluster).await;
        Self { cluster, hanging }
    }

    /// Holds a little more than half of the first node's slots, which makes it busy on a machine of any speed.
    async fn occupy(&self) {
        let slots =
            async |what: &str| metric(&self.cluster, 0, &format!("restate_invoker_concurrency_slots_{what}")).await;
        eventually("the first node is busy", async || {
            let used = (slots("acquired").await - slots("released").await) as usize;
            let missing = (SLOTS * 5 / 8).saturating_sub(used);
            let attempts = self.hanging.attempts() + missing;
            let input = json!(0);
            join_all((0..missing).map(|_| self.cluster.send(0, "Slot/hold", &input))).await;
            until("the handlers run", async || attempts <= self.hanging.attempts()).await;
            require(used > SLOTS / 2, used)
        })
        .await;
    }

    /// How many invocations the first node has passed to a `local` or a `remote` leader.
    async fn routed(&self, leader: &str) -> u32 {
        let url = format!("http://{}/metrics", self.cluster.node_address(0));
        let metrics = self.cluster.api().get(&url).await.text();
        let label = format!("leader=\"{leader}\"");
        let line =
            metrics.lines().find(|line| line.starts_with("abide_invocations_routed_total") && line.contains(&label));
        line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_forwards_no_call_until_half_of_its_slots_are_held() {
    let routing = Routing::start().await;
    let forwarded = async |target: &str| {
        let before = routing.routed("remote").await;
        for _ in 0..300 {
            routing.cluster.call(0, target, &json!(0)).await.expect_success();
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        routing.routed("remote").await - before
    };
    // The leaders of a new cluster can still move, and take calls and held slots with them.
    eventually("all calls stay local", async || {
        let count = forwarded("Job/walk").await;
        require(count == 0, count)
    })
    .await;
    eventually("sends at the same pace reach other nodes", async || {
        routing.occupy().await;
        let count = forwarded("Job/walk/send").await;
        require(count > 150, count)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_key_stay_on_their_node_unless_it_has_too_many() {
    let routing = Routing::start().await;
    let cluster = &routing.cluster;
    // The share of some calls through the first nodes that each node has received and led.
    let shares = async |nodes: usize| {
        let client = async |number: usize| {
            let url = cluster.ingress(number % nodes);
            let mut ids = Vec::new();
            for _ in 0..20 {
                let answer = cluster.api().post(&format!("{url}/Job/walk"), &json!(0)).await;
                let id = answer.expect_status(200).headers["x-restate-id"].to_str();
                ids.push((number % nodes, id.unwrap().parse::<InvocationId>().unwrap()));
            }
            ids
        };
        let calls = join_all((0..30).map(client)).await.concat();
        let stats = format!("{}/api/v1/cluster/stats", cluster.admin(0));
        let stats = cluster.api().get(&stats).await.json();
        let mut shares = [[0.0; 3]; 3];
        for (through, id) in &calls {
            let partition = usize::from(partition_of(id.partition_key(), 6).0);
            let leader = &stats["partitions"][partition]["leader_name"];
            let leader = (0..3).position(|node| leader == cluster.name(node));
            shares[*through][leader.unwrap()] += 1.0 / calls.len() as f64;
        }
        shares
    };
    eventually("even load stays local", async || {
        routing.occupy().await;
        let shares = shares(3).await;
        require((0..3).map(|node| shares[node][node]).sum::<f64>() > 0.9, shares)
    })
    .await;
    eventually("load through one node spreads", async || {
        routing.occupy().await;
        let [shares, ..] = shares(1).await;
        require(shares.iter().all(|share| *share > 0.25), shares)
    })
    .await;
    assert!(routing.routed("local").await > 150);
    assert!(routing.routed("remote").await > 300);
}
