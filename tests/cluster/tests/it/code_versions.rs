//! A handler in TypeScript sees the code version with which its invocation began.

use abide_ingress_grpc::proto::ingestion_request::Payload;
use abide_ingress_grpc::proto::ingestion_svc_client::IngestionSvcClient;
use abide_ingress_grpc::proto::{DeduplicationMode, IngestionInvocation, IngestionRequest, IngestionStart};
use abide_test_cluster::observe::{self, eventually};
use abide_test_cluster::versions::{self, clear, declare, deploy, paused_order, result_under};
use abide_test_cluster::{Cluster, Language, Options, Services, beside_the_test};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use crate::abide::Abide;

/// A cluster at which `Order` is registered without a version.
struct Shop {
    cluster: Cluster,
    services: Services,
    abide: Abide,
}

impl Shop {
    async fn start(nodes: usize) -> Self {
        let (cluster, services) =
            tokio::join!(Cluster::start(nodes, Options::small()), Services::start(Language::Versions));
        cluster.register(&services.uri()).await;
        Self { abide: Abide::at(&cluster, 0), cluster, services }
    }

    async fn deploy(&self, version: u32) {
        deploy(&self.cluster, &self.services.uri(), version).await;
    }

    /// Registers a version on standby at a second URL, and returns that URL.
    async fn standby(&self, version: u32) -> String {
        declare(&self.cluster, version).await;
        let url = format!("{}/second", self.services.uri());
        self.abide.prints(&["services", "register", &url, "--standby"]);
        url
    }

    /// Calls the ingress with a header that claims version 9.
    async fn forge(&self, path: &str, order: &Value) -> Value {
        let url = format!("{}/{path}", self.cluster.ingress(0));
        let headers = [("content-type", "application/json"), ("x-abide-version", "9")];
        self.cluster.api().request(Method::POST, &url, &headers, order.to_string()).await.unwrap().expect_success()
    }

    async fn expect_result(&self, id: &str, version: &str) {
        assert_eq!(self.cluster.attach(0, id).await.expect_success(), result_under(version), "{id}");
    }

    /// Waits for the first step of the order with this name, and returns its version.
    async fn version_of(&self, name: &str) -> String {
        let prefix = format!("{name} began under ");
        eventually(&prefix, async || {
            let output = self.services.output();
            let version = output.lines().find_map(|line| line.strip_prefix(&prefix)).map(str::to_owned);
            version.ok_or(output)
        })
        .await
    }

    /// What SQL, the admin API and `abide` show as the version of an invocation.
    async fn shown_version(&self, id: &str) -> Value {
        let query = format!("select id, code_version from sys_invocation where id = '{id}'");
        let version = self.cluster.query(0, &query).await[0]["code_version"].clone();
        let described = self.cluster.ask(0, Method::GET, &format!("/invocations/{id}"), &Value::Null).await;
        assert_eq!(described.expect_success()["code_version"], version);
        assert_eq!(self.abide.json(&["invocations", "show", id])[0]["code_version"], version);
        version
    }

    async fn failed_order(&self, target: &str) -> String {
        let id = self.cluster.send(0, target, &json!({ "obstacle": "fails" })).await;
        self.cluster.attach(0, &id).await.expect_status(500);
        id
    }

    /// Returns the id of the restart.
    async fn restart(&self, id: &str, options: &str) -> String {
        self.abide.prints(&format!("invocations restart {id} --yes {options}"));
        let query = format!("select id from sys_invocation where restarted_from = '{id}'");
        self.cluster.query(0, &query).await[0]["id"].as_str().unwrap().to_owned()
    }
}

/// Sends one order over gRPC, with a header that claims version 9.
async fn ingest(cluster: &Cluster, order: &Value) {
    let start = IngestionStart {
        producer_id: "orders".to_owned(),
        integration: "test/1".to_owned(),
        deduplication_mode: DeduplicationMode::OffsetBased.into(),
        defaults: None,
    };
    let record = IngestionInvocation {
        offset: 1,
        service: Some("Order".to_owned()),
        handler: Some("place".to_owned()),
        additional_headers: [("X-Abide-Version".to_owned(), "9".to_owned())].into(),
        payload: order.to_string().into(),
        ..IngestionInvocation::default()
    };
    let payloads = [Payload::Start(start), Payload::Invocation(record)];
    let requests = stream::iter(payloads.map(|payload| IngestionRequest { payload: Some(payload) }));
    let mut client = IngestionSvcClient::connect(cluster.ingress(0)).await.unwrap();
    let mut responses = client.ingest(requests.chain(stream::pending())).await.unwrap().into_inner();
    while responses.message().await.unwrap().expect("the record is accepted").last_committed != Some(1) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_attempt_takes_the_registered_version_however_the_invocation_began() {
    let shop = Shop::start(1).await;
    let large = json!({ "note": "x".repeat(500_000) });
    assert_eq!(shop.forge("Order/place", &large).await, result_under("none"));
    let delayed = shop.forge("Order/place/send?delay=1h", &json!({})).await;
    let delayed = delayed["invocationId"].as_str().unwrap();

    shop.deploy(2).await;
    assert_eq!(shop.forge("Order/place", &large).await, result_under("2"));
    assert_eq!(shop.forge("Trip/ada/run", &json!({})).await, result_under("2"));

    assert_eq!(shop.shown_version(delayed).await, Value::Null);
    shop.abide.prints(&["invocations", "wake", delayed]);
    shop.expect_result(delayed, "2").await;
    assert_eq!(shop.shown_version(delayed).await, 2);
    assert!(shop.abide.prints(&["invocations", "show", delayed]).contains("code version:    2\n"));

    let order = json!({ "name": "scheduled" });
    shop.abide
        .prints(&format!("schedules set once Order/place {order} --interval 1s --max-runs 1 -H X-Abide-Version:9"));
    assert_eq!(shop.version_of("scheduled").await, "2");

    ingest(&shop.cluster, &json!({ "name": "ingested" })).await;
    assert_eq!(shop.version_of("ingested").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn during_a_ramp_an_invocation_takes_the_version_of_its_deployment() {
    let shop = Shop::start(1).await;
    shop.deploy(2).await;
    let candidate = shop.standby(3).await;
    shop.abide.prints(&format!("deployments ramp {candidate} --steps 50,100 --every 1h"));
    for version in ["2", "3"] {
        let is_seen = async || shop.forge("Order/place", &json!({})).await == result_under(version);
        observe::until("an order runs under each version", is_seen).await;
    }
    let query = "select distinct code_version, endpoint like '%/second%' as is_candidate from sys_invocation \
        join sys_deployment on pinned_deployment_id = sys_deployment.id where target = 'Order/place' order by 1";
    let expected =
        [json!({ "code_version": 2, "is_candidate": false }), json!({ "code_version": 3, "is_candidate": true })];
    assert_eq!(shop.cluster.query(0, query).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_stays_in_checks_exports_resumes_and_moves() {
    let mut shop = Shop::start(1).await;
    let url = shop.services.uri();
    let mut resumed = vec![(paused_order(&shop.cluster).await, "none")];
    let mut moved = vec![(paused_order(&shop.cluster).await, "none")];
    shop.deploy(2).await;
    resumed.push((paused_order(&shop.cluster).await, "2"));
    moved.push((paused_order(&shop.cluster).await, "2"));
    shop.deploy(3).await;
    shop.cluster.kill_and_restart(0).await;

    let second = shop.standby(4).await;
    let checked = shop.abide.prints(&["deployments", "check", &second, "--unfinished-only"]);
    assert!(checked.contains("4 compatible, 0 incompatible, 0 unknown"), "{checked}");

    clear(&shop.cluster, 0).await;
    let file = shop.cluster.folder().join("export.json");
    for (id, version) in &resumed {
        std::fs::write(&file, shop.abide.prints(&["invocations", "export", id])).unwrap();
        shop.abide.prints(&["invocations", "replay", file.to_str().unwrap(), "--at", &url]);
        shop.abide.prints(&format!("invocations resume {id} --deployment latest --check"));
        shop.expect_result(id, version).await;
    }
    shop.abide.prints(&format!("deployments move {url} --to {second} --resume --yes"));
    for (id, version) in &moved {
        shop.expect_result(id, version).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_restart_from_the_beginning_takes_the_registered_version() {
    let shop = Shop::start(1).await;
    let mut failed = vec![(shop.failed_order("Order/place").await, "--repair", "none")];
    shop.deploy(2).await;
    for (target, options, version) in [
        ("Order/place", "--repair", "2"),
        ("Trip/ada/run", "--repair", "2"),
        ("Order/place", "--from charge", "2"),
        ("Order/place", "--deployment latest", "3"),
        ("Order/place", "--deployment keep", "3"),
        ("Trip/bob/run", "--from 1", "3"),
    ] {
        failed.push((shop.failed_order(target).await, options, version));
    }
    shop.deploy(3).await;
    clear(&shop.cluster, 0).await;
    for (id, options, version) in failed {
        let restart = shop.restart(&id, options).await;
        shop.expect_result(&restart, version).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lambda_function_sees_the_version() {
    let services = Services::start(Language::Versions).await;
    let output = services.output();
    let aws = output.lines().find_map(|line| line.strip_prefix("lambda at ")).unwrap();
    let variables =
        [("AWS_ENDPOINT_URL_LAMBDA", aws), ("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];
    let mut cluster = Cluster::prepare(1, Options::small());
    cluster.set_environment(0, variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    cluster.start_nodes().await;

    let function = json!({ "arn": "arn:aws:lambda:eu-central-1:123456789012:function:shop:live", "force": true });
    cluster.configure(Method::POST, "/deployments", &function).await;
    declare(&cluster, 2).await;
    cluster.configure(Method::POST, "/deployments", &function).await;
    assert_eq!(cluster.call(0, "Order/place", &json!({})).await.expect_success(), result_under("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_on_a_node_keeps_its_version() {
    let Shop { cluster, services, .. } = Shop::start(3).await;
    observe::all_nodes_lead(&cluster).await;
    observe::healthy(&cluster).await;
    let id = versions::overtaken_order(&cluster, &services.uri(), || services.output()).await;
    let partition = cluster.partition_of(&id).await;
    let next = (cluster.leader_of(partition).await.node + 1) % cluster.len();
    cluster.operator(&format!("partitions move {partition} --to {} --yes", cluster.name(next))).await;
    versions::finish_orphan(&cluster, next, &id, || services.output()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_at_a_runner_keeps_its_version() {
    versions::check_orphan_at_runner(&beside_the_test("abide")).await;
}
