//! Instances of services, registered at one node and found at the others.

use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::until;
use abide_test_cluster::{Answer, Cluster, Language, Options, Process, Services, beside_the_test};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// A lease has 30 seconds.
const WITHIN: Duration = Duration::from_secs(120);
const INSTANCES: &str = "/api/v1/registry/instances";
/// So many that the leader of some of them is killed.
const SERVICES: usize = 24;

async fn ask(cluster: &Cluster, node: usize, method: Method, path: &str, body: Value) -> Answer {
    let url = format!("{}{path}", cluster.ingress(node));
    cluster.api().json(method, &url, &body).await.unwrap()
}

async fn register(cluster: &Cluster, service: &str, id: &str) -> StatusCode {
    register_at(cluster, service, id, 9080).await
}

async fn register_at(cluster: &Cluster, service: &str, id: &str, port: u16) -> StatusCode {
    let body = json!({
        "serviceId": service, "instanceId": id, "ip": "127.0.0.1", "port": port, "zone": "a",
    });
    let registered = ask(cluster, 0, Method::POST, INSTANCES, body);
    registered.await.status
}

/// The instances that a node lists.
async fn found(cluster: &Cluster, node: usize, service: &str) -> Vec<String> {
    let path = format!("/api/v1/discovery/instances/{service}");
    let found = ask(cluster, node, Method::GET, &path, Value::Null).await;
    let found = found.expect_success()["instances"].clone();
    let ids = found.as_array().unwrap().iter();
    ids.map(|instance| instance["instanceId"].as_str().unwrap().to_owned()).collect()
}

/// Starts three nodes and registers an instance as soon as the registry is enabled.
async fn start() -> Cluster {
    let cluster = Cluster::start(3, Options::small()).await;
    until("the registry is enabled", async || register(&cluster, "payments", "silent").await == StatusCode::CREATED)
        .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_are_found_at_all_nodes_until_their_leases_end() {
    let cluster = start().await;
    let deadline = Instant::now() + WITHIN;
    let status = register(&cluster, "payments", "alive").await;
    assert_eq!(status, StatusCode::CREATED);
    for node in 0..3 {
        let found = found(&cluster, node, "payments").await;
        assert_eq!(found, ["alive", "silent"], "{node}");
    }
    let alive = format!("{INSTANCES}/payments/alive");
    while found(&cluster, 0, "payments").await.len() > 1 {
        let renewed = ask(&cluster, 1, Method::PUT, &alive, Value::Null).await;
        renewed.expect_status(200);
        assert!(Instant::now() < deadline, "the lease does not end");
        sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(found(&cluster, 1, "payments").await, ["alive"]);
    let since = "select id, last_heartbeat_at > registered_at as renewed from sys_instances";
    let listed = cluster.query(0, since).await;
    assert_eq!(listed, [json!({ "id": "alive", "renewed": true })]);
    let removed = ask(&cluster, 0, Method::DELETE, &alive, Value::Null).await;
    removed.expect_status(204);
    let renewed = ask(&cluster, 0, Method::PUT, &alive, Value::Null).await;
    renewed.expect_status(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_a_registration_holds_at_nodes_with_another_option() {
    let mut cluster = start().await;
    cluster.kill(0);
    cluster.set_environment(0, vec![("ABIDE_WORKER__INSTANCE_LEASE".to_owned(), "90s".to_owned())]);
    cluster.start_node(0);
    cluster.wait_until_serving().await;
    let services = Vec::from_iter((0..SERVICES).map(|number| format!("s{number}")));
    for service in &services {
        assert_eq!(register(&cluster, service, "a").await, StatusCode::CREATED, "{service}");
    }
    cluster.kill(0);
    for service in &services {
        let renewed = ask(&cluster, 1, Method::PUT, &format!("{INSTANCES}/{service}/a"), Value::Null).await;
        assert_eq!(renewed.expect_success()["leaseSeconds"], 90, "{service}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_loses_no_registration() {
    let mut cluster = start().await;
    let services: Vec<_> = (0..SERVICES).map(|number| format!("s{number}")).collect();
    for service in &services {
        let status = register(&cluster, service, "a").await;
        assert_eq!(status, StatusCode::CREATED, "{service}");
    }
    cluster.kill(2);
    for service in &services {
        assert_eq!(found(&cluster, 0, service).await, ["a"], "{service}");
        let heartbeat = format!("{INSTANCES}/{service}/a");
        let renewed = ask(&cluster, 1, Method::PUT, &heartbeat, Value::Null).await;
        renewed.expect_status(200);
    }
    cluster.start_node(2);
    cluster.wait_until_serving().await;
    cluster.assert_running();
}

/// An instance of the service `shop`. Sends heartbeats until it is dropped.
struct Instance {
    _services: Services,
    heartbeats: JoinHandle<()>,
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}

async fn start_instance(cluster: &Cluster, id: &str) -> Instance {
    let services = Services::start(Language::Rust).await;
    let status = register_at(cluster, "shop", id, services.port()).await;
    assert_eq!(status, StatusCode::CREATED);
    let api = cluster.api().clone();
    let url = format!("{}{INSTANCES}/shop/{id}", cluster.ingress(0));
    let heartbeats = tokio::spawn(async move {
        loop {
            sleep(Duration::from_secs(5)).await;
            // An instance that has deregistered gets status 404.
            let _ = api.request(Method::PUT, &url, &[], "").await;
        }
    });
    Instance { _services: services, heartbeats }
}

/// Calls a handler with three steps from several clients, until `count` calls of each have succeeded.
async fn call(cluster: &Cluster, clients: usize, count: usize) {
    let clients = (0..clients).map(async |client| {
        for number in 0..count {
            let text = format!("{client}-{number}");
            let answer = cluster.call(client % 3, "RustBasics/steps", &json!(text)).await;
            let steps = [1, 2, 3].map(|step| format!("{text}-{step}"));
            assert_eq!(answer.expect_success(), json!(steps));
        }
    });
    futures::future::join_all(clients).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_continue_while_instances_of_a_deployment_are_killed_added_and_drained() {
    let cluster = start().await;
    let first = start_instance(&cluster, "first").await;
    let second = start_instance(&cluster, "second").await;
    cluster.register("registry://shop").await;
    call(&cluster, 4, 5).await;
    tokio::join!(call(&cluster, 12, 20), async {
        call(&cluster, 1, 5).await;
        drop(first);
    });
    // A new instance needs no registration of the deployment, and is the only one when the other has left.
    let third = start_instance(&cluster, "third").await;
    tokio::join!(call(&cluster, 12, 20), async {
        let path = format!("{INSTANCES}/shop/second");
        let removed = ask(&cluster, 0, Method::DELETE, &path, Value::Null).await;
        removed.expect_status(204);
    });
    drop(second);
    call(&cluster, 4, 5).await;
    drop(third);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_registered_while_it_runs_and_completes_its_invocations() {
    let cluster = start().await;
    let mut command = Command::new(beside_the_test("abide"));
    command
        .args(["--ingress", &cluster.ingress(0), "run", "--service", "shop"])
        .arg("--")
        .arg(beside_the_test("conformance-services"));
    let log = cluster.folder().join("abide-run.log");
    let mut process = Process::start("abide run", &mut command, &log).unwrap();
    let is_found = async || !found(&cluster, 1, "shop").await.is_empty();
    until("the service is registered", is_found).await;
    cluster.register("registry://shop").await;
    let slow = json!({ "amount": 1, "ms": 3000 });
    let invocation = cluster.send(0, "RustStore/a/slowAdd", &slow).await;
    let running = "select id from sys_invocation where status = 'running'";
    let runs = async || cluster.query(0, running).await == [json!({ "id": invocation })];
    until("the invocation runs", runs).await;
    // Only to this process, not to the service.
    let id = process.id().to_string();
    let told = Command::new("kill").args(["-s", "TERM", &id]).status();
    assert!(told.unwrap().success());
    let result = cluster.attach(0, &invocation).await;
    assert_eq!(result.expect_success(), json!(1));
    assert!(found(&cluster, 1, "shop").await.is_empty());
    assert!(process.wait_for_exit(WITHIN).await, "{}", process.output());
}
