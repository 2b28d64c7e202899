//! Concurrency limits of scopes, and paused services, measured by the handlers that run under them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Cluster, Options};
use futures::future::join_all;
use http::Method;
use restate_sdk::prelude::*;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

const INVOCATIONS: usize = 50;
const LIMIT: usize = 3;
/// Longer than handlers keep running after the connection to their leader breaks, and shorter than a change of leader.
const HOLD: Duration = Duration::from_millis(60);

/// Counts running handlers, and the maximum so far.
#[derive(Clone, Default)]
struct Meter {
    running: Arc<AtomicUsize>,
    maximum: Arc<AtomicUsize>,
    /// Whether the handlers that wait can return.
    released: Arc<watch::Sender<bool>>,
}

/// One running handler, until its future completes or is dropped.
struct Running(Arc<AtomicUsize>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Meter {
    fn enter(&self) -> Running {
        let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
        self.maximum.fetch_max(running, Ordering::SeqCst);
        Running(self.running.clone())
    }

    fn take_maximum(&self) -> usize {
        self.maximum.swap(0, Ordering::SeqCst)
    }
}

struct Metered {
    meter: Meter,
}

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl Metered {
        #[handler]
        async fn hold(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
            let _running = self.meter.enter();
            sleep(HOLD).await;
            Ok(number)
        }

        #[handler]
        async fn wait(&self, _ctx: Context<'_>, number: u64) -> HandlerResult<u64> {
            let _running = self.meter.enter();
            let mut released = self.meter.released.subscribe();
            let _ = released.wait_for(|released| *released).await;
            Ok(number)
        }
    }
}

struct World {
    cluster: Cluster,
    meter: Meter,
}

async fn world(nodes: usize) -> World {
    world_with(nodes, Options::small()).await
}

async fn world_with(nodes: usize, options: Options) -> World {
    let meter = Meter::default();
    let service = Metered { meter: meter.clone() };
    let endpoint = Endpoint::builder().bind(service).build();

    let cluster = Cluster::start(nodes, options).await;
    cluster.register_endpoint(endpoint).await;
    for node in 0..nodes {
        let call = async || cluster.call(node, "Metered/hold", &json!(0)).await.success();
        eventually("the node knows the service", call).await;
    }
    World { cluster, meter }
}

impl World {
    async fn limit(&self, pattern: &str, limit: Option<usize>) {
        let rule = json!({"pattern": pattern, "limits": {"concurrency": limit}});
        self.change_rule(Method::PUT, rule).await;
    }

    async fn change_rule(&self, method: Method, rule: Value) {
        let rules = json!([rule]);
        self.cluster.configure(method, "/limits/rules", &rules).await;
    }

    async fn wait_until_leaders_know_rules(&self) {
        let partitions =
            "select count(distinct partition_id) as found from partition_state where applied_rule_book_version > 0";
        let all = Options::FEW_PARTITIONS.into();
        self.wait_for_count(partitions, all).await;
    }

    async fn wait_for_count(&self, query: &str, expected: u64) {
        observe::wait_for(&self.cluster, 0, query, expected).await;
    }

    async fn send(&self, node: usize, scope: &str, limit_key: &str, number: usize) -> String {
        let url =
            format!("{}/restate/scope/{scope}/send/Metered/hold?limit-key={limit_key}", self.cluster.ingress(node));
        let sent = self.cluster.api().post(&url, &json!(number)).await.expect_success();
        sent["invocationId"].as_str().unwrap().to_owned()
    }

    /// Creates a token and returns the headers of its client.
    async fn client(&self, name: &str) -> [(&'static str, String); 2] {
        let create = ["access", "token", "create", name, "--grant", "caller"];
        let created = self.cluster.tool(0, &create).await;
        assert_eq!(created.code, Some(0), "{}", created.stderr);
        let token = created.stdout.trim();
        [("content-type", "application/json".to_owned()), ("authorization", format!("Bearer {token}"))]
    }

    /// Sends a request as a client. Returns the ID of the invocation.
    async fn send_as(&self, client: &[(&'static str, String)], node: usize, number: usize) -> String {
        let url = format!("{}/Metered/hold/send", self.cluster.ingress(node));
        let headers: Vec<_> = client.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let sent = self.cluster.api().request(Method::POST, &url, &headers, json!(number).to_string());
        let sent = sent.await.unwrap().expect_success();
        sent["invocationId"].as_str().unwrap().to_owned()
    }

    async fn send_all(&self, node: usize, scope: &str) -> Vec<String> {
        join_all((0..INVOCATIONS).map(|number| self.send(node, scope, "", number))).await
    }

    async fn wait_for_all(&self, node: usize, ids: &[String]) {
        let answers = join_all(ids.iter().map(|id| self.cluster.attach(node, id))).await;
        for (number, answer) in answers.into_iter().enumerate() {
            assert_eq!(answer.expect_success(), json!(number));
        }
    }

    /// Runs invocations until the limit is in force, because leaders receive a rule shortly after the response.
    async fn wait_until_limited(&self, scope: &str, maximum: usize) {
        eventually("the limit is in force", async || {
            self.meter.take_maximum();
            let ids = self.send_all(0, scope).await;
            self.wait_for_all(0, &ids).await;
            let found = self.meter.take_maximum();
            require(found == maximum, found)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_holds_when_the_leader_is_killed() {
    let mut world = world(3).await;
    world.limit("tenant", Some(LIMIT)).await;
    world.wait_until_limited("tenant", LIMIT).await;

    let ids = world.send_all(1, "tenant").await;
    world.wait_for_all(2, &ids).await;
    assert_eq!(world.meter.take_maximum(), LIMIT, "with all nodes up");

    let partition = world.cluster.partition_of(&ids[0]).await;
    let leader = world.cluster.leader_of(partition).await.node;
    let survivor = (leader + 1) % 3;
    let ids = world.send_all(survivor, "tenant").await;
    world.cluster.kill(leader);
    world.wait_for_all(survivor, &ids).await;
    assert_eq!(world.meter.take_maximum(), LIMIT, "after the leader was killed");

    world.cluster.start_node(leader);
    world.cluster.wait_until_serving().await;
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_apply_to_scopes_and_limit_keys_and_can_change_at_runtime() {
    let mut world = world(1).await;
    world.limit("*", Some(4)).await;
    world.limit("*/*", Some(2)).await;
    world.wait_until_limited("a", 4).await;

    let mut ids = Vec::new();
    for number in 0..20 {
        ids.push(world.send(0, "b", "key", number).await);
    }
    world.wait_for_all(0, &ids).await;
    assert_eq!(world.meter.take_maximum(), 2, "for one limit key");

    // Without a scope there is no limit.
    let cluster = &world.cluster;
    let unscoped = (0..20).map(async |number| {
        let answer = cluster.call(0, "Metered/hold", &json!(number)).await;
        answer.expect_success()
    });
    join_all(unscoped).await;
    assert!(world.meter.take_maximum() > 4);

    let ids = world.send_all(0, "c").await;
    world.limit("c", Some(8)).await;
    world.wait_for_all(0, &ids).await;
    assert_eq!(world.meter.take_maximum(), 8, "a higher limit applies at once");
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_service_starts_nothing_until_it_is_resumed() {
    const WAITING: u64 = 30;
    let mut world = world(3).await;
    let service = "service:Metered";
    let pause = json!({"pattern": service, "paused": true});
    world.change_rule(Method::PATCH, pause).await;
    world.wait_until_leaders_know_rules().await;
    world.meter.take_maximum();

    let sent = (0..WAITING).map(async |number| {
        let node = usize::try_from(number).unwrap() % 3;
        let input = json!(number);
        world.cluster.send(node, "Metered/hold", &input).await
    });
    let ids = join_all(sent).await;
    let waiting = "select num_waiting as found from sys_rules";
    world.wait_for_count(waiting, WAITING).await;
    let named = "select count(*) as found from sys_invocation where waits_for_rule = 'service:Metered'";
    world.wait_for_count(named, WAITING).await;
    assert_eq!(world.meter.take_maximum(), 0, "nothing starts");

    let resume = json!({"pattern": service, "paused": false});
    world.change_rule(Method::PATCH, resume).await;
    world.wait_for_all(1, &ids).await;
    world.wait_for_count("select count(*) as found from sys_rules", 0).await;
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_has_a_limit_of_its_own_in_all_partitions() {
    let options = Options::small().with_config("access.mode = \"watch\"\n");
    let mut world = world_with(3, options).await;
    let clients = [world.client("shop").await, world.client("app").await];
    for (number, client) in clients.iter().enumerate() {
        for node in 0..3 {
            // Nodes receive new tokens shortly after the response.
            let known = "select count(*) as found from sys_invocation where client is not null and id = ";
            until("the node knows the token", async || {
                let id = world.send_as(client, node, number).await;
                world.cluster.query(0, &format!("{known}'{id}'")).await[0]["found"] == 1
            })
            .await;
        }
    }
    let rule = json!({"pattern": "client:*", "limits": {"concurrency": LIMIT}});
    world.change_rule(Method::PATCH, rule).await;
    world.wait_until_leaders_know_rules().await;
    let running = "select count(*) as found from sys_invocation where status <> 'completed'";
    world.wait_for_count(running, 0).await;
    world.meter.take_maximum();

    for clients in [&clients[..1], &clients[..]] {
        let sent = (0..INVOCATIONS).map(async |number| {
            let client = &clients[number % clients.len()];
            world.send_as(client, number % 3, number).await
        });
        let ids = join_all(sent).await;
        world.wait_for_all(1, &ids).await;
        let maximum = world.meter.take_maximum();
        let limits = LIMIT * (clients.len() - 1)..=LIMIT * clients.len();
        assert!(limits.contains(&maximum), "{maximum} for {} clients", clients.len());
    }
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_that_run_already_count_toward_a_new_limit_of_their_service() {
    const RUNNING: usize = 8;
    let mut world = world(3).await;
    let send = async |number: usize| {
        let input = json!(number);
        world.cluster.send(number % 3, "Metered/wait", &input).await
    };
    let ids = join_all((0..RUNNING).map(&send)).await;
    let running = "select count(*) as found from sys_invocation where status = 'running'";
    world.wait_for_count(running, RUNNING as u64).await;
    let rule = json!({"pattern": "service:Metered", "limits": {"concurrency": RUNNING}});
    world.change_rule(Method::PATCH, rule).await;
    let counted = "select num_running as found from sys_rules";
    world.wait_for_count(counted, RUNNING as u64).await;
    let more = join_all((0..LIMIT).map(&send)).await;
    let waiting = "select num_waiting as found from sys_rules";
    world.wait_for_count(waiting, LIMIT as u64).await;
    assert_eq!(world.meter.take_maximum(), RUNNING);

    // Cancelled invocations do not wait for a free place.
    for id in &more {
        world.cluster.operate(0, id, "cancel").await.expect_success();
    }
    world.wait_for_count(waiting, 0).await;
    world.meter.released.send_replace(true);
    for id in &ids {
        world.cluster.attach(1, id).await.expect_success();
    }
    assert_eq!(world.meter.take_maximum(), 0, "a cancelled invocation ran");
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_a_service_holds_in_all_partitions_when_the_keeper_is_killed() {
    let mut world = world(3).await;
    let rule = json!({"pattern": "service:Metered", "limits": {"concurrency": LIMIT}});
    world.change_rule(Method::PATCH, rule).await;
    world.wait_until_leaders_know_rules().await;
    world.meter.take_maximum();

    let keeper = world.cluster.leader_of(0).await.node;
    let survivors = [(keeper + 1) % 3, (keeper + 2) % 3];
    let sent = (0..INVOCATIONS).map(async |number| {
        let input = json!(number);
        let node = survivors[number % 2];
        world.cluster.send(node, "Metered/hold", &input).await
    });
    let ids = join_all(sent).await;
    world.cluster.attach(survivors[0], &ids[0]).await;
    world.cluster.kill(keeper);
    world.wait_for_all(survivors[0], &ids).await;
    assert_eq!(world.meter.take_maximum(), LIMIT);

    world.cluster.start_node(keeper);
    world.cluster.wait_until_serving().await;
    world.cluster.assert_running();
}
