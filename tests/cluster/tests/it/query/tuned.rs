//! Random queries and lists return the same with the indexes of real leaders as with a plain scan, also while
//! invocations expire, after a failover, and with the token of a tenant.

use std::time::Duration;

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Api, Certificates, Cluster, Language, Options, Services};
use futures::{StreamExt as _, stream};
use http::Method;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::abide::tokens::require_tokens;

const SEED: u64 = 1;
const CALLS: usize = 2400;
/// That of the object. Its calls expire at the pace at which they were made.
const RETENTION: &str = "6s";
const COMPARISONS_MIN: usize = 20;

const CONDITIONS: [&str; 9] = [
    "true",
    "target_service_name = 'RustStore'",
    "target_handler_name = 'echo'",
    "target = 'RustStore/k7/add'",
    "status = 'completed'",
    "status != 'completed'",
    "completion_result = 'failure'",
    "completion_failure like '%7'",
    "scope = 'acme'",
];
const ORDERS: [&str; 7] = [
    "created_at desc",
    "created_at",
    "modified_at desc",
    "completed_at desc nulls last",
    "completed_at - created_at desc",
    "greatest(created_at, scheduled_start_at)",
    "completed_at - coalesce(scheduled_start_at, created_at) desc nulls last",
];
/// Neither a condition nor an order can be moved below a limit.
const PLAIN: &str = "(select id, target, target_service_name, target_handler_name, scope, status, completion_result, \
    completion_failure, created_at, modified_at, scheduled_start_at, completed_at from sys_invocation limit 1000000)";

/// A cluster with an object whose calls expire soon, and a service whose calls remain.
async fn start(nodes: usize, services: &Services) -> Cluster {
    let cluster = Cluster::start(nodes, Options::small().with_partitions(1)).await;
    cluster.register(&services.uri()).await;
    for (service, retention) in [("RustStore", RETENTION), ("RustBasics", "1h")] {
        let settings = json!({ "idempotency_retention": retention, "journal_retention": retention });
        cluster.configure(Method::PATCH, &format!("/services/{service}"), &settings).await;
    }
    cluster
}

struct Trial {
    /// The client that reads.
    viewer: Api,
    admin: String,
    random: StdRng,
}

impl Trial {
    fn new(viewer: Api, admin: String) -> Self {
        Self { viewer, admin, random: StdRng::seed_from_u64(SEED) }
    }

    async fn make_calls(&mut self, caller: &Api, ingress: &str) {
        let call = |number: usize| {
            let scope = if self.random.random_ratio(1, 4) { "restate/scope/acme" } else { "restate" };
            match self.random.random_range(0..40) {
                0 => (format!("{scope}/send/RustBasics/nap?delay=1h"), json!(1)),
                1..3 => (
                    format!("{scope}/call/RustBasics/fail_terminal"),
                    json!({"code": 500, "message": number.to_string()}),
                ),
                3..16 => (format!("{scope}/call/RustBasics/echo"), json!("text")),
                _ => (format!("{scope}/call/RustStore/k{}/add", number % 200), json!(1)),
            }
        };
        let calls: Vec<_> = (0..CALLS).map(call).collect();
        let answers = stream::iter(calls).for_each_concurrent(32, async |(path, input)| {
            let answer = caller.post(&format!("{ingress}/{path}"), &input).await;
            assert_eq!(answer.status.is_success(), !path.ends_with("fail_terminal"), "{path}: {}", answer.text());
        });
        answers.await;
    }

    async fn ask(&self, method: Method, path: &str, body: String) -> Value {
        let headers = [("accept", "application/json"), ("content-type", "application/json")];
        let url = format!("{}{path}", self.admin);
        self.viewer.request(method, &url, &headers, body).await.unwrap().expect_success()
    }

    async fn rows(&self, query: String) -> Value {
        let mut answer = self.ask(Method::POST, "/query", json!({ "query": query }).to_string()).await;
        assert_eq!(answer["error"], Value::Null, "{query}");
        answer["rows"].take()
    }

    async fn count(&self, condition: &str) -> u64 {
        let query = format!("select count(*) as n from {PLAIN} where {condition}");
        self.rows(query).await[0]["n"].as_u64().unwrap()
    }

    /// Compares one random query with a plain scan. Returns `false` if its right result has changed meanwhile. No
    /// invocation begins, so two equal results of scans are also the result at each time between them.
    async fn compare_query(&mut self) -> bool {
        let condition = *CONDITIONS.choose(&mut self.random).unwrap();
        let order = *ORDERS.choose(&mut self.random).unwrap();
        let limit = *[1, 5, 40, 10_000].choose(&mut self.random).unwrap();
        let query =
            |from| format!("select id, status from {from} where {condition} order by {order}, id limit {limit}");
        let before = self.rows(query(PLAIN)).await;
        let tuned = self.rows(query("sys_invocation")).await;
        let is_steady = before == self.rows(query(PLAIN)).await;
        assert!(!is_steady || tuned == before, "{}\n{tuned}\n{before}", query("sys_invocation"));
        is_steady
    }

    /// The same for a list of the admin API, which uses the rankings only if it need not count.
    async fn compare_list(&mut self) -> bool {
        let filter = *["status=failed", "handler=echo", "status=unfinished", "service=RustStore"]
            .choose(&mut self.random)
            .unwrap();
        let list = async |counts: bool| {
            let path = format!("/api/v1/invocations?{filter}&limit=5&count={counts}");
            self.ask(Method::GET, &path, String::new()).await["invocations"].take()
        };
        let before = list(true).await;
        let tuned = list(false).await;
        let is_steady = before == list(true).await;
        assert!(!is_steady || tuned == before, "{filter}\n{tuned}\n{before}");
        is_steady
    }

    /// A count lies between those of the scans before and after it.
    async fn compare_count(&self) {
        let before = self.count("true").await;
        let counted = self.rows("select count(*) as n from sys_invocation".to_owned()).await;
        let counted = counted[0]["n"].as_u64().unwrap();
        assert!((self.count("true").await..=before).contains(&counted), "{counted} after {before}");
    }

    /// Compares until the calls of the object have expired.
    async fn compare_many(&mut self) {
        let comparisons = async {
            let mut compared = 0;
            while compared < COMPARISONS_MIN || self.count("target_service_name = 'RustStore'").await > 0 {
                self.compare_count().await;
                compared += usize::from(self.compare_query().await);
                compared += usize::from(self.compare_list().await);
            }
        };
        tokio::time::timeout(Duration::from_secs(120), comparisons).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_return_the_rows_of_a_plain_scan() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = start(3, &services).await;
    let mut trial = Trial::new(cluster.api().clone(), cluster.admin(0));
    trial.make_calls(cluster.api(), &cluster.ingress(1)).await;
    trial.compare_many().await;

    // A new leader has to rank what its predecessor has completed.
    let leader = cluster.leader_of(0).await.node;
    cluster.kill_and_restart(leader).await;
    trial.compare_many().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_show_a_tenant_the_rows_of_its_plain_scan() {
    let services = Services::start(Language::Rust).await;
    let mut cluster = start(1, &services).await;
    let certificates = Certificates::create(&cluster).await;
    let tokens = require_tokens(&mut cluster, &certificates, &["caller", "viewer in acme"]).await;
    let client = |token: &str| Api::with_token(Duration::from_secs(30), &certificates.authority(), token);
    let mut trial = Trial::new(client(&tokens[1]), cluster.admin(0).replace("http", "https"));
    eventually("the node serves again", async || {
        let url = format!("{}/api/v1/invocations", trial.admin);
        let answer = trial.viewer.request(Method::GET, &url, &[], "").await;
        require(answer.is_ok_and(|answer| answer.status.is_success()), "no list")
    })
    .await;
    trial.make_calls(&client(&tokens[0]), &cluster.ingress(0).replace("http", "https")).await;
    trial.compare_many().await;

    let scopes = trial.rows("select distinct scope from sys_invocation".to_owned()).await;
    assert_eq!(scopes, json!([{ "scope": "acme" }]));
}
